//! Compares Alertmanager's member list with the configuration, and finds out why a reachable peer's
//! member is missing.
//!
//! Two members do not join if their labels differ, if only one uses TLS, or if they have the same
//! name. We cannot see a remote member's flags, but each of these causes shows in how its gossip
//! port responds.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::finding::{Check, THIS_MACHINE};
use crate::alertmanager::flags::parse_address;
use crate::alertmanager::memberlist::{self, Alive, Error, Member};
use crate::alertmanager::observe::observed;
use crate::cause::{Cause, Context};
use crate::config::model::Config;

const TIMEOUT: Duration = Duration::from_secs(1);

/// The Alertmanager of this machine.
pub(super) struct LocalMember<'a> {
    pub(super) address: SocketAddr,
    /// The local member's cluster label, as far as it is known.
    pub(super) label: &'a str,
    /// The local member's `--cluster.peer` flags, if its process is visible.
    pub(super) peer_flags: Option<&'a [String]>,
    /// The members that it lists.
    pub(super) listed: &'a Alive,
    /// Advice on adding the launcher, if Alertmanager runs in a container.
    pub(super) container_fix: Option<&'a str>,
}

/// How a gossip port responds to a state request.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Response {
    /// The member sends its state. The value is its name, which is known if it advertises the
    /// queried address.
    State(Option<String>),
    Tls,
    /// The member closes the connection, as memberlist does on a wrong label.
    Closed,
    Nothing,
}

impl LocalMember<'_> {
    /// Returns a failure for each restarted member whose previous instance is still listed.
    pub(super) fn check_stale(&self, config: &Config) -> Vec<Check> {
        let stale = observed::stale(self.listed).into_iter();
        let machines = stale.filter_map(|address| machine_at(config, address.ip()));
        machines.map(|machine| Check::failed_here(Cause::StaleMember, &machine)).collect()
    }

    /// Returns the failures for listed members that the file does not have.
    pub(super) fn check_unknown(&self, config: &Config) -> Vec<Check> {
        let addresses: BTreeSet<_> = self.listed.iter().map(|(address, _)| *address).collect();
        let unknown = addresses.iter().filter(|it| machine_at(config, it.ip()).is_none());
        unknown.map(|it| Check::failed_here(Cause::UnknownMember, &it.to_string())).collect()
    }

    /// Returns the failure for a member that the local member does not list. Call this in the
    /// interface's namespace.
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
            // The peer accepts the label that we tried, and the local member rejects it. So the
            // local member has a different label, which we cannot see.
            (Response::Closed, Response::State(_)) => failure(Cause::DifferentLabel, ""),
            (_, Response::State(name)) => {
                if let Some(holder) = name.and_then(|name| self.holder_of(&name)) {
                    failure(Cause::DuplicateName, &holder)
                } else if self.lacks_peer_flag(*address) {
                    let failure = failure(Cause::NotAPeer, &address.to_string());
                    match self.container_fix {
                        Some(fix) => failure.with_fix(format!(
                            "restart the container. If that does not help, {fix}"
                        )),
                        None => failure,
                    }
                } else {
                    failure(Cause::MissingMember, "it accepts our gossip, and has not joined")
                }
            }
            (_, Response::Nothing) => {
                failure(Cause::MissingMember, "its gossip port does not respond to a state request")
                    .with_fix(format!(
                        "read Alertmanager's log on {peer}, and run `hushwire doctor` there: it may be \
                         out of file descriptors, or another program may have the port"
                    ))
            }
            _ => failure(Cause::MissingMember, "").with_fix(
                "compare --cluster.label and --cluster.tls-config of both. They log the reason with --log.level=debug",
            ),
        }
    }

    /// Describes the member of the local cluster that has this name.
    fn holder_of(&self, name: &str) -> Option<String> {
        let (address, _) = self.listed.iter().find(|(_, listed)| listed == name.as_bytes())?;
        let place = if *address == self.address { THIS_MACHINE } else { &address.to_string() };
        Some(format!("{place}: {name:?}"))
    }

    /// Returns true if no `--cluster.peer` can refer to this address. A flag with a host name
    /// counts as a possible match.
    fn lacks_peer_flag(&self, address: SocketAddr) -> bool {
        let is_other = |flag: &String| parse_address(flag).is_some_and(|it| it != address);
        self.peer_flags.is_some_and(|flags| flags.iter().all(is_other))
    }
}

/// Returns the name of the machine that has an overlay address; `None` if the configuration has no
/// such machine.
fn machine_at(config: &Config, ip: IpAddr) -> Option<String> {
    match config.peers.iter().find(|peer| peer.allowed_ips.iter().any(|net| net.contains(&ip))) {
        Some(peer) => Some(peer.name.clone().unwrap_or_else(|| ip.to_string())),
        None => config.own_addresses().contains(&ip).then(|| THIS_MACHINE.to_owned()),
    }
}

fn probe(address: SocketAddr, label: &str) -> Response {
    match memberlist::fetch_one(address, label, TIMEOUT) {
        Ok(alive) => {
            let own = alive.iter().find(|(it, _)| *it == address);
            Response::State(own.map(|(_, name)| String::from_utf8_lossy(name).into_owned()))
        }
        Err(Error::Tls) => Response::Tls,
        Err(Error::Closed) => Response::Closed,
        _ => Response::Nothing,
    }
}
