//! Reads the machine, and returns what it has seen as plain data. It changes nothing, and decides
//! only which probe to run next.

mod alertmanager;
pub(super) mod conflicts;
mod containers;
mod dns;
mod endpoints;
mod files;
mod firewall;
pub(super) mod gather;
mod gossip;
pub(super) mod host;
pub(super) mod kernel;
mod peers;
mod ping;
pub(super) mod settle;
mod sockets;
pub(super) mod starter;
mod strays;
mod supervisor;
mod udp_gossip;
mod underlay;

use std::thread;

use super::facts::alertmanager::{Alertmanager, State};
use super::facts::cluster_view::ClusterView;
use super::facts::containers::Containers;
use super::facts::tunnels::Tunnels;
use super::facts::{Daemon, Facts, Observations};
use crate::config::model::Keys;
use crate::container::overlay_netns::OverlayNetns;
use crate::health::state::DaemonState;
use crate::sys::command;
use crate::sys::parallel::join;
use kernel::DropCounters;

/// Runs all probes that apply. `keys` are those in the files of `facts.config`.
pub(super) fn observe(facts: &Facts, keys: Option<&Keys>) -> Observations {
    let mut seen = match &facts.daemon {
        Ok(daemon) => running(facts, daemon, keys),
        Err(error) => {
            let host = host::stopped(facts, error);
            let alertmanager =
                Alertmanager { launch: alertmanager::launch(facts), ..Default::default() };
            let containers = containers::inspect(facts, alertmanager.is_missing());
            Observations { host, alertmanager, containers, ..Default::default() }
        }
    };
    seen.supervisor = supervisor::inspect(facts, &seen.alertmanager);
    seen.hung_programs = command::hung_programs();
    seen
}

fn running(facts: &Facts, daemon: &Daemon, keys: Option<&Keys>) -> Observations {
    let status = &daemon.state;
    let netns = OverlayNetns::of(status, facts.config.as_ref());

    // These three are independent, and the probes of the tunnels mostly wait.
    let (host, (alertmanager, containers), tunnels) = thread::scope(|scope| {
        let host = scope.spawn(|| host::running(facts, status, keys));
        let member = scope.spawn(|| member(facts, status, &netns));
        let tunnels = tunnels(facts, daemon, &netns);
        (join(host), join(member), tunnels)
    });

    let view = ClusterView::new(facts, daemon, &tunnels.peers);
    let healthy: Vec<_> = tunnels.peers.iter().filter(|probe| view.is_healthy(probe)).collect();
    let gossip = gossip::probe(facts, &netns, &alertmanager, &healthy);
    let firewalls = firewall::inspect(facts, status, &netns, &view, &gossip);
    Observations {
        host,
        tunnels,
        firewalls,
        alertmanager,
        gossip,
        containers,
        ..Default::default()
    }
}

/// Inspects Alertmanager, and then its container and its files.
fn member(facts: &Facts, status: &DaemonState, netns: &OverlayNetns) -> (Alertmanager, Containers) {
    let (mut alertmanager, process) = alertmanager::inspect(facts, status, netns);
    let is_missing = !status.interface.attached || alertmanager.is_missing();
    let containers = containers::inspect(facts, is_missing);

    // `hushwire run` has its own probes of the files. A sidecar cannot see them.
    if facts.deployment.is_host()
        && let Some(process) = process
        && let Some(State::Listening(listening)) =
            alertmanager.member.as_mut().map(|member| &mut member.state)
    {
        let mounts = containers.member().map_or(&[][..], |member| &member.details.mounts);
        listening.files = files::of_attached(process, mounts);
    }
    (alertmanager, containers)
}

/// Probes each peer, and then looks on this machine for the causes of silence and packet loss.
fn tunnels(facts: &Facts, daemon: &Daemon, netns: &OverlayNetns) -> Tunnels {
    let status = &daemon.state;
    let counters = DropCounters::read(status);
    let mut peers = peers::probe_all(facts, status, netns, &ClusterView::new(facts, daemon, &[]));

    let view = ClusterView::new(facts, daemon, &peers);
    let mut failing: Vec<_> = peers
        .iter_mut()
        .filter(|probe| probe.has_loss() || view.is_silent_only_here(&probe.peer))
        .collect();
    let drops =
        counters.rises(status, &failing.iter().map(|probe| &probe.peer).collect::<Vec<_>>());
    for probe in &mut failing {
        probe.is_dropped_here = !drops.is_empty();
    }

    let underlay = underlay::inspect(facts, &view, &peers);
    Tunnels { peers, drops, socket_drops: kernel::socket_drops(status), underlay }
}
