//! Checks of Alertmanager on this machine: where its gossip port is open, and what its API says of the cluster.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::Duration;

use super::{Finding, Place, Seen, latency, stray};
use crate::alertmanager::api::{Api, Cluster, Member, ask};
use crate::alertmanager::attach;
use crate::alertmanager::discover::{self, Process};
use crate::alertmanager::listeners::{self, Listener};
use crate::health::status::{PeerStatus, Status};
use crate::{config, overlay};

/// The port of Alertmanager's API, unless its program is known.
const API_PORT: u16 = 9093;
/// Time for the page of an Alertmanager that has just started.
const START_TIME: Duration = Duration::from_secs(1);

/// The state of Alertmanager, as far as this machine knows it.
pub(super) struct View {
    overlay: Vec<IpAddr>,
    /// The address on which it must listen.
    own: SocketAddr,
    /// All sockets with a gossip port that other machines can reach, in each namespace of hushwire.
    gossip: Vec<Listener>,
    /// The overlay addresses of the peers, and their names.
    peers: Vec<(IpAddr, String)>,
    /// The reply of its API, or what that does instead.
    api: Result<Api, String>,
    /// The failure if its probes are too short for a distant peer.
    distance: Option<Finding>,
    /// The failure if the launcher runs it alone, or in a migration.
    launch: Option<Finding>,
    /// The proposal of `strict`, or the failure if that misses its user.
    strict: Option<Finding>,
}

/// Looks at Alertmanager. Returns `None` if none can be expected to work: without the overlay interface, for a bare
/// device, or if the configuration says that this machine has none.
///
/// # Errors
/// This process may not enter the namespace of the interface.
pub(super) fn look(seen: &Seen, status: &Status, place: &Place) -> Option<io::Result<View>> {
    status.configuration.as_ref().filter(|_| status.interface.attached)?;
    let config = seen.config.as_ref().filter(|it| it.interface.has_alertmanager)?;
    let port = config.gossip_port();
    let own = SocketAddr::new(config.own_address()?, port);
    let overlay: Vec<_> = status.interface.address.iter().map(|it| it.addr()).collect();
    let is_in_overlay = |it: &Listener| overlay.contains(&it.address.ip());
    let find = || {
        let all = listeners::all();
        let gossip = all.iter().find(|it| it.address.port() == port && is_in_overlay(it));
        let program = gossip.and_then(|it| it.program.as_ref());
        let may_be_api = |it: &&Listener| match program {
            Some(_) => it.program.as_ref() == program,
            None => it.address.port() == API_PORT,
        };
        // Its page can have the same port as its gossip, at another address.
        let is_gossip = |it: &Listener| it.address.port() == port && !it.address.ip().is_loopback();
        let pages = all.iter().filter(|it| it.is_tcp && !is_gossip(it)).filter(may_be_api);
        let mut api = Err("does not answer".to_owned());
        for page in pages {
            match ask(page.address) {
                Ok(reply) => {
                    api = Ok(reply);
                    break;
                }
                Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                    api = Err(error.to_string());
                }
                Err(_) => {}
            }
        }
        (all, api)
    };
    let inside = place.inside(|| {
        let mut found = find();
        if found.1.is_err() && found.0.iter().any(is_in_overlay) {
            // Alertmanager opens its page last.
            thread::sleep(START_TIME);
            found = find();
        }
        let (all, api) = found;
        let gossip = all.iter().find(|it| it.address == own);
        let distance = gossip.and_then(|it| latency::check(seen, status, it.program.as_ref()));
        let pid = gossip.and_then(|it| it.program.as_ref()?.pid.parse().ok());
        let strict = stray::check_strict(seen, config, place, pid.map(|pid| Process { pid }));
        (all, api, distance, strict, check_launch())
    });
    Some(inside.map(|(mut gossip, api, distance, strict, launch)| {
        if matches!(place, Place::Other(_)) {
            // Here, the overlay address is not that of the interface.
            gossip.extend(listeners::all().into_iter().filter(|it| !is_in_overlay(it)));
        }
        let ports = &config.gossip.ports;
        // Another hushwire, for another cluster, keeps its addresses closed as well.
        let others =
            overlay::addresses_of_others(|name, group| !overlay::is_hushwires(name, group));
        let is_open = |it: &Listener| {
            let ip = it.address.ip();
            !ip.is_loopback() && !others.iter().any(|(other, _)| *other == ip)
        };
        gossip
            .retain(|it| ports.contains(&it.address.port()) && (is_in_overlay(it) || is_open(it)));
        let name = |peer: &config::Peer| peer.name.clone().unwrap_or_else(|| "a peer".to_owned());
        let peers = config.peers.iter();
        let peers = peers.filter_map(|peer| Some((config.address_of(peer)?, name(peer)))).collect();
        View { overlay: overlay.clone(), own, gossip, peers, api, distance, launch, strict }
    }))
}

