//! Verifies an Alertmanager that was just restarted: that it can be reached, and which of its peers
//! have joined.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::alertmanager::memberlist::{Error, Member};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::survey::Survey;
use crate::readiness::peer_flags::Peers;
use crate::sys::poll::poll_until;

/// How long to wait while a peer answers but has not joined. This must outlast the 10 s after which
/// Alertmanager retries a failed join by default.
const JOIN_TIMEOUT: Duration = Duration::from_secs(12);
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// Returns true if a gossip port drops even this machine's connections, as behind `IPAddressDeny=`.
pub(super) fn is_unreachable(process: Process, gossip: SocketAddr) -> bool {
    let replies = ask(process, &[gossip]).unwrap_or_default().replies;
    replies.iter().any(|reply| {
        matches!(&reply.answer, Err(Error::Connect(error)) if error.kind() == ErrorKind::TimedOut)
    })
}

/// Waits until each peer has joined or does not answer. Returns `None` if the member list cannot be
/// read, because the gossip uses TLS and the API is protected too.
pub(super) fn wait_for_peers(process: Process) -> Option<Peers> {
    poll_until(JOIN_TIMEOUT, JOIN_INTERVAL, |time_left| {
        let peers = peers(process);
        let is_pending = peers.as_ref().is_some_and(|peers| !peers.apart.is_empty());
        (!is_pending || time_left.is_zero()).then_some(peers)
    })?
}

fn peers(process: Process) -> Option<Peers> {
    let local = LocalMember::of_process(process, Trust::Member, None)
        .filter(|local| local.listed.is_ok() || !local.has_tls())?;
    let (_, unlisted) = Peers::partition(&local);
    Some(Peers::of(&local, &ask(process, &unlisted)?))
}

fn ask(process: Process, addresses: &[SocketAddr]) -> Option<Survey> {
    let members: Vec<_> = addresses.iter().copied().map(Member::at).collect();
    let label = process.flags().label();
    process.in_its_netns(|| Survey::take_lists(&members, Some(&label), QUERY_TIMEOUT))
}
