//! Checks of the Alertmanager on this machine: where its gossip port is open, and what its API says
//! about the cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::thread;
use std::time::Duration;
use std::{fs, io};

use ipnet::IpNet;

use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE};
use super::first_deploy::ROLLING_STEP;
use super::missing_members::LocalMember;
use super::peers::PeerResult;
use super::recipe::Recipe;
use super::stray::{self, LocalView, Stray};
use super::{
    container, latency, launcher, mounted_config, paging, parallel, storage, timers, udp_gossip,
};
use crate::alertmanager::container::{LAUNCHER, LAUNCHER_DIRECTORY};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::install::attach;
use crate::alertmanager::install::port_holder::{self, PortHolder};
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::live_cluster::{self, NextStep};
use crate::alertmanager::memberlist::{self, Alive, Error, Member};
use crate::alertmanager::observe::discover::{self, Process};
use crate::alertmanager::observe::files::MemberFiles;
use crate::alertmanager::observe::listeners::{self, Listener};
use crate::alertmanager::observe::observed::Observed;
use crate::alertmanager::strict;
use crate::alertmanager::systemd::record;
use crate::cause::{Cause, Context};
use crate::config::model::Config;
use crate::container::overlay_netns::OverlayNetns;
use crate::control::uapi::fetch_label;
use crate::deployment::Deployment;
use crate::health::status::{InterfaceStatus, Status};
use crate::{overlay, text};

/// The time that an Alertmanager which has just started gets to open its API.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// The time that another gossip port on this machine gets to list its members.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of Alertmanager, as far as this machine can see it.
pub(super) struct LocalAlertmanager<'a> {
    config: &'a Config,
    deployment: &'a Deployment,
    interface: &'a InterfaceStatus,
    netns: &'a OverlayNetns,
    /// The overlay addresses of this machine.
    overlay: Vec<IpAddr>,
    /// The address on which Alertmanager must listen for gossip.
    own: SocketAddr,
    /// The sockets on a gossip port that other machines can reach, in both hushwire's and the
    /// interface's namespace.
    gossip: Vec<Listener>,
    /// The listeners on the gossip port, in the interface's namespace, that are bound to an address
    /// which no interface has any more.
    outdated: Vec<SocketAddr>,
    observed: Observed,
    /// Alertmanager's cluster label, as far as it is known.
    label: String,
    /// The members that Alertmanager lists, or the error from querying its gossip port.
    listed: Result<Alive, Error>,
    /// The failure to report if the launcher runs Alertmanager without a cluster, or in a migration
    /// step.
    launch: Option<Check>,
    /// Another program that has its gossip port.
    holder: Option<PortHolder>,
    /// Advice on adding the launcher, if a host runs Alertmanager in a container.
    container_fix: Option<String>,
}

/// The facts that are visible only in the interface's network namespace.
struct Inside {
    observed: Observed,
    /// The listening sockets, without those of other clusters.
    listeners: Vec<Listener>,
    outdated: Vec<SocketAddr>,
    label: String,
    listed: Result<Alive, Error>,
    launch: Option<Check>,
    holder: Option<PortHolder>,
}

impl Inside {
    /// Observes the member that must listen on `own`. Call this in the interface's namespace.
    fn observe(facts: &Facts, overlay: &[IpAddr], own: SocketAddr) -> Self {
        let mut observed = Observed::at(overlay, own.port());
        let is_in_overlay = |listener: &Listener| overlay.contains(&listener.address.ip());
        if observed.api.is_err() && observed.listeners.iter().any(is_in_overlay) {
            // Alertmanager may still be starting: it opens its API after its gossip port.
            thread::sleep(START_TIMEOUT);
            observed = Observed::at(overlay, own.port());
        }

        let may_be_member = |it| port_holder::may_be_member(it, &observed.listeners, own.port());
        // A program that gossips on the overlay address itself is the member, whatever its name.
        let has_member = observed.listeners.iter().filter(|it| it.address == own).count() > 1;
        let holder =
            PortHolder::find(&observed.listeners, own, |it| has_member || may_be_member(it));

        let mut listeners = observed.listeners.clone();
        if listeners.iter().any(|listener| listener.address == own) {
            remove_other_clusters(&mut listeners, own, observed.process);
        }
        let outdated = listeners
            .iter()
            .map(|listener| listener.address)
            .filter(|address| address.port() == own.port() && strict::is_outdated(*address))
            .collect();

        // If Alertmanager is in another container, we cannot see its flags. Use the label that the
        // daemon has seen in its gossip.
        let label = observed.label().or_else(|| fetch_label(&facts.interface)).unwrap_or_default();
        let listed = observed.members(&label);

        let launch = check_launch(&facts.deployment);
        Self { observed, listeners, outdated, label, listed, launch, holder }
    }
}