/// Returns a failure if the launcher runs an Alertmanager of this network namespace alone, or in a migration.
pub(super) fn check_launch() -> Option<Finding> {
    let here = discover::alertmanagers().filter(Process::is_in_this_namespace);
    here.filter_map(|process| process.launch_mode()).find_map(|mode| match mode.as_str() {
        "alone" => Some(Finding::failed(
            "it runs alone, with its gossip port closed; its log has the reason, in the line that begins with \"hushwire:\"",
            "Running alone",
        )),
        "listen" | "advertise" => Some(Finding::failed(
            &format!(
                "it runs with --migrate {mode}, so its gossip port accepts plaintext on all addresses; once all members \
                 have taken this step, take the next one"
            ),
            "Migration",
        )),
        _ => None,
    })
}

/// Returns how to give Alertmanager the flags of the overlay. Adding them would fail on a repeated flag.
fn fix_for_flags() -> String {
    let general =
        "run `hushwire attach UNIT` for its systemd unit, or start it through `hushwire exec`";
    attach::explain().unwrap_or_else(|| general.to_owned())
}

impl View {
    /// Returns the gossip addresses of the members that its API lists, unless it is the only one.
    pub(super) fn members(&self) -> Vec<SocketAddr> {
        let members = self.api.iter().map(|api| &api.cluster.peers).filter(|all| all.len() > 1);
        members.flatten().filter_map(|member| member.address.parse().ok()).collect()
    }

    /// Returns the gossip address that it tells the other members.
    pub(super) fn advertised(&self) -> Option<SocketAddr> {
        let Cluster { name, peers } = &self.api.as_ref().ok()?.cluster;
        peers.iter().find(|member| member.name == *name)?.address.parse().ok()
    }

    /// Returns the findings. `good` are the peers without a failure, whose members must be in the cluster.
    pub(super) fn judge(&self, good: &[&PeerStatus], has_strays: bool) -> Vec<Finding> {
        if let Some(launch) = self.launch.clone().filter(|_| !self.is_listening()) {
            return vec![launch];
        }
        let version = self.api.as_ref().ok().map(|api| api.version.version.as_str());
        let hole = version.filter(|version| has_hole(version));
        let mut findings = vec![self.judge_port(hole)];
        if !self.is_listening() {
            // The other checks would fail for the same reason.
            return findings;
        }
        findings.extend(self.distance.clone());
        let api = match &self.api {
            Ok(api) => api,
            Err(reason) => {
                let text = format!("members and version not checked: its API {reason}");
                findings.push(Finding::not_checked(text));
                return findings;
            }
        };
        findings.extend(match self.advertised() {
            Some(address) if !self.overlay.contains(&address.ip()) => Some(Finding::failed(
                &format!(
                    "it advertises {address}, which peers cannot reach; start it without \
                     --cluster.advertise-address"
                ),
                "Advertised address",
            )),
            // A stray member would count as missing, too.
            _ => (!has_strays).then(|| self.judge_members(&api.cluster.peers, good)),
        });
        findings.extend(self.strict.clone().filter(|it| !has_strays || it.manual.is_some()));
        // The first finding names the hole if it is open to others.
        if findings.iter().all(|it| it.manual != Some("Open port")) {
            let hole = hole.map(|_| ": only peers can use CVE-2026-14362, which 0.34 repairs");
            let version = &api.version.version;
            findings.push(Finding::good(format!("version {version}{}", hole.unwrap_or_default())));
        }
        findings
    }

