//! Checks of the Alertmanager on this machine: where its gossip port is open, and what its API says about the cluster.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::thread;
use std::time::Duration;

use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE};
use super::missing_members::LocalMember;
use super::netns::OverlayNetns;
use super::peers::PeerResult;
use super::stray::{self, LocalView, Stray};
use super::{latency, paging, parallel, timers};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::install::attach;
use crate::alertmanager::live_cluster::{self, Advice};
use crate::alertmanager::memberlist::{self, Alive, Error, Member};
use crate::alertmanager::observe::discover::{self, Process};
use crate::alertmanager::observe::listeners::{self, Listener};
use crate::alertmanager::observe::observed::Observed;
use crate::alertmanager::strict;
use crate::alertmanager::systemd::record;
use crate::cause::{Cause, Context};
use crate::config::model::Config;
use crate::control::uapi::fetch_label;
use crate::health::status::Status;
use crate::{overlay, text};

/// The time that an Alertmanager which has just started gets to open its API.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that another gossip port on this machine gets to list its members.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of Alertmanager, as far as this machine can see it.
pub(super) struct LocalAlertmanager<'a> {
    config: &'a Config,
    /// The overlay addresses of this machine.
    overlay: Vec<IpAddr>,
    /// The address on which it must listen.
    own: SocketAddr,
    /// The sockets with a gossip port that other machines can reach, in each namespace of hushwire.
    gossip: Vec<Listener>,
    /// The listeners in the namespace of the interface whose address is on no interface.
    outdated: Vec<SocketAddr>,
    observed: Observed,
    /// Its cluster label, as far as it is known.
    label: String,
    /// The members that it lists, or how its gossip port has failed.
    listed: Result<Alive, Error>,
    /// The failure if the launcher runs it alone, or in a migration.
    launch: Option<Check>,
    /// How it gets the launcher, if it runs in a container.
    container_fix: Option<String>,
}

impl<'a> LocalAlertmanager<'a> {
    /// Inspects Alertmanager. Returns `None` if none can be expected to work: without the overlay interface, for a bare
    /// device, or if the configuration says that this machine has none.
    ///
    /// # Errors
    /// This process may not enter the namespace of the interface.
    pub(super) fn inspect(
        facts: &'a Facts,
        status: &Status,
        netns: &OverlayNetns,
    ) -> Option<io::Result<Self>> {
        status.configuration.as_ref().filter(|_| status.interface.attached)?;
        let config = facts.config.as_ref().filter(|it| it.interface.has_alertmanager)?;
        let own = SocketAddr::new(config.own_address()?, config.gossip_port());
        let overlay: Vec<_> = status.interface.address.iter().map(|it| it.addr()).collect();
        let is_in_overlay = |it: &Listener| overlay.contains(&it.address.ip());
        let inside = netns.inside(|| {
            let mut observed = Observed::at(&overlay, own.port());
            if observed.api.is_err() && observed.listeners.iter().any(is_in_overlay) {
                // Alertmanager opens its API last.
                thread::sleep(START_TIMEOUT);
                observed = Observed::at(&overlay, own.port());
            }
            let mut all = observed.listeners.clone();
            if all.iter().any(|it| it.address == own) {
                remove_other_clusters(&mut all, own, observed.process);
            }
            let on_port = all.iter().map(|it| it.address).filter(|it| it.port() == own.port());
            let outdated: Vec<_> =
                on_port.filter(|address| strict::is_outdated(*address)).collect();
            // From another container, its command line is not visible, but its gossip is.
            let label = observed.label().or_else(|| fetch_label(&facts.interface));
            let label = label.unwrap_or_default();
            (all, outdated, observed.members(&label), label, observed, check_launch())
        });
        Some(inside.map(|(mut gossip, outdated, listed, label, observed, launch)| {
            if matches!(netns, OverlayNetns::Other(_)) {
                // In this namespace, the overlay address is not that of the interface.
                let mut outside = listeners::all();
                outside.retain(|it| !is_in_overlay(it));
                if gossip.iter().any(|it| it.address == own) {
                    remove_other_clusters(&mut outside, own, observed.process);
                }
                gossip.extend(outside);
            }
            // Another hushwire, for another cluster, protects its addresses as well.
            let protected =
                overlay::addresses_of_others(|name, group| !overlay::is_hushwires(name, group));
            gossip.retain(|it| {
                let ip = it.address.ip();
                let is_open = !ip.is_loopback() && !protected.iter().any(|(other, _)| *other == ip);
                config.gossip.ports.contains(&it.address.port()) && (is_in_overlay(it) || is_open)
            });
            Self {
                config,
                overlay: overlay.clone(),
                own,
                gossip,
                outdated,
                observed,
                label,
                listed,
                launch,
                container_fix: super::container::launcher_fix(&status.interface, netns),
            }
        }))
    }