impl<'a> LocalAlertmanager<'a> {
    /// Inspects Alertmanager. Returns `None` if none can be expected to work: without the overlay
    /// interface, for a bare device, or if the configuration says that this machine has none.
    ///
    /// # Errors
    /// This process may not enter the namespace of the interface.
    pub(super) fn inspect(
        facts: &'a Facts,
        status: &'a Status,
        netns: &'a OverlayNetns,
    ) -> Option<io::Result<Self>> {
        if status.configuration.is_none() || !status.interface.attached {
            return None;
        }
        let config = facts.config.as_ref().filter(|config| config.interface.has_alertmanager)?;
        let own = SocketAddr::new(config.own_address()?, config.gossip_port());
        let overlay: Vec<_> = status.interface.address.iter().map(IpNet::addr).collect();

        let Inside { observed, listeners: mut gossip, outdated, label, listed, launch, holder } =
            match netns.inside(|| Inside::observe(facts, &overlay, own)) {
                Ok(inside) => inside,
                Err(error) => return Some(Err(error)),
            };

        if matches!(netns, OverlayNetns::Other(_)) {
            // Add the listeners of our own namespace. Ignore any on an overlay address, because the
            // interface is not in this namespace.
            let mut outside = listeners::all();
            outside.retain(|listener| !overlay.contains(&listener.address.ip()));
            if gossip.iter().any(|listener| listener.address == own) {
                remove_other_clusters(&mut outside, own, observed.process);
            }
            gossip.extend(outside);
        }
        retain_reachable_gossip(&mut gossip, config, &overlay);
        if !gossip.iter().any(|listener| listener.address == own) {
            remove_unrelated_programs(&mut gossip, own.port());
        }

        let (deployment, interface) = (&facts.deployment, &status.interface);
        Some(Ok(Self {
            config,
            deployment,
            interface,
            netns,
            overlay,
            own,
            gossip,
            outdated,
            observed,
            label,
            listed,
            launch,
            holder,
            container_fix: deployment
                .is_host()
                .then(|| container::launcher_fix(interface, netns))
                .flatten(),
        }))
    }

    /// Returns Alertmanager's view of its cluster. The member list is empty if Alertmanager does
    /// not respond, which [`Self::check`] reports.
    pub(super) fn view(&self) -> LocalView {
        LocalView {
            listed: self.listed.as_ref().cloned().unwrap_or_default(),
            advertised: self.advertised(),
            label: self.observed.label(),
        }
    }

    /// Returns true if Alertmanager has no gossip port at all: it does not run, or runs without a
    /// cluster.
    pub(super) fn is_missing(&self) -> bool {
        match &self.launch {
            _ if self.is_listening() || self.holder.is_some() => false,
            Some(launch) => is_alone(launch),
            None => self.gossip.iter().all(|listener| self.is_in_overlay(listener)),
        }
    }

    /// Returns true if a sidecar sees what the first deploy of a live cluster leaves: a member on
    /// all addresses, and no `strict`. It cannot see whether the launcher has `--migrate=listen`.
    pub(super) fn may_be_first_deploy(&self) -> bool {
        *self.deployment == Deployment::Sidecar
            && !self.config.is_strict()
            && self.observed.gossip.is_some_and(|address| address.ip().is_unspecified())
    }