    /// Returns true if Alertmanager has its port in the overlay.
    fn is_listening(&self) -> bool {
        let has_port = |it: &&Listener| it.address.port() == self.own.port();
        self.gossip.iter().filter(has_port).any(|it| self.is_in_overlay(it))
    }

    fn is_in_overlay(&self, listener: &Listener) -> bool {
        self.overlay.contains(&listener.address.ip())
    }

    /// Checks where the gossip port is open. `hole` is the version of Alertmanager, if it has a known hole.
    fn judge_port(&self, hole: Option<&str>) -> Finding {
        let own = self.own;
        let Some(other) = self.gossip.iter().find(|it| !self.is_in_overlay(it)) else {
            return match self.is_listening() {
                false => {
                    let is_alone = self.api.as_ref().is_ok_and(|api| api.cluster.peers.is_empty());
                    let alone = if is_alone { "runs alone, and " } else { "" };
                    Finding::failed(
                        &format!("it {alone}does not listen on {own}; {}", fix_for_flags()),
                        "Gossip port",
                    )
                }
                true => Finding::good(format!("it listens on {own}, which only peers can reach")),
            };
        };
        let program = other.program.as_ref().map_or("a program", |program| &program.name);
        if let Some((address, name)) = self.peers.iter().find(|(it, _)| *it == other.address.ip()) {
            // Without this, two machines with exchanged keys would look like an open port.
            let text = format!(
                "{program} listens on {address}, the address of {name}; if this is {name}, it has the private key of \
                 another machine: give each its own. Else {}",
                fix_for_flags()
            );
            return Finding::failed(&text, "Gossip port");
        }
        let port = other.address.port();
        let hole = hole.filter(|_| port == own.port()).map(|version| {
            format!(" and crash version {version} of Alertmanager (CVE-2026-14362)")
        });
        let cure = match self.is_listening() {
            // The program of another port has a cluster of its own.
            _ if port != own.port() => {
                format!("let it listen on {} alone", SocketAddr::new(own.ip(), port))
            }
            true => format!("stop {program} if nothing needs it, or close this port to others"),
            false => fix_for_flags(),
        };
        let text = format!(
            "{program} listens on {}, so that others than peers can join the cluster{}; {cure}",
            other.address,
            hole.unwrap_or_default()
        );
        Finding::failed(&text, "Open port")
    }

    fn judge_members(&self, members: &[Member], good: &[&PeerStatus]) -> Finding {
        let addresses = members.iter().filter_map(|member| member.address.parse().ok());
        let addresses: Vec<IpAddr> = addresses.map(|address: SocketAddr| address.ip()).collect();
        let is_member = |peer: &PeerStatus| {
            peer.allowed_ips.iter().any(|prefix| addresses.iter().any(|it| prefix.contains(it)))
        };
        let missing = good.iter().filter(|peer| !is_member(peer)).map(|peer| peer.label());
        let missing: Vec<_> = missing.collect();
        if missing.is_empty() {
            return Finding::good("its cluster has every peer that can be reached".into());
        }
        let text = format!(
            "its cluster lacks {}; start both Alertmanagers through `hushwire attach` or `hushwire exec`, with the same cluster label",
            missing.join(" and ")
        );
        Finding::failed(&text, "Missing member")
    }
}

/// Returns true for releases in which anybody who reaches the gossip port can exhaust the memory (CVE-2026-14362).
/// Release 0.34 has the repaired gossip library, and 0.35 went back to the former one.
fn has_hole(version: &str) -> bool {
    release(version).is_some_and(|it| it < (0, 34) || it == (0, 35))
}

/// Returns the first two numbers of a version.
fn release(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version.split('.').map(|number| number.parse().ok());
    Some((numbers.next()??, numbers.next()??))
}
