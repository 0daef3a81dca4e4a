//! Watches the health of the peers: sends probes, logs changes, records outages, and exchanges
//! reports with other machines.
//!
//! It only observes. Nothing here changes where a packet goes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tokio::sync::Mutex;
use tracing::{info, warn};

use super::query::{Query, QueryRunner, RELAY_PAUSE};
use crate::config::Peer;
use crate::config::model::Config;
use crate::daemon::channel::State;
use crate::daemon::clock::{Clock, unix_time};
use crate::daemon::debounce::Debounce;
use crate::daemon::packets::{Ended, Handle, egress_probe};
use crate::deployment::Deployment;
use crate::health::cause::Cause;
use crate::health::cluster::{Cluster, GossipPort, Machine, PeerReport, Report};
use crate::health::outages::history::{History, MachineHistory, read_record, write_record};
use crate::health::outages::log::{Fault, OutageLog, Sample};
use crate::health::strict::StrictState;
use crate::health::warning::{Outside, migration_advice};
use crate::health::wire::{self, FullReport, Request};
use crate::text;
use crate::tunnel::{Device, Health, PublicKey, Trouble};

/// The maximum number of unknown keys to warn about: anyone can generate keys.
const MAX_UNKNOWN_KEYS: usize = 100;
/// The maximum size of a response with outages. It fits into one packet at the usual MTUs.
const MAX_OUTAGES_LEN: usize = 1000;
/// How long after a start or reload a peer may stay silent without a warning. During a rollout, the
/// peer may not have the new configuration yet.
const STARTUP_GRACE: Duration = Duration::from_mins(1);
const NO_ROUTE: &str = "this machine has no route to any peer: waiting for its network";

pub(super) struct Monitor {
    packets: Arc<Handle>,
    /// The health of each peer at the last poll.
    health: BTreeMap<PublicKey, Health>,
    /// The peers that this worker has not seen up yet, during [`STARTUP_GRACE`].
    awaited_peers: BTreeSet<PublicKey>,
    /// False while the machine has no route to any peer.
    has_route: bool,
    /// Delays the warning that there is no route, because at boot hushwire can start before the
    /// network.
    no_route_warning: Debounce,
    /// Delays the warning that a peer leaves connections unanswered. That is normal while the
    /// peer's container is being replaced.
    unanswered_warnings: BTreeMap<PublicKey, Debounce>,
    /// When the interface went down or lost its overlay address; `None` while it works.
    interface_down_since: Option<Instant>,
    /// Unknown keys about which a warning was logged.
    unknown_keys: BTreeSet<PublicKey>,
    /// The outage log; `None` if the parent has passed no file for it.
    outage_log: Option<OutageLog>,
    /// False in a pod, whose settings may differ from another site's on purpose.
    reports_settings: bool,
    queries: QueryRunner,
    /// The cached result of the last cluster query, because `status` and `doctor` often run one
    /// after the other.
    cluster: Arc<Mutex<Option<CachedCluster>>>,
}

/// The last view of the cluster.
struct CachedCluster {
    cluster: Cluster,
    expires: Instant,
}

/// One reason why gossip with a peer fails.
struct Evidence {
    cause: Cause,
    /// The label under which the outage log records this reason.
    label: &'static str,
    /// When the failure began; `None` if that is unknown.
    since: Option<Instant>,
}

impl Evidence {
    fn new(cause: Cause, since: Option<Instant>) -> Self {
        Self { cause, label: cause.label(), since }
    }
}

impl Monitor {
    pub(super) fn new(
        packets: Arc<Handle>,
        outage_log: Option<OutageLog>,
        deployment: &Deployment,
    ) -> Self {
        Self {
            reports_settings: !matches!(deployment, Deployment::Pod(_)),
            queries: QueryRunner::new(packets.clone()),
            packets,
            health: BTreeMap::new(),
            awaited_peers: BTreeSet::new(),
            has_route: true,
            no_route_warning: Debounce::default(),
            unanswered_warnings: BTreeMap::new(),
            interface_down_since: None,
            unknown_keys: BTreeSet::new(),
            outage_log,
            cluster: Arc::default(),
        }
    }