    /// Returns all checks. The members of the `healthy` peers must be in the cluster.
    ///
    /// If the local member is among the `strays`, the members outside the overlay, it is removed
    /// from that list and mentioned in the failure that explains it.
    pub(super) fn check(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
        strays: &mut Vec<Stray>,
        recipe: &Recipe,
    ) -> Vec<Check> {
        let mut checks = Vec::new();
        if let Some(holder) = self.holder.as_ref().filter(|it| !self.carries_live_cluster(it)) {
            let mut failure = Check::diagnosed(Cause::PortInUse, holder.message(), holder.fix());
            self.absorb_own_stray(&mut failure, facts, netns, strays);
            return vec![failure];
        }

        if self.is_listening() {
            checks = self.check_listening(facts, netns, healthy, strays, recipe);
            if let Some(failure) = checks.iter_mut().find(|check| check.is_failure()) {
                self.absorb_own_stray(failure, facts, netns, strays);
            }
        } else if self.is_missing() {
            checks.extend(
                recipe.unless_explained(|| self.explain_absence(facts, netns, strays, recipe)),
            );
        } else {
            // The other checks would fail for the same reason.
            checks.push(self.explain_absence(facts, netns, strays, recipe));
        }

        if self.runs_alone() {
            checks.push(Check::warning(Cause::NoOtherMember, ""));
        }
        checks
    }

    /// Returns true if the holder of the port is a proxy of a cluster that has yet to move.
    fn carries_live_cluster(&self, holder: &PortHolder) -> bool {
        holder.is_proxy()
            && matches!(
                live_cluster::next_step(self.config, self.deployment, String::new),
                Some(NextStep::Member(_))
            )
    }

    /// Returns the failure for an Alertmanager that does not listen on the overlay.
    fn explain_absence(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        strays: &mut Vec<Stray>,
        recipe: &Recipe,
    ) -> Check {
        let mut failure = match &self.launch {
            Some(launch) => launch.clone(),
            None => {
                let port = self.check_port(recipe);
                match live_cluster::next_step(self.config, self.deployment, || self.launcher_fix())
                {
                    Some(NextStep::Member(next_step)) => {
                        return self.absorb_live_strays(port, strays).with_fix(next_step);
                    }
                    Some(NextStep::Guess(guess)) => port.with_further_advice(&guess),
                    None => port,
                }
            }
        };

        self.absorb_own_stray(&mut failure, facts, netns, strays);
        failure
    }

    /// Removes the live members from `strays`, and mentions them all in one failure, because they
    /// share its cause and next step.
    fn absorb_live_strays(&self, mut failure: Check, strays: &mut Vec<Stray>) -> Check {
        // Also ask the strays whether they use TLS. If the local member listens on a single address
        // outside the overlay, we have not found its process, and do not know its flags.
        let may_be_encrypted = self.observed.flags.as_ref().is_some_and(Flags::has_tls)
            || strays.iter().any(Stray::may_be_encrypted);
        let live = strays.extract_if(.., |stray| stray.may_be_live());
        let outside: BTreeSet<_> = live.map(|stray| stray.label()).collect();

        if !outside.is_empty() {
            let place = if may_be_encrypted { "outside the overlay" } else { "in plaintext" };
            failure.add_observation(&format!("still {place}: {}", text::list(&outside)));
        }
        failure
    }

    /// If the local member is among the `strays`, removes it and mentions it in `failure` instead.
    fn absorb_own_stray(
        &self,
        failure: &mut Check,
        facts: &Facts,
        netns: &OverlayNetns,
        strays: &mut Vec<Stray>,
    ) {
        if let Some(own) = strays.iter().position(|stray| Some(stray.address) == self.advertised())
        {
            let stray = strays.remove(own);
            failure.add_observation(&stray::failure(facts, netns, &stray).message);
        }
    }

    /// Returns true if Alertmanager lists only itself, although the configuration has other
    /// members.
    fn runs_alone(&self) -> bool {
        self.config.member_count() > 1 && self.listed.as_ref().is_ok_and(|listed| listed.len() == 1)
    }

