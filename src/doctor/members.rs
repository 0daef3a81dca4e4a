//! Finds out why the Alertmanager of a reachable peer is missing from the cluster, by querying both gossip ports.
//!
//! Members stay apart if their labels differ, if only one uses TLS, or if they have the same name. The flags of a remote
//! member are not visible, but each of these shows in how its port responds.

use std::net::SocketAddr;
use std::time::Duration;

use super::finding::{Check, THIS_MACHINE};
use crate::alertmanager::api::Cluster;
use crate::alertmanager::memberlist::{self, Error, Member};
use crate::cause::{Cause, Context};

const TIMEOUT: Duration = Duration::from_secs(1);

/// The Alertmanager of this machine.
pub(super) struct LocalMember<'a> {
    pub(super) address: SocketAddr,
    /// Its cluster label, as far as it is known.
    pub(super) label: &'a str,
    /// Its `--cluster.peer` flags, if its process is visible.
    pub(super) peer_flags: Option<&'a [String]>,
    pub(super) cluster: &'a Cluster,
}

/// How a gossip port responds to a state request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Response {
    /// It sends its state, which has its own name if it advertises this address.
    State(Option<String>),
    Tls,
    /// It closes the connection, as memberlist does on a wrong label.
    Closed,
    Nothing,
}

impl LocalMember<'_> {
    /// Returns the failure for a member that is missing here. It must run in the namespace of the interface.
    pub(super) fn explain_missing(&self, missing: &Member) -> Check {
        let Member { name: peer, address } = missing;
        let failure = |cause, detail: &str| {
            Check::failed(cause, Context { machine: THIS_MACHINE, peer, detail })
        };
        let label = self.label;
        match (probe(self.address, label), probe(*address, label)) {
            (Response::Tls, Response::Tls) => failure(
                Cause::MissingMember,
                "both gossip over TLS, so compare their certificates and cluster labels",
            ),
            (Response::Tls, Response::State(_) | Response::Closed) => {
                failure(Cause::OneSidedTls, THIS_MACHINE)
            }
            (Response::State(_) | Response::Closed, Response::Tls) => {
                failure(Cause::OneSidedTls, peer)
            }
            (Response::State(_), Response::Closed) => {
                let detail = match label {
                    "" => "none here, and it refuses gossip without one".to_owned(),
                    _ if matches!(probe(*address, ""), Response::State(_)) => {
                        format!("{label:?} here, and none there")
                    }
                    _ => format!("{label:?} here, which it refuses"),
                };
                failure(Cause::DifferentLabel, &detail)
            }
            // The local label is not visible, and is not the one that the peer accepts.
            (Response::Closed, Response::State(_)) => failure(Cause::DifferentLabel, ""),
            (_, Response::State(name)) => {
                if let Some(holder) = name.and_then(|name| self.holder_of(&name)) {
                    failure(Cause::DuplicateName, &holder)
                } else if self.lacks_peer_flag(*address) {
                    failure(Cause::NotAPeer, &address.to_string())
                } else {
                    failure(Cause::MissingMember, "it accepts our gossip, and has not joined")
                }
            }
            (_, Response::Nothing) => {
                failure(Cause::MissingMember, "its gossip port does not respond to a state request")
            }
            _ => failure(Cause::MissingMember, "").with_fix(
                "compare --cluster.label and --cluster.tls-config of both, and read their logs",
            ),
        }
    }

    /// Describes the member of the local cluster that has this name.
    fn holder_of(&self, name: &str) -> Option<String> {
        let holder = self.cluster.peers.iter().find(|member| member.name == name)?;
        let place = if name == self.cluster.name { THIS_MACHINE } else { &holder.address };
        Some(format!("{place}: {name:?}"))
    }

    /// Returns true if no `--cluster.peer` can lead to this address. A host name might.
    fn lacks_peer_flag(&self, address: SocketAddr) -> bool {
        let is_other = |flag: &String| flag.parse().is_ok_and(|it: SocketAddr| it != address);
        self.peer_flags.is_some_and(|flags| flags.iter().all(is_other))
    }
}

fn probe(address: SocketAddr, label: &str) -> Response {
    let member = Member { name: String::new(), address };
    match memberlist::fetch_members(&[member], label, TIMEOUT).pop() {
        Some(Ok(alive)) => {
            let own = alive.iter().find(|(it, _)| *it == address);
            Response::State(own.map(|(_, name)| String::from_utf8_lossy(name).into_owned()))
        }
        Some(Err(Error::Tls)) => Response::Tls,
        Some(Err(Error::Closed)) => Response::Closed,
        _ => Response::Nothing,
    }
}