    /// Reads the health of the peers, logs its changes, and records outages.
    pub(super) async fn poll(
        &mut self,
        config: &Config,
        state: &State,
        clock: &Clock,
    ) -> Result<(), Ended> {
        let attached = state.attached;
        let missing = state.missing.clone();
        let misrouted = state.misrouted.clone();
        let poll = move |device: &mut Device, now| {
            device.probe_ingress(now, |peer, own| {
                attached
                    && missing.iter().all(|missing| missing.addr() != own)
                    && !misrouted.contains(&peer)
            });
            device.health(now)
        };
        let health = self.packets.with(poll).await?;
        let has_no_route = |(_, health): &(_, Health)| health.trouble == Some(Trouble::NoRoute);
        let has_route = health.is_empty() || !health.iter().all(has_no_route);
        if std::mem::replace(&mut self.has_route, has_route) && !has_route {
            info!("{NO_ROUTE}");
        }
        if self.no_route_warning.update(!has_route) {
            warn!("{NO_ROUTE}");
        }

        let is_starting = Clock::now() < clock.started + STARTUP_GRACE;
        let before = std::mem::replace(&mut self.health, health.iter().copied().collect());
        for (key, current) in health {
            self.log_change(config, key, before.get(&key), current, is_starting);
        }
        self.record_outages(config, state, clock);
        Ok(())
    }

    /// Logs that a peer has come up, gone down, or has a different problem than before.
    fn log_change(
        &mut self,
        config: &Config,
        key: PublicKey,
        before: Option<&Health>,
        current: Health,
        is_starting: bool,
    ) {
        let peer: &str = &config.peer_label(&key);
        let is_up = current.down_since.is_none();
        if is_up && before.is_none_or(|before| before.down_since.is_some()) {
            info!(peer, "peer up");
        }

        let was_awaited = self.awaited_peers.remove(&key) || before.is_none();
        let is_awaited = was_awaited && is_starting && !is_up;
        if is_awaited {
            self.awaited_peers.insert(key);
        }

        let is_unanswered =
            current.trouble.is_some_and(|trouble| trouble.cause() == Cause::ConnectionsUnanswered);
        let is_persistent = self.unanswered_warnings.entry(key).or_default().update(is_unanswered);

        let Some(trouble) = current.trouble.filter(|_| self.has_route) else { return };
        let cause = trouble.cause().label();
        let is_new =
            before.and_then(|before| before.trouble).map(Trouble::label) != Some(trouble.label());
        // The startup grace period applies only to a silent peer. Other causes are faults even if
        // the peer has not started yet.
        let is_silent = trouble.cause() == Cause::Silent;
        let is_overdue = is_silent && was_awaited && !is_awaited;
        if is_new && (is_silent && is_awaited || is_unanswered) {
            info!(peer, cause, "waiting for peer: {trouble}");
        } else if is_new || is_overdue || is_persistent {
            let state = if is_up { "up" } else { "down" };
            warn!(peer, cause, "peer {state}: {trouble}; `hushwire doctor` finds the cause");
        }
    }

    /// Records in the outage log the peers with which gossip currently fails.
    pub(super) fn record_outages(&mut self, config: &Config, state: &State, clock: &Clock) {
        let now = Clock::now();
        let wall = clock.wall();
        let unix = |at| wall(at).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();

        let is_missing = |own| state.missing.iter().any(|missing| missing.addr() == own);
        if state.attached && !config.own_address().is_some_and(is_missing) {
            self.interface_down_since = None;
        } else {
            self.interface_down_since.get_or_insert(now);
        }

        let mut faults = Vec::new();
        for peer in &config.peers {
            if let Some(evidence) = self.strongest_evidence(config, state, peer) {
                faults.push(Fault {
                    peer: peer.public_key,
                    name: peer.name.clone(),
                    since: evidence.since.map(unix),
                    reason: evidence.label,
                });
            }
        }

        if let Some(log) = &self.outage_log {
            let uptime = (now - clock.started).as_secs();
            log.record(&Sample { now: unix(now), uptime, faults });
        }
    }