    /// Returns the checks of an Alertmanager that has its port in the overlay.
    fn check_listening(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
        strays: &[Stray],
        recipe: &Recipe,
    ) -> Vec<Check> {
        // The kernel accepts connections for a frozen process, so its peers may see nothing wrong
        // yet.
        if matches!(self.listed, Err(Error::Timeout(_))) && !self.observed.is_protected() {
            return vec![Check::failed_here(Cause::Hung, "")];
        }

        let Observed { flags, process, .. } = &self.observed;
        let mut checks = vec![self.check_port(recipe)];
        checks.extend(latency::check(facts, netns, healthy, flags.as_ref()));
        let is_container = self.container_fix.is_some();
        let check_timers =
            || timers::check(&self.observed, self.own, self.deployment, is_container);
        checks.extend(netns.inside(check_timers).unwrap_or_default());

        match self.advertised() {
            Some(address) if !self.overlay.contains(&address.ip()) => {
                checks.push(Check::failed_here(Cause::AdvertisedAddress, &address.to_string()));
            }
            // Skip the check of the members, which would report a stray member again as missing.
            _ if !strays.is_empty() => {}
            _ => checks.extend(self.check_members(facts, netns, healthy)),
        }

        // Do not propose `strict` while it could cut off a member that has not moved. We can rule
        // that out only if the local member is in the cluster, and we have its member list.
        let is_too_early =
            strays.iter().any(Stray::may_be_live) || self.runs_alone() || self.listed.is_err();
        if let Some(strict) = stray::check_strict(facts, self.config, netns, self.own)
            && (strict.is_failure() || !is_too_early)
        {
            checks.push(strict);
        }

        checks.extend(process.and_then(check_launcher_copy));
        checks.extend(self.check_api(netns));
        // `hushwire run` has its own checks of the files. A sidecar cannot see them.
        if self.deployment.is_host()
            && let Some(files) = process.filter(Process::is_alertmanager).map(MemberFiles::of)
        {
            checks.extend(storage::check_attached(&files, &recipe.mounts));
            checks.extend(mounted_config::check(&files, &recipe.mounts));
        }
        checks
    }

    /// Returns the checks that need its API.
    fn check_api(&self, netns: &OverlayNetns) -> Vec<Check> {
        let api = match &self.observed.api {
            Ok(api) => api,
            Err(reason) => {
                let members = if self.listed.is_err() { ", members" } else { "" };
                return vec![Check::skipped(format!(
                    "routes, receivers, alerts{members} and version not checked: its API {reason}"
                ))];
            }
        };

        // Ignore a failure to enter the namespace: `inspect` has just entered it successfully.
        let mut checks =
            netns.inside(|| paging::check(&self.observed, api, self.size())).unwrap_or_default();
        checks.push(Check::passed(format!("version {}", api.version)));
        checks
    }

    /// Checks where the gossip port is open.
    fn check_port(&self, recipe: &Recipe) -> Check {
        let own = self.own;
        match self.gossip.iter().find(|listener| !self.is_in_overlay(listener)) {
            Some(outside) => self.explain_open_port(outside, recipe),
            None if self.is_listening() => {
                Check::passed(format!("it listens on {own}, and nowhere outside the overlay"))
            }
            None => Check::failed_here(Cause::NoAlertmanager, &own.to_string())
                .with_fix(self.launcher_fix()),
        }
    }

