//! The schedule of handshakes and keepalives: section 6 of the WireGuard paper, with the exceptions
//! in src/tunnel/timers.rs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use hushwire::internals::tunnel::SessionState;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata};

use crate::net::{Net, Path, millis, seconds, seed};
use crate::wire::Delivery;

fn lose_all(net: &mut Net) {
    net.fate = Box::new(|_, _| Delivery::Lose);
}

fn gaps(times: &[Duration]) -> Vec<Duration> {
    times.windows(2).map(|pair| pair[1] - pair[0]).collect()
}

#[test]
fn initiator_rekeys_every_120_s_without_delaying_packets() {
    let mut net = Net::connected(1, Path::GOOD);
    net.send_every(millis(200));
    net.run(seconds(3600));
    let gaps = gaps(&net.times(true, "initiation"));
    assert_eq!(gaps.len(), 30, "{}", net.report());
    let is_due = |gap| (seconds(120)..=millis(120_300)).contains(gap);
    assert!(gaps.iter().all(is_due), "{gaps:?} {}", net.report());
    assert_eq!(net.times(false, "initiation"), [], "{}", net.report());
    for flow in &net.flows {
        assert!(flow.silence < millis(231), "{flow:?} {}", net.report());
    }
    assert_eq!(net.drops(), [], "{}", net.report());
}

#[test]
fn initiator_that_only_receives_rekeys_after_165_s() {
    let mut net = Net::connected(2, Path::GOOD);
    net.send_from(Some(false), millis(200));
    net.run(seconds(200));
    let age = gaps(&net.times(true, "initiation"))[0];
    assert!((seconds(165)..=millis(165_300)).contains(&age), "{age:?} {}", net.report());
    assert_eq!(net.times(false, "initiation"), [], "{}", net.report());
    assert_eq!(net.drops(), [], "{}", net.report());
}

#[test]
fn persistent_keepalives_keep_the_session_established() {
    for ends in [[true, true], [true, false], [false, true]] {
        let mut net = Net::connected(3, Path::GOOD);
        for a in [true, false] {
            let now = net.wire.now;
            let (station, other) = net.pair(a);
            let seconds = if ends[usize::from(!a)] { 25 } else { 0 };
            let key = other.public_key();
            station.device.set_persistent_keepalive(now, &key, seconds);
        }
        for second in 0..800 {
            net.run(seconds(1));
            let (a, b, now) = (&net.wire.a, &net.wire.b, net.wire.now);
            let sessions = [a.peer(now, b).session, b.peer(now, a).session];
            assert_eq!(sessions, [SessionState::Established; 2], "{ends:?} after {second} s");
        }
    }
}

#[test]
fn session_expires_after_180_s() {
    let mut net = Net::connected(3, Path::GOOD);
    let made = net.times(true, "initiation")[0];
    net.send_every(millis(200));
    net.lose_handshakes();
    net.run(seconds(400));
    for a in [true, false] {
        let last = *net.times(a, "data").last().unwrap() - made;
        assert!((millis(179_600)..millis(180_030)).contains(&last), "{last:?} {}", net.report());
    }
    assert_eq!(net.wire.a.peer(net.wire.now, &net.wire.b).session, SessionState::Handshaking);

    // A packet that arrives after 180 s is dropped.
    let mut net = Net::connected(6, Path::GOOD);
    net.run(seconds(178));
    net.path.delay = (1500, 1500);
    net.lose_handshakes();
    net.send(true);
    net.run(seconds(3));
    assert_eq!(net.drops(), [("session_expired", 1)], "{}", net.report());
    assert_eq!(net.flows[0].delivered, 0, "{}", net.report());
}

#[test]
fn unanswered_packets_start_a_handshake_after_15_s() {
    let mut net = Net::connected(4, Path::GOOD);
    lose_all(&mut net);
    let start = net.now();
    net.send_from(Some(true), millis(500));
    net.run(seconds(16));
    let after = net.times(true, "initiation")[1] - start;
    assert!((seconds(15)..=millis(15_333)).contains(&after), "{after:?} {}", net.report());
}

