//! Decides when to turn `strict` on for a file that lacks it: once it would block nothing.
//!
//! For [`Latch::QUIET_TIME`], the member must have listened only on the overlay, and have gossiped
//! to every other member's overlay address, while its user has sent no gossip outside the tunnel.
//! A member outside the overlay never opens the latch, because that is the slip which it guards.

use tokio::time::Instant;

use crate::alertmanager::observe::sockets::Sockets;
use crate::alertmanager::strict::{Confinement, outside_overlays};
use crate::config::model::Config;
use crate::config::strict::Latch;
use crate::health::strict::StrictState;
use crate::overlay::{Reconciler, StrictRules};

/// The member that listens on this machine's overlay address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OverlayListener {
    latch: Latch,
    /// The cookie of its listener, which changes at each start.
    cookie: u64,
}

/// The result of one poll in the namespace of the interface.
#[derive(Clone, Copy, Debug)]
pub(super) struct Observation {
    member: Option<OverlayListener>,
    /// The packets that `strict` has blocked or would block, or that the member has sent outside
    /// the overlay; `None` if the firewall cannot be read.
    sent_outside: Option<u64>,
    has_second_cluster: bool,
}

#[derive(Default)]
pub(super) struct LatchWatch {
    member: Option<OverlayListener>,
    sent_outside: Option<u64>,
    /// When `sent_outside` last grew.
    last_outside: Option<Instant>,
    has_second_cluster: bool,
    /// The end of the first round of gossip since anything spoke against `strict`.
    quiet_since: Option<Instant>,
}

impl Observation {
    /// Looks at the interface's namespace, which has these sockets.
    pub(super) fn of(config: &Config, sockets: &Sockets, reconciler: &Reconciler) -> Self {
        let listener = sockets.tcp.iter().find(|tcp| Some(tcp.address) == config.own_gossip());
        let Some(listener) = listener.filter(|_| !config.is_strict_set) else {
            return Self { member: None, sent_outside: None, has_second_cluster: false };
        };
        // The configuration does not tell, because a container may have the host's network.
        let latch =
            Latch { uid: listener.uid, in_other_netns: reconciler.is_interface_elsewhere() };

        // Only the gossip port counts. A server on another port may be anything, and a peer that
        // restarts without the launcher causes the same blocked packets as a second cluster.
        let others = outside_overlays(sockets, config);

        Self {
            member: Some(OverlayListener { latch, cookie: listener.cookie }),
            sent_outside: reconciler.sent_outside().ok(),
            has_second_cluster: others.iter().any(|socket| socket.uid == latch.uid),
        }
    }
}

impl LatchWatch {
    /// Records an observation. Returns true if a closed latch must open, because it is for another
    /// user, or would block a second cluster on the gossip port.
    pub(super) fn update(&mut self, seen: Observation, latch: Option<Latch>, now: Instant) -> bool {
        let is_same_member = self.member == seen.member;
        if is_same_member && self.sent_outside.is_some() && seen.sent_outside > self.sent_outside {
            self.last_outside = Some(now);
        }
        let is_quiet = seen.sent_outside.is_some() && seen.sent_outside == self.sent_outside;
        if !is_same_member || !is_quiet || seen.has_second_cluster || latch.is_some() {
            self.quiet_since = None;
        }
        self.member = seen.member;
        self.sent_outside = seen.sent_outside;
        self.has_second_cluster = seen.has_second_cluster;

        let both = latch.zip(seen.member);
        both.is_some_and(|(latch, member)| latch != member.latch || seen.has_second_cluster)
    }

    /// Handles the end of a round, in which the member has sent a datagram to every other member.
    /// Returns the latch if it may close. Call [`Self::update`] first.
    pub(super) fn on_round(&mut self, now: Instant) -> Option<Latch> {
        let member = self.member.filter(|_| !self.has_second_cluster)?;
        (now >= *self.quiet_since.get_or_insert(now) + Latch::QUIET_TIME).then_some(member.latch)
    }

    /// Returns rules that only count what `strict` would block, for hushwire's namespace and for
    /// that of the interface; `None` unless the latch waits to close.
    pub(super) fn dry_run(
        &self,
        config: &Config,
        sockets: &Sockets,
    ) -> Option<[Option<StrictRules>; 2]> {
        let latch = self.member.filter(|_| config.latch.is_none())?.latch;
        let rules = Confinement::default().update(&latch.strict(), config, sockets, true)?;
        let rules = Some(StrictRules { is_dry_run: true, ..rules });
        Some([rules.clone().filter(|_| !latch.in_other_netns), rules])
    }

    /// Returns the state of `strict`; `None` if it is off on a machine that has no member.
    pub(super) fn state(&self, config: &Config, now: Instant) -> Option<StrictState> {
        Some(match self.last_outside {
            _ if config.is_strict() => StrictState::On,
            _ if !config.interface.has_alertmanager => return None,
            _ if config.is_strict_set => StrictState::Disabled,
            _ if self.member.is_none() => StrictState::NoMember,
            _ if self.has_second_cluster => StrictState::SecondCluster,
            Some(last) if now < last + StrictState::OUTSIDE_TTL => StrictState::GossipOutside,
            _ => StrictState::FirstMinute,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const LATCH: Latch = Latch { uid: 7, in_other_netns: false };
    const HEALTHY: Observation = Observation {
        member: Some(OverlayListener { latch: LATCH, cookie: 1 }),
        sent_outside: Some(0),
        has_second_cluster: false,
    };

    /// Plays a poll and a round each second. Returns the second at which the latch closes.
    fn closes_at(seen: impl Fn(u64) -> Observation) -> Option<u64> {
        let (mut watch, start) = (LatchWatch::default(), Instant::now());
        (0..300).find(|second| {
            let now = start + Duration::from_secs(*second);
            watch.update(seen(*second), None, now);
            watch.on_round(now).is_some()
        })
    }

    #[test]
    fn latch_closes_a_minute_after_the_last_thing_that_spoke_against_it() {
        assert_eq!(closes_at(|_| HEALTHY), Some(60));
        let restarted = Some(OverlayListener { latch: LATCH, cookie: 2 });
        for (later, expected) in [
            (Observation { sent_outside: Some(1), ..HEALTHY }, Some(110)),
            (Observation { member: restarted, ..HEALTHY }, Some(110)),
            (Observation { member: None, ..HEALTHY }, None),
            (Observation { sent_outside: None, ..HEALTHY }, None),
            (Observation { has_second_cluster: true, ..HEALTHY }, None),
        ] {
            let seen = |second| if second < 50 { HEALTHY } else { later };
            assert_eq!(closes_at(seen), expected, "{later:?}");
        }
        let every_55_s = |second| Observation { sent_outside: Some(second / 55), ..HEALTHY };
        assert_eq!(closes_at(every_55_s), None);
    }

    #[test]
    fn latch_opens_for_another_user_or_a_second_cluster_but_not_for_a_member_outside() {
        let opens = |seen| LatchWatch::default().update(seen, Some(LATCH), Instant::now());
        let other_user = Some(OverlayListener { latch: Latch { uid: 8, ..LATCH }, cookie: 2 });
        assert!(opens(Observation { member: other_user, ..HEALTHY }));
        assert!(opens(Observation { has_second_cluster: true, ..HEALTHY }));
        assert!(!opens(Observation { member: None, ..HEALTHY }));
        assert!(!opens(Observation { sent_outside: Some(100), ..HEALTHY }));
    }
}