    pub(super) fn view(&self) -> LocalView {
        LocalView {
            listed: self.listed.as_ref().cloned().unwrap_or_default(),
            advertised: self.advertised(),
            label: self.observed.label(),
        }
    }

    /// Returns all checks. The members of the `healthy` peers must be in the cluster.
    ///
    /// If this member is among the `strays`, it moves from there into the failure that has its cause and fix.
    pub(super) fn check(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
        strays: &mut Vec<Stray>,
        is_pod: bool,
    ) -> Vec<Check> {
        let mut checks = self.check_alone(facts, netns, healthy, strays, is_pod);
        checks.extend(self.runs_alone().then(|| Check::warning(Cause::NoOtherMember, "")));
        if let Some(fix) = &self.container_fix {
            for check in checks.iter_mut().filter(|check| check.cause == Some(Cause::NotAPeer)) {
                check.fix = Some(format!("restart the container. If that does not help, {fix}"));
            }
        }
        let is_outside = !self.is_listening() && self.launch.is_none();
        let advice =
            is_outside.then(|| live_cluster::advice(self.config, || self.launcher_fix())).flatten();
        if let Some(Advice::Guess(guess)) = &advice {
            let failures = checks.iter_mut().filter(|check| check.is_failure());
            for fix in failures.filter_map(|check| check.fix.as_mut()) {
                *fix += &format!("\n{guess}");
            }
        } else if let Some(Advice::Member(advice)) = advice {
            // Each member has the same failure, and the same next step.
            let live = strays.extract_if(.., |stray| stray.may_be_live());
            let outside: BTreeSet<_> = live.map(|stray| stray.label()).collect();
            let has_tls = self.observed.flags.as_ref().is_some_and(Flags::has_tls);
            let place = if has_tls { "outside the overlay" } else { "in plaintext" };
            for failure in checks.iter_mut().filter(|check| check.is_failure()) {
                if !outside.is_empty() {
                    failure.message += &format!("; still {place}: {}", text::list(&outside));
                }
                failure.fix = Some(advice.clone());
            }
            return checks;
        }
        if let Some(own) = strays.iter().position(|stray| Some(stray.address) == self.advertised())
            && let Some(failure) = checks.iter_mut().find(|it| it.is_failure())
        {
            failure.message +=
                &format!("; {}", stray::failure(facts, netns, &strays.remove(own)).message);
        }
        checks
    }

    /// Returns true if it lists only itself, although the file has other members.
    fn runs_alone(&self) -> bool {
        self.config.member_count() > 1 && self.listed.as_ref().is_ok_and(|listed| listed.len() == 1)
    }

    fn check_alone(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
        strays: &[Stray],
        is_pod: bool,
    ) -> Vec<Check> {
        let Observed { api, flags, process, .. } = &self.observed;
        let port = self.check_port();
        if !self.is_listening() {
            // The other checks would fail for the same reason.
            return vec![self.launch.clone().unwrap_or(port)];
        }
        // The kernel accepts connections for a frozen process, so its peers may see nothing wrong yet.
        if matches!(self.listed, Err(Error::Timeout(_))) && !self.observed.is_protected() {
            return vec![Check::failed_here(Cause::Hung, "")];
        }
        let mut checks = vec![port];
        checks.extend(latency::check(facts, netns, healthy, flags.as_ref()));
        let flags = flags.iter().filter(|_| process.is_some_and(|it| it.is_alertmanager()));
        let is_container = is_pod || self.container_fix.is_some();
        checks.extend(flags.flat_map(|flags| timers::check(flags, self.own, netns, is_container)));
        match self.advertised() {
            Some(address) if !self.overlay.contains(&address.ip()) => {
                checks.push(Check::failed_here(Cause::AdvertisedAddress, &address.to_string()));
            }
            // A stray member would count as missing, too.
            _ if !strays.is_empty() => {}
            _ => checks.extend(self.check_members(facts, netns, healthy)),
        }
        let strict = stray::check_strict(facts, self.config, netns, self.own);
        // It would cut off a member that has not moved, and one that runs alone does not see those.
        let is_too_early = strays.iter().any(Stray::may_be_live) || self.runs_alone();
        checks.extend(strict.filter(|it| !is_too_early || it.is_failure()));
        let api = match api {
            Ok(api) => api,
            Err(reason) => {
                let members = if self.listed.is_err() { ", members" } else { "" };
                checks.push(Check::skipped(format!(
                    "routes, receivers, alerts{members} and version not checked: its API {reason}"
                )));
                return checks;
            }
        };
        checks.extend(
            netns.inside(|| paging::check(&self.observed, api, self.size())).unwrap_or_default(),
        );
        checks.push(Check::passed(format!("version {}", api.version)));
        checks
    }

