//! Builds the report of `hushwire status`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

use crate::config::Rule;
use crate::config::model::Config;
use crate::daemon::channel::State;
use crate::daemon::clock::Clock;
use crate::health::status::{
    ConfigurationStatus, Fallback, InterfaceStatus, PeerStatus, Refused, Status,
};
use crate::overlay::InterfaceState;
use crate::sys::sandbox::Rights;
use crate::tunnel::{Device, Drops, PeerSnapshot, Snapshot};

/// The state of the device for a report, read at one moment.
pub(in crate::daemon) struct Reading {
    snapshot: Snapshot,
    /// How long each peer has been without a TCP connection, keyed by its base64 public key.
    unconnected: BTreeMap<String, Duration>,
}

impl Reading {
    pub(in crate::daemon) fn of(device: &mut Device, now: Instant) -> Self {
        let unconnected = device.unconnected(now).into_iter();
        Self {
            snapshot: device.snapshot(now),
            unconnected: unconnected.map(|(key, time)| (key.to_string(), time)).collect(),
        }
    }
}

/// Returns the report for `hushwire up`. `port` is the underlay port in use.
pub(in crate::daemon) fn status(
    config: &Config,
    state: &State,
    refused: Refused,
    port: u16,
    rights: &Rights,
    reading: &Reading,
    clock: &Clock,
) -> Status {
    let device = &reading.snapshot;
    let mut address = config.interface.address.clone();
    address.retain(|own| !state.missing.contains(own));
    let interface = InterfaceStatus {
        name: config.interface.name.clone(),
        machine: config.interface.machine.clone(),
        address,
        missing: state.missing.clone(),
        mtu: state.mtu,
        other_port: Some(port).filter(|port| *port != config.interface.listen_port),
        filter: config.filter.as_deref().map(rule_strings),
        refused,
        netns: config.interface.netns.as_ref().map(ToString::to_string),
        attached: state.attached,
        detail: state.detail.clone(),
        ..interface_from_device(device, config.interface.listen_port)
    };

    let mut status = assemble(interface, rights, device, clock);
    let mut fallbacks = BTreeMap::new();
    for peer in &mut status.peers {
        add_configuration(peer, config);
        let unconnected_for = reading.unconnected.get(&peer.public_key).copied();
        if let Some(fallback) = Fallback::of(peer, unconnected_for) {
            fallbacks.insert(peer.public_key.clone(), fallback);
        }
    }

    Status {
        pid: state.parent.pid,
        configuration: Some(ConfigurationStatus {
            // Report the worker's path, because the parent's may be relative.
            path: config.path.clone(),
            ..state.configuration.clone()
        }),
        parent: Some(state.parent.clone()),
        warnings: state.warnings.clone(),
        fallbacks,
        members: Some(config.member_count()),
        settings_hash: Some(config.settings_hash),
        strict: state.strict,
        ..status
    }
}

/// Fills in the fields of a peer that come from its `[[peer]]` block.
fn add_configuration(peer: &mut PeerStatus, config: &Config) {
    let Ok(key) = peer.public_key.parse() else { return };
    let Some(block) = config.peers.iter().find(|block| block.has_key(&key)) else { return };

    peer.name.clone_from(&block.name);
    let first = block.udp_endpoints().chain(&block.endpoints).next();
    peer.configured_endpoint = first.map(ToString::to_string);
    peer.configured_endpoints = block.endpoints.iter().map(ToString::to_string).collect();
    peer.allow = block.allow.as_deref().map(rule_strings);
}

fn rule_strings(rules: &[Rule]) -> Vec<String> {
    rules.iter().map(ToString::to_string).collect()
}

/// Returns the report for a bare device. `state` is `None` if the interface cannot be read.
pub(in crate::daemon) fn bare(
    name: &str,
    state: Option<&InterfaceState>,
    rights: &Rights,
    Reading { snapshot: device, .. }: Reading,
    listen_port: u16,
    clock: &Clock,
) -> Status {
    let up = state.is_some_and(|state| state.up);
    let detail = match state {
        Some(_) if up => "",
        Some(_) => "it is down; `ip link set` brings it up",
        None => "it is in a network namespace that hushwire may not enter",
    };

    let interface = InterfaceStatus {
        name: state.map_or(name, |state| &state.name).to_owned(),
        address: state.map_or_else(Vec::new, |state| state.addresses.clone()),
        mtu: state.map_or(0, |state| state.mtu.try_into().unwrap_or(u16::MAX)),
        attached: up,
        detail: detail.to_owned(),
        ..interface_from_device(&device, listen_port)
    };

    assemble(interface, rights, &device, clock)
}

/// Returns the fields that come from the device; the others are empty.
fn interface_from_device(device: &Snapshot, listen_port: u16) -> InterfaceStatus {
    let public_key = device.private_key.as_ref().map(|key| key.public_key().to_string());
    InterfaceStatus {
        public_key: public_key.unwrap_or_default(),
        listen_port,
        gossip_port: device.gossip_port,
        ..InterfaceStatus::default()
    }
}

fn assemble(
    interface: InterfaceStatus,
    rights: &Rights,
    device: &Snapshot,
    clock: &Clock,
) -> Status {
    let wall = clock.wall();
    let unix =
        |at| wall(at).duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as f64 / 1000.0;
    Status {
        rights: rights.clone(),
        peers: device.peers.iter().map(|peer| peer_status(peer, &unix)).collect(),
        drops: drops_by_reason(&device.drops),
        ..Status::new(interface, unix(clock.started), unix(Clock::now()))
    }
}

fn peer_status(peer: &PeerSnapshot, unix: &impl Fn(Instant) -> f64) -> PeerStatus {
    let mut drops = drops_by_reason(&peer.drops);
    drops.insert("gossip_expired".to_owned(), peer.drops.gossip_expired());
    PeerStatus {
        name: None,
        public_key: peer.public_key.to_string(),
        configured_endpoint: None,
        configured_endpoints: Vec::new(),
        endpoint: peer.endpoint,
        silent_endpoints: peer.silent_endpoints.clone(),
        allowed_ips: peer.allowed_ips.clone(),
        allow: None,
        up: peer.health.down_since.is_none(),
        down_since: peer.health.down_since.map(unix),
        trouble: peer.health.trouble,
        session: peer.session,
        unanswered_initiations: peer.unanswered_initiations,
        last_handshake: peer.last_handshake.map(unix),
        round_trip_seconds: peer.round_trip.map(|time| time.as_secs_f64()),
        last_heard: peer.last_heard.map(unix),
        tcp: peer.tcp,
        counters: peer.counters,
        drops,
    }
}

fn drops_by_reason(drops: &Drops) -> BTreeMap<String, u64> {
    drops.iter().map(|(reason, count)| (reason.label().to_owned(), count)).collect()
}
