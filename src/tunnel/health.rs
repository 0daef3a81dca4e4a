//! The health of a peer: whether packets pass in both directions, and if not, why.
//!
//! A device with gossip sends a keepalive to each peer every second. After [`SILENCE_TIMEOUT`]
//! without a datagram, it starts a handshake, which any WireGuard answers. If three initiations go
//! unanswered, the peer is down. A peer to which there is no path, for example because its only TCP
//! connection has ended, is down after [`NO_PATH_TIMEOUT`].
//!
//! This file only collects evidence. The table in [`crate::cause`] ranks the causes and has their
//! messages.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::keys::PublicKey;
use super::symptom::{Detail, Symptom};
use super::timers::{NO_PATH_TIMEOUT, SILENCE_TIMEOUT};
use crate::cause::{Cause, Side};

/// How often something must be observed before it is reported. A single handshake message may be
/// lost, and a single datagram may be forged.
const EVIDENCE_THRESHOLD: u32 = 3;
/// How long an observation is remembered, unless another one follows.
const EVIDENCE_TTL: Duration = Duration::from_secs(10);

/// Defines [`Trouble`] from rows of `Variant = cause, side`. A row compiles only if the table in
/// cause.rs gives that cause a trouble label for that side.
macro_rules! troubles {
    ($($(#[doc = $doc:literal])+ $name:ident $(($detail:ty, $kind:ident))? = $cause:ident, $side:ident;)+) => {
        /// The reason why packets of a peer are lost. This is the public form of a [`Symptom`].
        ///
        /// A new variant would break the API of version 0.3, so a new cause exists only as a
        /// [`Symptom`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub enum Trouble {
            $($(#[doc = $doc])+ $name $(($detail))?,)+
        }

        impl Trouble {
            /// The label of every trouble.
            pub const LABELS: &[&str] = &[$(label_of(Cause::$cause, Side::$side),)+];

            /// Returns the label in metrics and `status --json`.
            pub fn label(&self) -> &'static str {
                match self {
                    $(Self::$name { .. } => const { label_of(Cause::$cause, Side::$side) },)+
                }
            }

            /// Converts a symptom. Returns `None` if this enum has no variant for it.
            pub(crate) fn of(symptom: Symptom) -> Option<Self> {
                match symptom {
                    $(Symptom {
                        cause: Cause::$cause,
                        side: Side::$side,
                        $(detail: Some(Detail::$kind(detail)),)?
                        ..
                    } => Some(Self::$name $((<$detail>::from(detail)))?),)+
                    _ => None,
                }
            }
        }

        impl From<Trouble> for Symptom {
            fn from(trouble: Trouble) -> Self {
                let symptom = match trouble {
                    $(Trouble::$name { .. } => Self::new(Cause::$cause, Side::$side),)+
                };
                let detail = match trouble {
                    $($(Trouble::$name(detail) => Some(Detail::$kind(detail)),)?)+
                    _ => None,
                };
                Self { detail, ..symptom }
            }
        }
    };
}

#[expect(clippy::expect_used, reason = "it is only evaluated at compile time")]
const fn label_of(cause: Cause, side: Side) -> &'static str {
    cause
        .peer_trouble_label(side)
        .expect("the row of this cause has no trouble label for this side")
}

troubles! {
    /// Nothing arrives from the peer.
    Silent = Silent, Peer;
    /// This machine has no route to any address of the peer.
    NoRoute = NoRoute, Observer;
    /// The peer's datagrams arrive, but it does not receive our datagrams: it keeps sending
    /// initiations, although we have responded.
    Deaf = OneDirection, Observer;
    /// The preshared keys differ.
    PresharedKey = PresharedKey, Peer;
    /// The peer has an old public key of this machine.
    OurKeyChanged = UnknownKey, Observer;
    /// The peer uses this key, and not the one in our configuration.
    TheirKeyChanged(PublicKey, Key) = UnknownKey, Peer;
    /// The peer's clock was set back by this many seconds, so its handshakes count as replayed.
    ClockSetBack(u64, Seconds) = ClockSetBack, Peer;
    /// Another machine at this address has the peer's key.
    KeyInUseAt(SocketAddr, Endpoint) = CopiedKey, Peer;
    /// Another machine may have our key: the peer sends in sessions that we do not have.
    OurKeyInUse = CopiedKey, Observer;
    /// The peer sends packets from this overlay address, which is not in its `allowed_ips`.
    DisallowedSource(IpAddr, Address) = DisallowedSource, Peer;
    /// Our datagrams to the peer come back to us.
    LeadsHere = EndpointLoops, Observer;
    /// Neither this machine nor the peer has an endpoint.
    NoEndpoint = NoEndpoint, Observer;
    /// A firewall on this machine drops packets before they reach the tunnel.
    FirewallOut = EgressFirewall, Observer;
    /// A firewall on this machine drops packets that have come out of the tunnel.
    FirewallIn = IngressFirewall, Observer;
    /// Connections to the peer get no response. Only the peer itself can tell whether its firewall
    /// or packet loss is the cause.
    FirewallThere = ConnectionsUnanswered, Peer;
}

impl Trouble {
    /// Returns true if a firewall on one of the machines drops gossip between Alertmanager and the
    /// tunnel.
    pub fn is_host_firewall(self) -> bool {
        matches!(self, Self::FirewallOut | Self::FirewallIn | Self::FirewallThere)
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Symptom::from(*self).fmt(f)
    }
}

/// The state of a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Condition {
    /// When packets stopped passing in one or both directions; `None` while the peer is up.
    pub(crate) down_since: Option<Instant>,
    /// Why the peer is down, or a problem that it has although it is up.
    pub(crate) symptom: Option<Symptom>,
}