    /// Returns the highest-precedence reason why gossip with a peer fails; `None` if gossip works.
    fn strongest_evidence(&self, config: &Config, state: &State, peer: &Peer) -> Option<Evidence> {
        let Health { down_since, trouble } = *self.health.get(&peer.public_key)?;
        let mut found = Vec::new();

        let trouble = if down_since.is_some() {
            trouble.or(Some(Trouble::Silent))
        } else {
            // A key that two machines share is not an outage while the tunnel is up, because gossip
            // still passes.
            trouble.filter(|trouble| trouble.cause() != Cause::CopiedKey)
        };
        if let Some(trouble) = trouble {
            found.push(Evidence {
                cause: trouble.cause(),
                label: trouble.label(),
                since: down_since,
            });
        }

        if self.interface_down_since.is_some() {
            found.push(Evidence::new(Cause::NoInterface, self.interface_down_since));
        }

        let is_misrouted = !state.misrouted.is_empty()
            && config.address_of(peer).is_some_and(|address| state.misrouted.contains(&address));
        // Count a misrouted overlay address only while the tunnel is up, because it cannot explain
        // why the tunnel is down.
        if is_misrouted && down_since.is_none() {
            found.push(Evidence::new(Cause::Misrouted, None));
        }

        found.into_iter().max_by_key(|evidence| evidence.cause.precedence())
    }

    /// Tests whether a firewall on this machine lets gossip into the tunnel.
    pub(super) async fn probe_egress(&self, config: &Config) -> Result<(), Ended> {
        let mut members = Vec::new();
        for peer in config.peers.iter().filter(|peer| config.gossips_with(peer)) {
            if let Some(address) = config.address_of(peer) {
                members.push((peer.public_key, SocketAddr::new(address, config.gossip_port())));
            }
        }
        egress_probe::send(&self.packets, &config.interface.name, &members).await
    }

    /// Logs a handshake with an unknown key, once for each key.
    pub(super) fn log_unknown_key(&mut self, key: PublicKey, from: SocketAddr) {
        if self.unknown_keys.len() < MAX_UNKNOWN_KEYS && self.unknown_keys.insert(key) {
            warn!(%key, %from, "a machine that is not in the configuration wants to connect: add its [[peer]] block, or stop it");
        }
    }

    /// Queries all machines, and logs the names of the machines whose member has not moved to the
    /// overlay yet.
    pub(super) async fn log_members_outside(
        &self,
        config: &Config,
        state: &State,
        deployment: &Deployment,
    ) {
        // This fails only if the packet loop has stopped, which the worker's main loop reports.
        let Ok(query) = self.query_cluster(config, state).await else { return };
        let is_strict = state.strict == Some(StrictState::On);
        let place = if is_strict { "outside the overlay" } else { "in plaintext" };
        let fix = migration_advice(deployment);
        tokio::spawn(async move {
            if let Ok(Cluster { outside, .. }) = query.await
                && let Some(next) = outside.first()
            {
                info!("still {place}: {}; on {next}, {fix}", text::list(&outside));
            }
        });
    }

    /// Forgets a peer that was removed.
    pub(super) fn remove_peer(&mut self, key: &PublicKey) {
        self.health.remove(key);
        self.awaited_peers.remove(key);
        self.unanswered_warnings.remove(key);
    }

    /// Returns the peers that were down at the last poll.
    pub(super) fn peers_down(&self) -> impl Iterator<Item = &PublicKey> {
        self.health.iter().filter(|(_, health)| health.down_since.is_some()).map(|(key, _)| key)
    }

    /// Returns true if a peer was down or had a trouble at the last poll.
    pub(super) fn has_trouble(&self) -> bool {
        self.health.values().any(|health| health.down_since.is_some() || health.trouble.is_some())
    }

    pub(super) fn peers_up(&self) -> usize {
        self.health.len() - self.peers_down().count()
    }

    /// Returns true if no peer is up, although this machine has a route to one.
    pub(super) fn is_isolated(&self) -> bool {
        self.has_route && !self.health.is_empty() && self.peers_up() == 0
    }