#[test]
fn initiations_repeat_after_1_2_and_5_s_while_there_is_traffic() {
    let mut net = Net::unconnected(seed("retries", 5), Path::GOOD);
    lose_all(&mut net);
    net.connect(true);
    net.send_from(Some(true), seconds(60));
    net.run(seconds(12 * 3600));
    let times = net.times(true, "initiation");
    let gaps = gaps(&times);
    assert_eq!(gaps[..2], [seconds(1), seconds(2)]);
    assert!(gaps[2..].iter().all(|gap| (seconds(5)..=millis(5333)).contains(gap)), "{gaps:?}");
    assert!(gaps[2..].windows(2).any(|pair| pair[0] != pair[1]), "no jitter");
    assert!(*times.last().unwrap() > seconds(12 * 3600 - 6));
}

#[test]
fn handshake_ends_90_s_after_the_last_packet() {
    let mut net = Net::unconnected(seed("given up", 6), Path::GOOD);
    lose_all(&mut net);
    net.connect(true);
    net.send_from(Some(true), seconds(1));
    net.run(seconds(300));
    net.send_from(None, seconds(1));
    net.run(seconds(24 * 3600));
    let last = *net.times(true, "initiation").last().unwrap();
    assert!((seconds(384)..seconds(390)).contains(&last), "{last:?}");
    let peer = net.wire.a.peer(net.wire.now, &net.wire.b);
    assert_eq!(peer.session, SessionState::Idle);
    assert_eq!(peer.drops.total(), net.flows[0].sent);
    assert_eq!(net.wire.a.device.next_timeout(), None, "an idle device needs no timer");
}

/// Counts the sessions that have expired in boringtun, by its log.
#[derive(Clone, Default)]
struct ExpiredSessions(Arc<AtomicU64>);

impl tracing::Subscriber for ExpiredSessions {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("boringtun")
    }

    fn event(&self, event: &Event<'_>) {
        if event.fields().any(|field| field.name() == "session")
            && *event.metadata().level() == tracing::Level::DEBUG
        {
            let mut text = Text(String::new());
            event.record(&mut text);
            let has_expired = text.0.contains("SESSION_EXPIRED");
            self.0.fetch_add(has_expired.into(), Ordering::Relaxed);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

struct Text(String);

impl tracing::field::Visit for Text {
    fn record_debug(&mut self, _: &tracing::field::Field, value: &dyn std::fmt::Debug) {
        self.0.push_str(&format!("{value:?} "));
    }
}

#[test]
fn idle_sessions_expire_after_180_s_and_leave_no_timer() {
    // If the response is lost, only the responder has a session.
    for (is_answered, sessions) in [(true, 2), (false, 1)] {
        let expired = ExpiredSessions::default();
        tracing::subscriber::with_default(expired.clone(), || {
            let mut net = Net::unconnected(8, Path::GOOD);
            net.fate = Box::new(move |from_a, _| match from_a || is_answered {
                true => Delivery::Deliver,
                false => Delivery::Lose,
            });
            net.connect(true);
            net.run(millis(900));
            lose_all(&mut net);
            net.run(seconds(178));
            assert_eq!(expired.0.load(Ordering::Relaxed), 0);
            // Another test may have logged this event for the first time while the subscriber was
            // set, which then misses it.
            tracing::callsite::rebuild_interest_cache();
            net.run(seconds(4));
            assert_eq!(expired.0.load(Ordering::Relaxed), sessions, "{}", net.report());
            net.run(seconds(3600));
            let idle = (net.wire.a.device.next_timeout(), net.wire.b.device.next_timeout());
            assert_eq!(idle, (None, None), "{}", net.report());
        });
    }
}
