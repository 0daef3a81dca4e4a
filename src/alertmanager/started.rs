//! Observes an Alertmanager that was just restarted: its gossip sockets, its API, and which of its peers have joined.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use super::api;
use super::discover::Process;
use super::flags::LISTEN;
use super::listeners::{self, Listener};
use super::memberlist::{self, Alive, Error, Member};
use crate::sys::namespace::Namespace;

/// How often to look for peers that answer and have not joined. Without our timers, Alertmanager retries after 10 s.
const JOIN_POLLS: usize = 24;
const JOIN_INTERVAL: Duration = Duration::from_millis(500);
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// An Alertmanager whose API answers, if only to ask for TLS or a password.
pub(crate) struct Started {
    pub(crate) process: Process,
    /// The address of its gossip port; `None` if that is closed.
    pub(crate) gossip: Option<SocketAddr>,
    web: SocketAddr,
}

/// The peers in an Alertmanager's flags, by their state.
#[derive(Default)]
pub(crate) struct Peers {
    pub(crate) joined: Vec<SocketAddr>,
    /// Peers that answer this machine on the overlay, and have not joined nonetheless.
    pub(crate) apart: Vec<SocketAddr>,
    pub(crate) absent: Vec<SocketAddr>,
}

impl Started {
    /// Returns the Alertmanager if it has finished its start. It opens its API last.
    pub(crate) fn observe(process: Process) -> Option<Self> {
        let flags = process.flags();
        let port = flags.value(LISTEN).unwrap_or_else(|| ":9094".to_owned());
        let port = port.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
        let has_tls = flags.value("--cluster.tls-config").is_some_and(|path| !path.is_empty());
        inside(process, || {
            let mut own = listeners::all();
            own.retain(|it| {
                it.program.as_ref().is_some_and(|it| it.pid == process.pid.to_string())
            });
            let is_gossip = |tcp: &&Listener| {
                own.iter().any(|udp| !udp.is_tcp && udp.address == tcp.address)
                    || has_tls && Some(tcp.address.port()) == port
            };
            let (gossip, web): (Vec<_>, Vec<_>) =
                own.iter().filter(|it| it.is_tcp).partition(is_gossip);
            let web = web.iter().map(|listener| listener.address).find(|web| api::answers(*web))?;
            Some(Self { process, gossip: gossip.first().map(|listener| listener.address), web })
        })?
    }

    /// Returns true if its gossip port drops even this machine's connections, as behind `IPAddressDeny=`.
    pub(crate) fn is_unreachable(&self) -> bool {
        let Some(address) = self.gossip else { return false };
        let label = self.process.flags().value("--cluster.label").unwrap_or_default();
        let own = [Member { name: String::new(), address }];
        let result =
            inside(self.process, || memberlist::fetch_members(&own, &label, QUERY_TIMEOUT).pop());
        matches!(result.flatten(), Some(Err(Error::Connect(error))) if error.kind() == ErrorKind::TimedOut)
    }

    /// Waits until each peer has joined or does not answer. Returns `None` if TLS and a password hide the members.
    pub(crate) fn peers(&self) -> Option<Peers> {
        let mut peers = inside(self.process, || self.peers_now())??;
        for _ in 0..JOIN_POLLS {
            if peers.apart.is_empty() {
                break;
            }
            sleep(JOIN_INTERVAL);
            peers = inside(self.process, || self.peers_now())??;
        }
        Some(peers)
    }

    fn peers_now(&self) -> Option<Peers> {
        let flags = self.process.flags();
        let label = flags.value("--cluster.label").unwrap_or_default();
        let fetch = |addresses: &[SocketAddr]| {
            let member = |&address| Member { name: String::new(), address };
            let members: Vec<_> = addresses.iter().map(member).collect();
            memberlist::fetch_members(&members, &label, QUERY_TIMEOUT)
        };
        let listed: Vec<SocketAddr> = match api::ask(self.web) {
            Ok(api) => api.cluster.peers.iter().flat_map(|member| member.address.parse()).collect(),
            Err(_) => match fetch(&[self.gossip?]).pop()? {
                Err(Error::Tls) => return None,
                alive => {
                    alive.unwrap_or_default().into_iter().map(|(address, _)| address).collect()
                }
            },
        };
        let all = flags.peers().into_iter().flat_map(|peer| peer.parse());
        let (joined, missing): (Vec<_>, Vec<_>) = all.partition(|peer| listed.contains(peer));
        let mut peers = Peers { joined, ..Peers::default() };
        for (address, state) in missing.iter().zip(fetch(&missing)) {
            let is_there = |alive: Alive| alive.iter().any(|(member, _)| member == address);
            let list = if state.is_ok_and(is_there) { &mut peers.apart } else { &mut peers.absent };
            list.push(*address);
        }
        Some(peers)
    }
}

/// Runs `work` in the network namespace of a process.
fn inside<T: Send>(process: Process, work: impl FnOnce() -> T + Send) -> Option<T> {
    if process.is_in_this_namespace() {
        return Some(work());
    }
    Namespace::open(Path::new(&format!("/proc/{}/ns/net", process.pid))).ok()?.inside(work).ok()
}