    /// Returns the failure for a gossip port that is open outside the overlay.
    fn explain_open_port(&self, other: &Listener, recipe: &Recipe) -> Check {
        let program = other.process.map_or("a program".to_owned(), |process| process.name());
        let (ip, port) = (other.address.ip(), other.address.port());

        let peers = &self.config.peers;
        if let Some(peer) = peers.iter().find(|peer| self.config.address_of(peer) == Some(ip)) {
            // The listener has a peer's overlay address, as happens if two machines have swapped
            // keys. Report that instead of an open port.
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

        let is_cut_off = |process: Process| {
            process.is_alertmanager() && live_cluster::is_cut_off(process, self.config)
        };
        let effect = if other.process.is_some_and(is_cut_off) {
            ", and strict keeps it out of every cluster"
        } else if self.container_fix.is_some() && !self.is_listening() {
            ", outside the overlay"
        } else if port == self.own.port() && self.is_listening() {
            ": if it forwards to Alertmanager, hosts other than peers can join the cluster"
        } else {
            ", so hosts other than peers can join the cluster"
        };
        let detail = format!("{program} listens on {}{effect}", other.address);
        let failure = Check::failed_here(Cause::OpenPort, &detail);

        if port != self.own.port() {
            // A process on another port belongs to another cluster, and needs no launcher.
            let address = SocketAddr::new(self.own.ip(), port);
            failure.with_fix(format!("let it listen on {address} alone")).keep_fix()
        } else if let Some(fix) = recipe.unpublish() {
            failure.with_fix(fix)
        } else if self.is_listening() {
            failure
        } else if self.may_be_first_deploy() {
            failure.with_fix(format!(
                "between the two deploys of a live cluster, this is normal: once all members have had the \
                 first, {ROLLING_STEP}. Otherwise, {}",
                self.launcher_fix()
            ))
        } else {
            failure.with_fix(self.launcher_fix())
        }
    }

    fn launcher_fix(&self) -> String {
        let fix = launcher::fix(self.deployment, self.interface, self.netns);
        fix.unwrap_or_else(|| launcher::GENERAL_FIX.to_owned())
    }

    fn check_members(
        &self,
        facts: &Facts,
        netns: &OverlayNetns,
        healthy: &[PeerResult<'_>],
    ) -> Vec<Check> {
        // The member list can be missing only if the API is unavailable, which `check_api` reports.
        let Ok(listed) = &self.listed else { return Vec::new() };
        let peer_flags = self.observed.flags.as_ref().map(Flags::peers);
        let local = LocalMember {
            address: self.own,
            label: &self.label,
            peer_flags: peer_flags.as_deref(),
            listed,
            container_fix: self.container_fix.as_deref(),
        };

        let mut checks = local.check_stale(self.config);
        let expected = self.config.peers.iter().filter(|peer| self.config.gossips_with(peer));
        // Look for unknown members only if all peers are healthy. Otherwise an unknown address may
        // belong to a peer whose failure is already reported.
        if healthy.len() >= expected.count() {
            checks.extend(local.check_unknown(self.config));
        }

        let listed: Vec<_> = listed.iter().map(|(address, _)| address.ip()).collect();
        let (mut present, mut missing) = (Vec::new(), Vec::new());
        for PeerResult { peer, .. } in healthy {
            if peer.allowed_ips.iter().any(|prefix| listed.iter().any(|ip| prefix.contains(ip))) {
                present.push(peer.label());
            } else if let Some(ip) = facts.overlay_address(peer) {
                let address = SocketAddr::new(ip, self.own.port());
                missing.push(Member { name: peer.label().to_owned(), address });
            }
        }

        if !missing.is_empty() {
            let explain = || parallel::map(&missing, |member| local.explain_missing(member));
            match netns.inside(explain) {
                Ok(failures) => checks.extend(failures),
                Err(error) => checks.push(Check::skipped(format!("members not checked: {error}"))),
            }
        } else if !present.is_empty() {
            let present = present.join(", ");
            checks.push(Check::passed(format!("its cluster has every healthy peer: {present}")));
        }
        if !self.observed.flags.as_ref().is_some_and(Flags::has_tls) {
            checks.extend(udp_gossip::check(facts, netns, &local, healthy));
        }
        checks
    }

    /// Returns the cluster's size, and how many configured members Alertmanager does not list.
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

/// Returns a failure if the launcher runs an Alertmanager of this network namespace alone, or in a
/// migration.
pub(super) fn check_launch(deployment: &Deployment) -> Option<Check> {
    // Search the containers too, unless the member is known to be in this namespace. The launcher
    // may have refused a step precisely because its container is not on the overlay's network.
    let mut ours = live_cluster::processes();
    if record::is_any_attached() || ours.iter().any(Process::is_in_this_namespace) {
        ours.retain(Process::is_in_this_namespace);
    }
    if let Some((message, fix)) = ours.iter().find_map(Process::refusal) {
        return Some(Check::diagnosed(Cause::Migration, message, fix));
    }

    for process in discover::alertmanagers().filter(Process::is_in_this_namespace) {
        // A wrapper may have dropped the launcher's flags, so the launch mode proves nothing. The
        // check of the sockets decides instead.
        if process.wrapper_advice().is_some() {
            continue;
        }
        match process.launch_mode() {
            Some(LaunchMode::Alone) => return Some(running_alone(process, deployment)),
            Some(LaunchMode::Migrating(step)) => {
                return Some(Check::failed_here(Cause::Migration, step.name()));
            }
            _ => {}
        }
    }
    None
}

/// Returns true if a failure of [`check_launch`] is about an Alertmanager that runs alone.
pub(super) fn is_alone(launch: &Check) -> bool {
    launch.cause() == Some(Cause::RunningAlone)
}

/// Returns the failure for an Alertmanager that runs alone. Unless a launcher is its parent,
/// nothing will restart it.
fn running_alone(process: Process, deployment: &Deployment) -> Check {
    let failure = Check::failed_here(Cause::RunningAlone, "");
    let is_supervised = process.parent().is_some_and(|parent| parent.name() == "hushwire");
    if deployment.is_host()
        && !is_supervised
        && let Some(fix) = attach::explain()
    {
        return failure.with_fix(fix);
    }
    failure
}

/// Returns a note if the member's container uses a copy of the launcher that differs from this
/// binary.
fn check_launcher_copy(member: Process) -> Option<Check> {
    let uses_copy = member.other_container().is_some()
        && member.launch_mode().is_some()
        && member.locate(Path::new(LAUNCHER)).exists();
    if !uses_copy || fs::read(LAUNCHER).ok()? == fs::read("/proc/self/exe").ok()? {
        return None;
    }

    let message = format!(
        "its copy of the launcher, {LAUNCHER}, differs from this hushwire, as after an upgrade"
    );
    Some(Check::note(message).with_fix(format!(
        "run `hushwire install-launcher {LAUNCHER_DIRECTORY}`; the container uses the new copy \
         from its next start"
    )))
}

/// Removes the sockets on `port` whose program is neither a member nor known to forward to one.
fn remove_unrelated_programs(listeners: &mut Vec<Listener>, port: u16) {
    let all = listeners.clone();
    let is_related =
        |it| port_holder::is_forwarder(it) || port_holder::may_be_member(it, &all, port);
    listeners.retain(|it| it.address.port() != port || it.process.is_none_or(is_related));
}

/// Keeps the sockets on a gossip port that other machines can reach, through the overlay or outside
/// it.
fn retain_reachable_gossip(listeners: &mut Vec<Listener>, config: &Config, own_ips: &[IpAddr]) {
    // An address of another hushwire's overlay does not count as open, because that hushwire
    // protects it.
    let protected = overlay::addresses_of_others(|name, group| !overlay::is_hushwires(name, group));

    listeners.retain(|listener| {
        let (ip, port) = (listener.address.ip(), listener.address.port());
        let is_open = !ip.is_loopback() && !protected.iter().any(|(other, _)| *other == ip);
        config.gossip.ports.contains(&port) && (own_ips.contains(&ip) || is_open)
    });
}

/// Removes the sockets of other clusters that use the port of `own` at another address. `process`
/// listens on `own`.
///
/// A socket is removed if another Alertmanager owns it, or if it lists different members. The
/// remaining sockets may be proxies that forward to our member.
fn remove_other_clusters(all: &mut Vec<Listener>, own: SocketAddr, process: Option<Process>) {
    let is_other_alertmanager =
        |other: Process| process.is_some_and(|process| process != other) && other.may_gossip();
    let has_udp = |address| all.iter().any(|socket| socket.address == address && !socket.is_tcp);

    let (mut others, mut unknown) = (Vec::new(), Vec::new());
    for listener in all.iter().filter(|listener| listener.is_tcp) {
        let address = listener.address;
        if address.port() != own.port() || address == own || address.ip().is_loopback() {
            continue;
        }

        if listener.process.is_some_and(is_other_alertmanager) {
            others.push(address);
        } else if has_udp(address) {
            // Query only a port with both TCP and UDP, so that unrelated programs get no request.
            unknown.push(address);
        }
    }

    others.extend(with_other_members(&unknown, own));
    all.retain(|listener| !others.contains(&listener.address));
}

/// Returns the `addresses` whose member list shows a different cluster than the member at `own`.
fn with_other_members(addresses: &[SocketAddr], own: SocketAddr) -> Vec<SocketAddr> {
    if addresses.is_empty() {
        return Vec::new();
    }

    let members: Vec<_> = addresses.iter().copied().chain([own]).map(Member::at).collect();
    let mut lists = memberlist::fetch_members(&members, "", QUERY_TIMEOUT);
    // Treat our own list as empty if the query has failed. A proxy for our member is still not
    // taken for another cluster: it fails in the same way, or lists our member.
    let ours = lists.pop().and_then(Result::ok).unwrap_or_default();

    let mut others = Vec::new();
    for (address, list) in addresses.iter().zip(lists) {
        if let Ok(list) = list
            && !list.is_empty()
            && list.is_disjoint(&ours)
            && list.iter().all(|(member, _)| *member != own)
        {
            others.push(*address);
        }
    }
    others
}
