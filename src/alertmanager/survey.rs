//! Asks the members of a cluster for their member lists, and finds out which member answers at an
//! address. [`crate::readiness`] judges the result.
//!
//! A member that listens on all addresses answers on the overlay even while it still advertises an
//! address outside the overlay. Its member list does not say which entry is its own. So we ping it
//! under each listed name, because memberlist acknowledges only a ping that is addressed to its own
//! name.

use std::net::SocketAddr;
use std::time::Duration;

use super::memberlist::{self, Alive, Error, Member};
use crate::config::Peer;
use crate::config::model::Config;
use crate::sys::parallel;

/// The timeout for a ping and its acknowledgement. It allows for one retransmitted SYN.
const PING_TIMEOUT: Duration = Duration::from_millis(2500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
const LOCAL_TIMEOUT: Duration = Duration::from_secs(3);

/// An entry of a member list: the advertised address, and the name.
pub(crate) type Identity = (SocketAddr, Vec<u8>);

/// The replies of some members, in the order in which they were asked.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) replies: Vec<Reply>,
    /// The cluster label of the requests; `None` if it is unknown, so that they had none.
    pub(crate) label: Option<String>,
    pub(crate) timeout: Duration,
}

pub(crate) struct Reply {
    pub(crate) member: Member,
    pub(crate) answer: Result<Answer, Error>,
}

/// The response of the member at one address.
pub(crate) struct Answer {
    pub(crate) listed: Alive,
    pub(crate) suspects: Alive,
    /// The member's own entry in `listed`; `None` if the member has acknowledged no ping.
    pub(crate) identity: Option<Identity>,
}

impl Survey {
    /// Queries the members concurrently, from the network namespace of the calling thread.
    pub(crate) fn take(members: &[Member], label: Option<&str>, timeout: Duration) -> Self {
        Self::ask(members, label, timeout, identify)
    }

    /// Like [`Self::take`], but sends no pings, and so identifies no member.
    pub(crate) fn take_lists(members: &[Member], label: Option<&str>, timeout: Duration) -> Self {
        Self::ask(members, label, timeout, |_, _, _| None)
    }

    /// Takes a survey of the other machines' members. `config` must be this machine's.
    pub(crate) fn of_peers(config: &Config, label: &str) -> Self {
        Self::take(&other_members(config), Some(label), QUERY_TIMEOUT)
    }

    fn ask(
        members: &[Member],
        label: Option<&str>,
        timeout: Duration,
        identify: fn(SocketAddr, &Alive, &str) -> Option<Identity>,
    ) -> Self {
        let replies = parallel::map(members, |member| {
            let label = label.unwrap_or_default();
            let answer = memberlist::fetch_list(member.address, label, timeout).map(|list| {
                let identity = identify(member.address, &list.alive, label);
                Answer { listed: list.alive, suspects: list.suspects, identity }
            });
            Reply { member: member.clone(), answer }
        });
        Self { replies, label: label.map(str::to_owned), timeout }
    }

    /// Returns the members that have answered.
    pub(crate) fn answers(&self) -> impl Iterator<Item = (&Member, &Answer)> {
        self.replies.iter().filter_map(|reply| Some((&reply.member, reply.answer.as_ref().ok()?)))
    }
}

/// Asks one member of this machine for its list.
pub(super) fn list_of(address: SocketAddr, label: Option<&str>) -> Result<Alive, Error> {
    memberlist::fetch_list(address, label.unwrap_or_default(), LOCAL_TIMEOUT).map(|list| list.alive)
}

/// Returns the member of this machine, if it has one.
pub(crate) fn own_member(config: &Config) -> Option<Member> {
    let address = config.own_gossip().filter(|_| config.interface.has_alertmanager)?;
    let name = config.interface.machine.as_deref().unwrap_or("this machine").to_owned();
    Some(Member { name, address })
}

/// Returns the member at a peer's gossip address.
pub(crate) fn member_of(config: &Config, peer: &Peer) -> Option<Member> {
    Some(Member { name: peer.label(), address: config.gossip_of(peer)? })
}

/// Returns the members of the other machines. `config` must be this machine's configuration.
pub(crate) fn other_members(config: &Config) -> Vec<Member> {
    let peers = config.peers.iter().filter(|peer| config.gossips_with(peer));
    peers.filter_map(|peer| member_of(config, peer)).collect()
}

/// Returns the entry of a member list that belongs to the member at an address.
pub(crate) fn identify(address: SocketAddr, listed: &Alive, label: &str) -> Option<Identity> {
    // Try the entries with this address first. A member that has moved to the overlay advertises
    // the address that we queried, so one ping is enough.
    let mut candidates: Vec<_> = listed.iter().collect();
    candidates.sort_by_key(|(advertised, _)| *advertised != address);

    let acknowledges_ping =
        |(_, name): &&Identity| memberlist::ping(address, label, name, PING_TIMEOUT);
    candidates.into_iter().find(acknowledges_ping).cloned()
}

/// Returns the listed members that answer at the address that they advertise.
pub(crate) fn live<'a>(listed: impl IntoIterator<Item = &'a Identity>, label: &str) -> Alive {
    let answers = parallel::map(listed, |member @ (address, name)| {
        // One lost ping must not make a member count as gone.
        let ping = || memberlist::ping(*address, label, name, PING_TIMEOUT);
        (ping() || ping()).then(|| member.clone())
    });
    answers.into_iter().flatten().collect()
}

/// Returns the members that the one at `own` lists, and that do not answer at the address that they
/// advertise.
pub(crate) fn unreachable(own: SocketAddr, listed: &Alive, label: &str) -> Alive {
    let mut others = listed.clone();
    if let Some(own) = identify(own, listed, label) {
        others.remove(&own);
    }
    &others - &live(&others, label)
}