    /// Returns a future that collects the view of each machine, in the order of the configuration.
    pub(super) async fn query_cluster(
        &self,
        config: &Config,
        state: &State,
    ) -> Result<impl Future<Output = Result<Cluster, Ended>> + use<>, Ended> {
        let machine = |name: &Option<String>, key: PublicKey, report| Machine {
            name: name.clone(),
            public_key: key.to_string(),
            through: None,
            report,
        };
        let peers = config.peers.iter().map(|peer| machine(&peer.name, peer.public_key, None));
        let mut machines: Vec<_> = peers.collect();

        if let Some(key) = self.own_key(config).await? {
            let FullReport { report, .. } = self.report(config, state).await?;
            let own = machine(&config.interface.machine, key, Some(report));
            machines.insert(config.interface.block.unwrap_or_default().min(machines.len()), own);
        }

        let keys: Vec<_> = machines.iter().map(|machine| machine.public_key.clone()).collect();
        let query = Query {
            request: Request::Report,
            max_len: wire::max_report_len(machines.len()),
            decode: Box::new(move |response| wire::decode_report(response, &keys)),
            can_relay_to: |FullReport { report, .. }: &FullReport, key| {
                let key = key.to_string();
                report.peers.iter().any(|peer| peer.public_key == key && peer.down_for.is_none())
            },
        };

        let queries = self.queries.clone();
        let cache = self.cluster.clone();
        let requested_at = Clock::now();
        Ok(async move {
            // Holding the lock makes concurrent clients share one query.
            let mut cache = cache.lock().await;
            if let Some(cached) = cache.as_ref().filter(|cached| requested_at < cached.expires) {
                return Ok(cached.cluster.clone());
            }

            let mut responses = queries.run(query).await?;
            // Compare each report's timestamp with the current time, to get that machine's clock
            // offset. A slow link cannot skew the offset much: the query ignores reports that take
            // more than half a second.
            let now = unix_time();
            let mut outside = Vec::new();
            let mut clock_offsets = BTreeMap::new();
            for machine in &mut machines {
                let Ok(key) = machine.public_key.parse() else { continue };
                let Some(response) = responses.remove(&key) else { continue };
                let FullReport { report, is_outside, time } = response.value;

                machine.through = response.relay.map(|relay| relay.to_string());
                machine.report = Some(report);
                if let Some(time) = time {
                    clock_offsets.insert(machine.public_key.clone(), time as f64 - now);
                }
                if is_outside {
                    outside.push(machine.label().to_owned());
                }
            }

            let cluster = Cluster { machines, outside, clock_offsets };
            let expires = Clock::now() + cache_time(&cluster);
            *cache = Some(CachedCluster { cluster: cluster.clone(), expires });
            Ok(cluster)
        })
    }

    /// Returns a future that collects each machine's outages between two Unix times, this machine
    /// first.
    pub(super) async fn query_outages(
        &self,
        config: &Config,
        from: u64,
        to: u64,
    ) -> Result<impl Future<Output = Result<Vec<MachineHistory>, Ended>> + use<>, Ended> {
        let own = self.own_key(config).await?.map(|public_key| MachineHistory {
            name: config.interface.machine.clone(),
            public_key,
            history: self.outages(config, from, to),
        });
        let peers = config.peers.iter().map(|peer| MachineHistory {
            name: peer.name.clone(),
            public_key: peer.public_key,
            history: None,
        });
        let mut machines: Vec<_> = own.into_iter().chain(peers).collect();

        // When decoding responses, also recognize the keys in our own outage log. They can belong
        // to machines that have since been removed from the configuration.
        let histories = machines.iter().flat_map(|machine| &machine.history);
        let logged = histories.flat_map(|history| &history.outages);
        let keys = machines.iter().map(|machine| machine.public_key);
        let keys: Vec<_> = keys.chain(logged.filter_map(|outage| outage.peer)).collect();

        let now = unix_time() as u64;
        let (from_ago, to_ago) = (now.saturating_sub(from), now.saturating_sub(to));
        let query = Query {
            request: Request::Outages(from_ago, to_ago),
            max_len: MAX_OUTAGES_LEN,
            decode: Box::new(move |response| {
                let (requested, history) = read_record(response, &keys, unix_time() as u64)?;
                (requested == (from_ago, to_ago)).then_some(history)
            }),
            can_relay_to: |history: &History, key| {
                !history
                    .outages
                    .iter()
                    .any(|outage| outage.peer == Some(*key) && outage.to.is_none())
            },
        };

        let queries = self.queries.clone();
        Ok(async move {
            let mut responses = queries.run(query).await?;
            for machine in &mut machines {
                if let Some(response) = responses.remove(&machine.public_key) {
                    machine.history = Some(response.value);
                }
            }
            Ok(machines)
        })
    }

