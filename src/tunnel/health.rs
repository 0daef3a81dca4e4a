//! Whether packets pass between this machine and a peer, and if not, why.
//!
//! A device with gossip sends a keepalive to each peer every second. After [`SILENCE_TIMEOUT`] without a datagram, it starts
//! a handshake, which any WireGuard answers.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::keys::PublicKey;
use super::timers::SILENCE_TIMEOUT;

/// Observations that count as evidence. A single handshake message may be lost, and a single datagram forged.
const EVIDENCE_THRESHOLD: u32 = 3;
/// How long an observation is remembered, unless another one follows.
const EVIDENCE_TTL: Duration = Duration::from_secs(10);

macro_rules! troubles {
    ($($(#[doc = $doc:literal])+ $name:ident $(($detail:ty))? = $label:literal,)+) => {
        /// The reason why packets of a peer are lost.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Trouble {
            $($(#[doc = $doc])+ #[serde(rename = $label)] $name $(($detail))?,)+
        }

        impl Trouble {
            /// The label of every trouble.
            pub const LABELS: &[&str] = &[$($label,)+];

            /// Returns the label in metrics and `status --json`.
            pub fn label(&self) -> &'static str {
                match self {
                    $(Trouble::$name { .. } => $label,)+
                }
            }
        }
    };
}

troubles! {
    /// Nothing arrives from the peer.
    Silent = "silent",
    /// This machine has no route to any address of the peer.
    NoRoute = "no_route",
    /// The peer's datagrams arrive, but it does not receive our datagrams: it requests a session that exists already.
    Deaf = "deaf",
    /// The preshared keys differ.
    PresharedKey = "preshared_key",
    /// The peer has an old public key of this machine.
    OurKeyChanged = "our_key_changed",
    /// The peer uses this key, and not the one in our configuration.
    TheirKeyChanged(PublicKey) = "their_key_changed",
    /// The peer's clock was set back by this many seconds, so its handshakes count as replayed.
    ClockSetBack(u64) = "clock_set_back",
    /// Another machine at this address has the peer's key.
    KeyInUseAt(SocketAddr) = "key_in_use_at",
    /// Another machine has our key: the peer responds in sessions that we do not have.
    OurKeyInUse = "our_key_in_use",
    /// The peer sends packets from this overlay address, which is not in its `allowed_ips`.
    DisallowedSource(IpAddr) = "disallowed_source",
    /// Our datagrams to the peer come back to us.
    LeadsHere = "leads_here",
    /// Neither this machine nor the peer has an endpoint.
    NoEndpoint = "no_endpoint",
    /// A firewall on this machine drops packets before they reach the tunnel.
    FirewallOut = "firewall_out",
    /// A firewall on this machine drops packets that have come out of the tunnel.
    FirewallIn = "firewall_in",
    /// A firewall on the peer's machine does.
    FirewallThere = "firewall_there",
}

impl Trouble {
    /// Returns true if a firewall on one of the machines keeps gossip from the tunnel or from Alertmanager.
    pub fn is_host_firewall(self) -> bool {
        matches!(self, Self::FirewallOut | Self::FirewallIn | Self::FirewallThere)
    }
}

/// The state of a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The time since which packets do not pass in both directions; `None` if they do.
    pub down_since: Option<Instant>,
    /// The cause, or another problem of a peer that is up.
    pub trouble: Option<Trouble>,
}

/// A repeated observation.
#[derive(Clone, Copy, Debug)]
struct Streak<T> {
    of: T,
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

/// Counts an observation. The count restarts after a pause, or with another kind.
fn note<T>(slot: &mut Option<Streak<T>>, now: Instant, of: T) {
    let is_same = |it: &Streak<T>| {
        it.is_recent(now) && std::mem::discriminant(&it.of) == std::mem::discriminant(&of)
    };
    let (since, count) = match slot {
        Some(streak) if is_same(streak) => (streak.since, streak.count + 1),
        _ => (now, 1),
    };
    *slot = Some(Streak { of, since, last: now, count });
}

/// The observations from which the health of a peer is derived.
#[derive(Debug, Default)]
pub(super) struct Evidence {
    /// Observations that point to one cause.
    cause: Option<Streak<Trouble>>,
    /// Initiations of the peer that we responded to, without it using the session.
    unconfirmed: Option<Streak<()>>,
}

impl Evidence {
    pub(super) fn note(&mut self, now: Instant, trouble: Trouble) {
        note(&mut self.cause, now, trouble);
    }

    /// Records a handshake response that we have sent.
    pub(super) fn response_sent(&mut self, now: Instant) {
        note(&mut self.unconfirmed, now, ());
    }

    /// Returns true if the peer has not used the session of a recent response.
    pub(super) fn has_unconfirmed_response(&self, now: Instant) -> bool {
        self.unconfirmed.is_some_and(|streak| streak.is_recent(now))
    }

    /// Records the proof that the peer receives our datagrams.
    pub(super) fn session_established(&mut self) {
        self.unconfirmed = None;
    }

    /// Returns the health of the peer. `heard` is the time of its last datagram in a session, `unanswered` the number
    /// of our initiations since its last response.
    pub(super) fn health(
        &self,
        now: Instant,
        heard: Instant,
        unanswered: u32,
        has_session: bool,
    ) -> Health {
        let deaf = self.unconfirmed.filter(|streak| streak.is_conclusive(now));
        let is_silent = unanswered >= EVIDENCE_THRESHOLD && now >= heard + SILENCE_TIMEOUT;
        let down_since = match deaf {
            Some(streak) => Some(streak.since),
            None => (is_silent || !has_session).then_some(heard),
        };
        let is_certain = |trouble: &Trouble| match trouble {
            Trouble::KeyInUseAt(_) | Trouble::OurKeyInUse | Trouble::DisallowedSource(_) => true,
            // Anyone can send such datagrams, and they explain nothing while packets pass.
            _ => down_since.is_some(),
        };
        let cause = self.cause.filter(|streak| streak.is_conclusive(now)).map(|streak| streak.of);
        let trouble = cause
            .filter(is_certain)
            .or(deaf.map(|_| Trouble::Deaf))
            .or(is_silent.then_some(Trouble::Silent));
        Health { down_since, trouble }
    }
}