    /// Checks where the gossip port is open.
    fn check_port(&self) -> Check {
        let own = self.own;
        let Some(other) = self.gossip.iter().find(|it| !self.is_in_overlay(it)) else {
            if self.is_listening() {
                return Check::passed(format!(
                    "it listens on {own}, and nowhere outside the overlay"
                ));
            }
            return Check::failed_here(Cause::NoAlertmanager, &own.to_string())
                .with_fix(self.launcher_fix());
        };
        let program = other.process.map_or("a program".to_owned(), |process| process.name());
        let ip = other.address.ip();
        if let Some(peer) =
            self.config.peers.iter().find(|it| self.config.address_of(it) == Some(ip))
        {
            // Without this, two machines with swapped keys would look like an open port.
            let context = Context {
                machine: THIS_MACHINE,
                peer: peer.name.as_deref().unwrap_or("a peer"),
                detail: &format!("{program} listens on {ip}"),
            };
            let fix =
                format!("{}. Otherwise, {}", Cause::PeerAddress.fix(context), self.launcher_fix());
            return Check::failed(Cause::PeerAddress, context).with_fix(fix);
        }
        if self.outdated.contains(&other.address) && !self.is_listening() {
            return Check::failed_here(Cause::OutdatedAddress, &other.address.to_string());
        }
        let port = other.address.port();
        let is_forwarder = port == own.port() && self.is_listening();
        let consequence = if is_forwarder { ": if it forwards to Alertmanager," } else { ", so" };
        let is_cut_off = |process: Process| {
            process.is_alertmanager() && live_cluster::is_cut_off(process, self.config)
        };
        let effect = match other.process.is_some_and(is_cut_off) {
            true => ", and strict keeps it out of every cluster".to_owned(),
            false if self.container_fix.is_some() && !self.is_listening() => {
                ", outside the overlay".to_owned()
            }
            false => format!("{consequence} hosts other than peers can join the cluster"),
        };
        let detail = format!("{program} listens on {}{effect}", other.address);
        let failure = Check::failed_here(Cause::OpenPort, &detail);
        match self.is_listening() {
            // A process on another port belongs to another cluster.
            _ if port != own.port() => failure
                .with_fix(format!("let it listen on {} alone", SocketAddr::new(own.ip(), port))),
            true => failure,
            false => failure.with_fix(self.launcher_fix()),
        }
    }

    /// Returns how to give Alertmanager the flags of the overlay. Adding them by hand would fail on a repeated flag.
    fn launcher_fix(&self) -> String {
        let fix = self.container_fix.clone().or_else(attach::explain);
        fix.unwrap_or_else(|| attach::GENERAL_ADVICE.to_owned())
    }

    fn check_members(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
    ) -> Vec<Check> {
        let Ok(listed) = &self.listed else { return Vec::new() };
        let peer_flags = self.observed.flags.as_ref().map(Flags::peers);
        let local = LocalMember {
            address: self.own,
            label: &self.label,
            peer_flags: peer_flags.as_deref(),
            listed,
        };
        let mut checks = local.check_listed(self.config);
        // An unknown address may be that of a peer whose failure is reported already.
        if healthy.len()
            < self.config.peers.iter().filter(|it| self.config.gossips_with(it)).count()
        {
            checks.retain(|check| check.cause != Some(Cause::UnknownMember));
        }
        let listed: Vec<_> = listed.iter().map(|(address, _)| address.ip()).collect();
        let (mut present, mut missing) = (Vec::new(), Vec::new());
        for PeerResult { peer, .. } in healthy {
            if peer.allowed_ips.iter().any(|prefix| listed.iter().any(|it| prefix.contains(it))) {
                present.push(peer.label());
            } else if let Some(ip) = facts.overlay_address(peer) {
                let address = SocketAddr::new(ip, self.own.port());
                missing.push(Member { name: peer.label().to_owned(), address });
            }
        }
        if missing.is_empty() {
            let message = format!("its cluster has every healthy peer: {}", present.join(", "));
            checks.extend((!present.is_empty()).then(|| Check::passed(message)));
            return checks;
        }
        let explain = || parallel::map(&missing, |member| local.explain_missing(member));
        let unchecked = |error| vec![Check::skipped(format!("members not checked: {error}"))];
        checks.extend(netns.inside(explain).unwrap_or_else(unchecked));
        checks
    }