    /// Passes a peer's response to the running query.
    pub(super) fn receive_response(
        &self,
        peer: PublicKey,
        origin: Option<PublicKey>,
        text: Vec<u8>,
    ) {
        self.queries.receive(peer, origin, text);
    }

    /// Returns the response to a peer's request; `None` for an unknown request, or if nothing fits
    /// into `max_len`.
    pub(super) async fn respond(
        &self,
        config: &Config,
        state: &State,
        request: &[u8],
        max_len: usize,
    ) -> Option<Vec<u8>> {
        match Request::read(request)? {
            Request::Report => {
                wire::encode_report(&self.report(config, state).await.ok()?, max_len)
            }
            Request::Outages(from, to) => {
                let now = unix_time() as u64;
                let history =
                    self.outages(config, now.saturating_sub(from), now.saturating_sub(to))?;
                write_record(&history, (from, to), now, max_len)
            }
        }
    }

    /// Returns this machine's outages between two Unix times, each with the current key of its
    /// peer.
    fn outages(&self, config: &Config, from: u64, to: u64) -> Option<History> {
        let mut history = self.outage_log.as_ref()?.between(from, to)?;
        // Look up each peer's current key by its name, because other machines no longer know a key
        // that has been rotated.
        for outage in history.outages.iter_mut().filter(|outage| outage.name.is_some()) {
            if let Some(peer) = config.peers.iter().find(|peer| peer.name == outage.name) {
                outage.peer = Some(peer.public_key);
            }
        }
        Some(history)
    }

    /// Returns the key by which other machines know this one. During a key rotation, that is the
    /// first of its two keys.
    async fn own_key(&self, config: &Config) -> Result<Option<PublicKey>, Ended> {
        match config.interface.public_key {
            Some(key) => Ok(Some(key)),
            None => Ok(self.packets.snapshot().await?.private_key.map(|key| key.public_key())),
        }
    }

    /// Returns this machine's report about itself and its peers.
    async fn report(&self, config: &Config, state: &State) -> Result<FullReport, Ended> {
        let read = |device: &mut Device, now| (now, device.health(now), device.gossip_port_state());
        let (now, health, gossip_port) = self.packets.with(read).await?;

        let peers = health.iter().map(|(key, health)| PeerReport {
            public_key: key.to_string(),
            down_for: health.down_since.map(|since| (now - since).as_secs_f64()),
            trouble: health.trouble,
        });
        let view = Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            configuration: state.configuration.hash,
            settings: self.reports_settings.then_some(config.settings_hash),
            attached: state.attached,
            gossip_port,
            peers: peers.collect(),
        };

        let is_outside =
            [Outside::Plaintext, Outside::CutOff].into_iter().any(|kind| state.has(kind));
        let time = Some(unix_time().round() as u64);
        Ok(FullReport { report: view, is_outside, time })
    }
}

/// Returns how long to cache the result of a cluster query.
///
/// A result with a closed gossip port is not cached, because the port may open at any moment. But
/// if a machine did not respond directly, the result is always cached, because relayed requests are
/// rate-limited.
fn cache_time(cluster: &Cluster) -> Duration {
    let mut reports = cluster.machines.iter().flat_map(|machine| &machine.report);
    let is_direct = |machine: &Machine| machine.report.is_some() && machine.through.is_none();
    let has_closed_port = reports.any(|report| report.gossip_port == GossipPort::Closed);
    if has_closed_port && cluster.machines.iter().all(is_direct) {
        Duration::ZERO
    } else {
        RELAY_PAUSE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tunnel::KEY_LEN;

    #[test]
    fn unknown_keys_fill_neither_the_log_nor_the_memory() {
        let (notices, _) = tokio::sync::mpsc::unbounded_channel();
        let packets =
            crate::daemon::packets::start(Device::new(1, None), None, None, notices).unwrap();
        let mut monitor = Monitor::new(Arc::new(packets), None, &Deployment::Host);
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().unwrap()));
        tracing::subscriber::with_default(subscriber.finish(), || {
            for byte in [0; 9].into_iter().chain(1..=255) {
                let key = PublicKey::from_bytes([byte; KEY_LEN]);
                monitor.log_unknown_key(key, ([192, 0, 2, 1], 51820).into());
            }
        });
        let lines = std::fs::read_to_string(log).unwrap().lines().count();
        assert_eq!((lines, monitor.unknown_keys.len()), (100, 100));
    }
}
