//! Verifies an Alertmanager that was just restarted: that it is up, and which of its peers have
//! joined.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::memberlist::{self, Alive, Error, Member};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::observed::Observed;
use crate::sys::poll::poll_until;

/// How long to wait while a peer answers but has not joined. This must outlast the 10 s after which
/// Alertmanager retries a failed join by default.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// An Alertmanager whose API answers, if only to ask for TLS or a password.
pub(crate) struct Started {
    process: Process,
    /// The address of Alertmanager's gossip port; `None` if the port is closed.
    pub(crate) gossip: Option<SocketAddr>,
}

/// The peers in an Alertmanager's flags, by their state.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) joined: Vec<SocketAddr>,
    /// Peers that answer our own query on the overlay, but are not in the local Alertmanager's
    /// member list.
    pub(crate) apart: Vec<SocketAddr>,
    pub(crate) absent: Vec<SocketAddr>,
}

impl Started {
    /// Returns the Alertmanager if its API answers. Opening the API is the last step of startup.
    pub(crate) fn observe(process: Process) -> Option<Self> {
        let observed =
            process.in_its_netns(|| Observed::of_member(process)).filter(Observed::has_started)?;
        Some(Self { process, gossip: observed.gossip })
    }

    /// Returns true if the started Alertmanager's gossip port drops even this machine's
    /// connections, as behind `IPAddressDeny=`.
    pub(crate) fn is_unreachable(&self) -> bool {
        let Some(address) = self.gossip else { return false };
        let label = self.process.flags().label();
        let result =
            self.process.in_its_netns(|| memberlist::fetch_one(address, &label, QUERY_TIMEOUT));
        matches!(result, Some(Err(Error::Connect(error))) if error.kind() == ErrorKind::TimedOut)
    }

    /// Waits until each peer has joined or does not answer. Returns `None` if the member list
    /// cannot be read, because the gossip uses TLS and the API is protected too.
    pub(crate) fn peers(&self) -> Option<Peers> {
        poll_until(JOIN_TIMEOUT, JOIN_INTERVAL, |time_left| {
            let peers = self.process.in_its_netns(|| self.peers_now()).flatten();
            let is_pending = peers.as_ref().is_some_and(|peers| !peers.apart.is_empty());
            (!is_pending || time_left.is_zero()).then_some(peers)
        })?
    }

    fn peers_now(&self) -> Option<Peers> {
        let flags = self.process.flags();
        let label = flags.label();
        let listed = match Observed::of_member(self.process).members(&label) {
            Ok(listed) => listed,
            Err(_) if flags.has_tls() => return None,
            // If the local member list cannot be read, no peer counts as joined.
            Err(_) => Alive::new(),
        };

        let has =
            |alive: &Alive, peer: &SocketAddr| alive.iter().any(|(address, _)| address == peer);
        // Skip peers that are given by host name. The overlay's peers are always IP addresses.
        let all = flags.peers().into_iter().flat_map(|peer| peer.parse());
        let (joined, missing): (Vec<_>, Vec<_>) = all.partition(|peer| has(&listed, peer));

        let mut peers = Peers { joined, ..Peers::default() };
        let members: Vec<_> = missing.iter().copied().map(Member::at).collect();
        let states = memberlist::fetch_members(&members, &label, QUERY_TIMEOUT);
        for (address, state) in missing.into_iter().zip(states) {
            if state.is_ok_and(|alive| has(&alive, &address)) {
                peers.apart.push(address);
            } else {
                peers.absent.push(address);
            }
        }
        Some(peers)
    }
}