    /// Compares the members in the file with those that it lists.
    fn size(&self) -> paging::Size {
        let listed: BTreeSet<_> =
            self.listed.iter().flatten().map(|(address, _)| address.ip()).collect();
        let peers = self.config.peers.iter().filter(|peer| peer.has_alertmanager);
        let peers: Vec<_> = peers.filter_map(|peer| self.config.address_of(peer)).collect();
        let absent = peers.iter().filter(|ip| !listed.contains(ip)).count();
        paging::Size { members: listed.len().max(peers.len() + 1), absent }
    }

    /// Returns the gossip address that it advertises to the other members.
    fn advertised(&self) -> Option<SocketAddr> {
        self.observed.api.as_ref().ok()?.advertised()
    }

    /// Returns true if Alertmanager has its port in the overlay.
    fn is_listening(&self) -> bool {
        self.gossip.iter().any(|it| it.address.port() == self.own.port() && self.is_in_overlay(it))
    }

    fn is_in_overlay(&self, listener: &Listener) -> bool {
        self.overlay.contains(&listener.address.ip())
    }
}

/// Returns a failure if the launcher runs an Alertmanager of this network namespace alone, or in a migration.
pub(super) fn check_launch() -> Option<Check> {
    // The cause of a refusal may be that its container is not on the overlay's network.
    let mut ours = live_cluster::processes();
    if record::is_any_attached() || ours.iter().any(Process::is_in_this_namespace) {
        ours.retain(Process::is_in_this_namespace);
    }
    if let Some((message, fix)) = ours.iter().find_map(Process::refusal) {
        return Some(Check::diagnosed(Cause::Migration, message, fix));
    }
    let here = discover::alertmanagers().filter(Process::is_in_this_namespace);
    // Behind a wrapper, only the sockets tell what has become of the flags.
    let here = here.filter(|process| process.wrapper_advice().is_none());
    let mut launched = here.filter_map(|process| Some((process, process.launch_mode()?)));
    launched.find_map(|(process, mode)| match mode.as_str() {
        "alone" => Some(running_alone(process)),
        "listen" | "advertise" => Some(Check::failed_here(Cause::Migration, &mode)),
        _ => None,
    })
}

/// Returns the failure for an Alertmanager that runs alone. Unless a launcher is its parent, nothing will restart it.
fn running_alone(process: Process) -> Check {
    let failure = Check::failed_here(Cause::RunningAlone, "");
    let is_supervised = process.parent().is_some_and(|parent| parent.name() == "hushwire");
    match (!is_supervised).then(attach::explain).flatten() {
        Some(fix) => failure.with_fix(fix),
        None => failure,
    }
}

/// Removes the sockets of other clusters that use the port of `own` at another address. `process` listens on `own`.
///
/// A socket is removed if another Alertmanager owns it, or if it lists different members. The rest may forward to ours.
fn remove_other_clusters(all: &mut Vec<Listener>, own: SocketAddr, process: Option<Process>) {
    let is_other_alertmanager =
        |other: Process| process.is_some_and(|process| process != other) && other.may_gossip();
    let on_same_port = all.iter().filter(|it| {
        let address = it.address;
        it.is_tcp && address.port() == own.port() && address != own && !address.ip().is_loopback()
    });
    let (known, unknown): (Vec<_>, Vec<_>) =
        on_same_port.partition(|it| it.process.is_some_and(is_other_alertmanager));
    // A gossip port has both protocols, so no other program gets a request.
    let has_udp = |address: &_| all.iter().any(|it| it.address == *address && !it.is_tcp);
    let unknown: Vec<_> = unknown.iter().map(|it| it.address).filter(has_udp).collect();
    let mut others = with_other_members(&unknown, own);
    others.extend(known.iter().map(|it| it.address));
    all.retain(|it| !others.contains(&it.address));
}

/// Returns those of the gossip ports whose member list cannot be that of `own`.
fn with_other_members(addresses: &[SocketAddr], own: SocketAddr) -> Vec<SocketAddr> {
    if addresses.is_empty() {
        return Vec::new();
    }
    let members: Vec<_> = addresses.iter().copied().chain([own]).map(Member::at).collect();
    let mut lists = memberlist::fetch_members(&members, "", QUERY_TIMEOUT);
    // A port that forwards to ours fails as ours does, or has its members.
    let ours = lists.pop().and_then(Result::ok).unwrap_or_default();
    let is_other = |list: &Alive| {
        !list.is_empty() && list.is_disjoint(&ours) && list.iter().all(|(it, _)| *it != own)
    };
    let lists = addresses.iter().zip(lists);
    lists.filter(|(_, list)| list.as_ref().is_ok_and(is_other)).map(|(it, _)| *it).collect()
}