impl Condition {
    pub(crate) fn has(&self, cause: Cause) -> bool {
        self.symptom.is_some_and(|symptom| symptom.cause == cause)
    }
}

/// The state of a peer: the public view of a [`Condition`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// When packets stopped passing in one or both directions; `None` while the peer is up.
    pub down_since: Option<Instant>,
    /// Why the peer is down, or a problem that it has although it is up.
    pub trouble: Option<Trouble>,
}

impl From<Condition> for Health {
    fn from(Condition { down_since, symptom }: Condition) -> Self {
        Self { down_since, trouble: symptom.and_then(Trouble::of) }
    }
}

/// A repeated observation.
#[derive(Clone, Copy, Debug)]
struct Streak<T> {
    value: T,
    since: Instant,
    last: Instant,
    count: u32,
}

impl<T> Streak<T> {
    fn is_recent(&self, now: Instant) -> bool {
        now < self.last + EVIDENCE_TTL
    }

    fn is_conclusive(&self, now: Instant) -> bool {
        self.count >= EVIDENCE_THRESHOLD && self.is_recent(now)
    }
}

/// Counts an observation. The count restarts after [`EVIDENCE_TTL`] without one.
fn note<T>(slot: &mut Option<Streak<T>>, now: Instant, value: T) {
    let (since, count) = match slot {
        Some(streak) if streak.is_recent(now) => (streak.since, streak.count + 1),
        _ => (now, 1),
    };
    *slot = Some(Streak { value, since, last: now, count });
}

/// The observations from which the health of a peer is derived.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Observations that point to one cause.
    cause: Option<Streak<Symptom>>,
    /// Our handshake responses since the peer last confirmed a session by using it.
    unconfirmed_responses: Option<Streak<()>>,
}

impl Evidence {
    /// Counts an observation of a symptom. The count restarts if the previous symptom was
    /// different.
    pub(super) fn note(&mut self, now: Instant, symptom: impl Into<Symptom>) {
        let symptom = symptom.into();
        self.cause.take_if(|streak| streak.value.label() != symptom.label());
        note(&mut self.cause, now, symptom);
    }

    /// Records a handshake response that we have sent.
    pub(super) fn response_sent(&mut self, now: Instant) {
        note(&mut self.unconfirmed_responses, now, ());
    }

    /// Returns true if the peer has not used the session of a recent response.
    pub(super) fn has_unconfirmed_response(&self, now: Instant) -> bool {
        self.unconfirmed_responses.is_some_and(|streak| streak.is_recent(now))
    }

    /// Returns the time since which the peer evidently does not receive our responses.
    pub(super) fn one_direction_since(&self, now: Instant) -> Option<Instant> {
        self.unconfirmed_responses
            .filter(|streak| streak.is_conclusive(now))
            .map(|streak| streak.since)
    }

    /// Records the proof that the peer receives our datagrams.
    pub(super) fn session_established(&mut self) {
        self.unconfirmed_responses = None;
    }

    /// Returns the health of the peer.
    ///
    /// `last_heard` is the time of the peer's last datagram in a session, `unanswered_initiations`
    /// the number of our initiations since its last response, and `lacks_path` is true if there is
    /// no path to send initiations on.
    pub(super) fn health(
        &self,
        now: Instant,
        last_heard: Instant,
        unanswered_initiations: u32,
        lacks_path: bool,
        has_session: bool,
    ) -> Condition {
        let one_direction = self.one_direction_since(now);
        let is_unanswered =
            unanswered_initiations >= EVIDENCE_THRESHOLD && now >= last_heard + SILENCE_TIMEOUT;
        let is_unreachable = lacks_path && now >= last_heard + NO_PATH_TIMEOUT;
        let is_silent = is_unanswered || is_unreachable;
        let down_since = one_direction.or((is_silent || !has_session).then_some(last_heard));

        let is_certain = |symptom: &Symptom| match symptom.cause {
            Cause::CopiedKey | Cause::DisallowedSource => true,
            // The evidence for other causes can be forged, so report them only if the peer is down.
            _ => down_since.is_some(),
        };
        let cause =
            self.cause.filter(|streak| streak.is_conclusive(now)).map(|streak| streak.value);
        let symptom = Symptom::most_significant([
            cause.filter(is_certain),
            one_direction.map(|_| Trouble::Deaf.into()),
            is_silent.then_some(Trouble::Silent.into()),
        ]);
        Condition { down_since, symptom }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier versions parse our JSON of a `Symptom` as a `Trouble`, and we parse theirs as a
    /// `Symptom`.
    #[test]
    fn every_trouble_has_the_label_and_the_json_of_its_symptom() {
        let key = format!("\"{}\"", PublicKey::from_bytes([9; 32]));
        for label in Trouble::LABELS {
            let details = ["null", "1", "\"192.0.2.1\"", "\"192.0.2.1:1\"", &key];
            let parse = |detail| serde_json::from_str(&format!("{{\"{label}\": {detail}}}")).ok();
            let trouble: Trouble = details.into_iter().find_map(parse).unwrap();
            let (symptom, json) = (Symptom::from(trouble), serde_json::json!(trouble));
            assert_eq!([trouble.label(), symptom.label()], [*label; 2]);
            assert_eq!(Trouble::of(symptom), Some(trouble));
            assert_eq!(serde_json::json!(symptom), json);
            assert_eq!(Symptom::deserialize(json).unwrap(), symptom);
        }
    }

    #[test]
    fn trouble_completes_a_sentence_about_the_peer() {
        assert_eq!(Trouble::Silent.to_string(), "it does not answer");
        assert_eq!(Trouble::Deaf.to_string(), "this machine cannot reach the peer");
        let clock = "the clock of the peer was set back by 1 h 0 min";
        assert_eq!(Trouble::ClockSetBack(3600).to_string(), clock);
    }
}
