//! Resolves the host names of endpoints at the start, and again whenever an endpoint's transport
//! (UDP or TCP) does not reach the peer.
//!
//! Each name has a task, so that a slow lookup delays no other. The last resolved addresses stay in
//! use while the name server is unreachable. The device gets all addresses of a peer, and tries
//! them in turn.

use std::collections::HashSet;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Notify, Semaphore};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, info, warn};

use crate::config::model::Config;
use crate::config::{self, Host, PeerEndpoint, Protocol};
use crate::daemon::channel::{FromWorker, HostNameIndex, Link};
use crate::daemon::debounce::Debounce;
use crate::daemon::resolver;
use crate::tunnel::{Candidate, Failing, Origin, PublicKey};

const UNRESOLVED: &str =
    "endpoint not resolved: it has no address, or no name server answers; trying again";
/// The delay between the first two lookups of a name. It doubles each time.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
/// The longest delay between lookups. It is short, so that peers connect soon after the name server
/// is back. After a power cut, the name server can be the last machine to start.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// The longest delay between lookups of a name whose transport fails, while the peer is up over the
/// other transport.
const MAX_STANDBY_BACKOFF: Duration = Duration::from_secs(30);
/// The maximum number of concurrent lookups. Each needs a process.
const MAX_CONCURRENT: usize = 32;

/// The addresses of one name.
#[derive(Debug)]
pub(in crate::daemon::worker) struct Resolved {
    pub(super) peer: PublicKey,
    name: HostNameIndex,
    /// At least one address, in order of preference (RFC 6724, sorted by the system's resolver).
    pub(super) addresses: Vec<SocketAddr>,
    /// True if the addresses are not worth logging: only their order has changed, or another
    /// endpoint of the peer, such as its TCP fallback, already has them.
    pub(super) are_addresses_known: bool,
}

/// The host names of the endpoints in the configuration.
pub(super) struct Dns {
    names: Vec<Name>,
    results: UnboundedReceiver<Resolved>,
}

struct Name {
    peer: PublicKey,
    position: HostNameIndex,
    protocol: Protocol,
    addresses: Vec<SocketAddr>,
    refresh: Refresh,
    /// Requests another lookup.
    lookup_request: Arc<Notify>,
    /// Sends the output of `hushwire resolve-endpoint` to the task, or `None` if that process could
    /// not be started.
    outputs: UnboundedSender<Option<OwnedFd>>,
    task: AbortHandle,
}

impl Drop for Name {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The schedule of a name's lookups.
#[derive(Default)]
struct Refresh {
    /// `None` while the name's transport works.
    failure: Option<Failure>,
}

#[derive(Clone, Copy)]
struct Failure {
    since: Instant,
    /// When the name was last resolved because of this failure.
    last_lookup: Instant,
}

impl Refresh {
    /// Returns true if a lookup is due. The delay between lookups is half the time that the failure
    /// has lasted, within the backoff limits.
    fn poll(&mut self, now: Instant, is_failing: bool, is_down: bool) -> bool {
        if !is_failing && !is_down {
            self.failure = None;
            return false;
        }

        let failure = self.failure.get_or_insert(Failure { since: now, last_lookup: now });
        let max = if is_down { MAX_BACKOFF } else { MAX_STANDBY_BACKOFF };
        let delay = ((failure.last_lookup - failure.since) / 2).clamp(MIN_BACKOFF, max);

        let is_due = now >= failure.last_lookup + delay;
        if is_due {
            failure.last_lookup = now;
        }
        is_due
    }
}

impl Dns {
    /// Starts to resolve the names of a configuration.
    pub(super) fn start(config: &Config, link: &Arc<Link>) -> Self {
        let (sender, results) = unbounded_channel();
        let permits = Arc::new(Semaphore::new(MAX_CONCURRENT));

        let mut names = Vec::new();
        for (index, peer) in config.peers.iter().enumerate() {
            for (endpoint, configured) in peer.endpoints.iter().enumerate() {
                let PeerEndpoint { host, port, protocol } = configured;
                let Host::Name(host) = host else { continue };
                let position = HostNameIndex { peer: index, endpoint };
                let peer = peer.public_key;

                let (outputs, output) = unbounded_channel();
                let lookup = Lookup {
                    position,
                    port: *port,
                    link: link.clone(),
                    permits: permits.clone(),
                    output,
                };
                let lookup_request = Arc::new(Notify::new());
                let task = keep_resolved(
                    lookup,
                    host.clone(),
                    peer,
                    lookup_request.clone(),
                    sender.clone(),
                );

                names.push(Name {
                    peer,
                    position,
                    protocol: *protocol,
                    addresses: Vec::new(),
                    refresh: Refresh::default(),
                    lookup_request,
                    outputs,
                    task: tokio::spawn(task).abort_handle(),
                });
            }
        }
        Self { names, results }
    }

    /// Resolves the host names of a peer again: their addresses may have changed.
    pub(super) fn resolve_again(&self, peer: &PublicKey) {
        for name in self.names.iter().filter(|name| name.peer == *peer) {
            name.lookup_request.notify_one();
        }
    }

    /// Returns the peer of each name, in the order that [`Self::refresh`] expects.
    pub(super) fn peers(&self) -> Vec<PublicKey> {
        self.names.iter().map(|name| name.peer).collect()
    }

    /// Returns the endpoints whose name has no address, as the configuration lists them.
    pub(super) fn unresolved(&self, config: &Config) -> Vec<String> {
        let names = self.names.iter().filter(|name| name.addresses.is_empty());
        let endpoint = |at: HostNameIndex| config.peers.get(at.peer)?.endpoints.get(at.endpoint);
        names.filter_map(|name| endpoint(name.position)).map(ToString::to_string).collect()
    }

    /// Resolves a name again, at growing intervals, while its transport fails or its peer is down.
    pub(super) fn refresh(&mut self, failing: &[Option<Failing>], down: &[PublicKey]) {
        for (name, failing) in self.names.iter_mut().zip(failing) {
            let is_failing = failing.is_some_and(|failing| match name.protocol {
                Protocol::Udp => failing.udp,
                Protocol::Tcp => failing.tcp,
            });
            if name.refresh.poll(Instant::now(), is_failing, down.contains(&name.peer)) {
                name.lookup_request.notify_one();
            }
        }
    }

    /// Stops resolving the names of a peer.
    pub(super) fn forget(&mut self, peer: &PublicKey) {
        self.names.retain(|name| name.peer != *peer);
    }

    /// Receives the output of `hushwire resolve-endpoint` for a name.
    pub(super) fn receive_output(&self, position: HostNameIndex, output: Option<OwnedFd>) {
        if let Some(name) = self.names.iter().find(|name| name.position == position) {
            // Fails only when the worker is exiting.
            let _ = name.outputs.send(output);
        }
    }

    /// Waits until the addresses of a name have changed. Cancel safe.
    pub(super) async fn next_change(&mut self) -> Resolved {
        while let Some(mut resolved) = self.results.recv().await {
            let mut names = self.names.iter().filter(|name| name.peer == resolved.peer);
            resolved.are_addresses_known =
                names.any(|name| is_permutation(&name.addresses, &resolved.addresses));
            if self.update(&resolved) {
                return resolved;
            }
        }
        std::future::pending().await
    }

    /// Stores the addresses of a name. Returns true if they have changed.
    fn update(&mut self, resolved: &Resolved) -> bool {
        let Some(name) = self.names.iter_mut().find(|name| name.position == resolved.name) else {
            return false;
        };
        let before = std::mem::replace(&mut name.addresses, resolved.addresses.clone());
        before != resolved.addresses
    }

    /// Returns the known addresses of a peer for a protocol, in the order of the configuration.
    pub(super) fn addresses(&self, peer: &config::Peer, protocol: Protocol) -> Vec<SocketAddr> {
        self.candidates(peer, protocol).iter().map(|candidate| candidate.address).collect()
    }

    /// Like [`Self::addresses`], but returns each address with its origin.
    pub(super) fn candidates(&self, peer: &config::Peer, protocol: Protocol) -> Vec<Candidate> {
        let mut all = Vec::new();
        for (entry, endpoint) in peer.endpoints.iter().enumerate() {
            if endpoint.protocol != protocol {
                continue;
            }
            if let Some(address) = endpoint.address() {
                all.push(Candidate { address, origin: Origin::Configured });
            }

            let is_entry =
                |name: &&Name| name.peer == peer.public_key && name.position.endpoint == entry;
            for &address in self.names.iter().filter(is_entry).flat_map(|name| &name.addresses) {
                all.push(Candidate { address, origin: Origin::Resolved { entry } });
            }
        }

        let mut seen = HashSet::new();
        all.retain(|candidate| seen.insert(candidate.address));
        all
    }
}

fn is_permutation(left: &[SocketAddr], right: &[SocketAddr]) -> bool {
    left.len() == right.len() && left.iter().all(|address| right.contains(address))
}

/// Resolves a name until it has an address, and again on request.
async fn keep_resolved(
    mut lookup: Lookup,
    host: String,
    peer: PublicKey,
    lookup_request: Arc<Notify>,
    results: UnboundedSender<Resolved>,
) {
    let mut backoff = MIN_BACKOFF;
    let mut is_reported = false;
    // Delay the warning about an unresolved name, because at boot hushwire can start before the
    // name server.
    let mut unresolved = Debounce::default();
    loop {
        let began = Instant::now();
        let addresses = lookup.run().await;
        let is_found = matches!(&addresses, Ok(addresses) if !addresses.is_empty());
        if unresolved.update(addresses.is_ok() && !is_found) {
            warn!(name = host, "{UNRESOLVED}");
        }
        match addresses {
            Ok(addresses) if is_found => {
                is_reported = false;
                // Fails only when the worker is exiting.
                let _ = results.send(Resolved {
                    peer,
                    name: lookup.position,
                    addresses,
                    are_addresses_known: false,
                });
            }
            Ok(_) if !std::mem::replace(&mut is_reported, true) => {
                info!(name = host, "{UNRESOLVED}")
            }
            Ok(_) => {}
            Err(error) => debug!(name = host, %error, "cannot resolve a host name"),
        }
        let is_requested = tokio::select! {
            () = lookup_request.notified() => true,
            () = sleep_until(began + backoff), if !is_found => false,
        };
        if is_found || is_requested {
            backoff = MIN_BACKOFF;
            // Limit the rate of lookups. Each change of a route can request one, and other programs
            // may change routes continuously.
            sleep_until(began + backoff).await;
        } else {
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }
}

/// Asks the parent for the addresses of one name.
struct Lookup {
    position: HostNameIndex,
    port: u16,
    link: Arc<Link>,
    permits: Arc<Semaphore>,
    output: UnboundedReceiver<Option<OwnedFd>>,
}

impl Lookup {
    /// Returns the addresses of the name. After a timeout, returns those that have arrived so far.
    async fn run(&mut self) -> io::Result<Vec<SocketAddr>> {
        let _permit = self.permits.acquire().await.map_err(io::Error::other)?;
        self.link.send(&FromWorker::Resolve(self.position), &[])?;

        let mut bytes = Vec::new();
        let read = async {
            let Some(Some(output)) = self.output.recv().await else {
                return Err(io::Error::other("the process could not be started"));
            };
            let output = Receiver::from_owned_fd(output)?;
            output.take(resolver::MAX_OUTPUT_LEN).read_to_end(&mut bytes).await
        };
        // After a timeout, use the addresses that have arrived.
        if let Ok(Err(error)) = timeout(resolver::LIMIT, read).await {
            return Err(error);
        }
        Ok(resolver::addresses(&bytes, self.port))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_resolved_again_only_while_its_transport_fails() {
        let (mut now, mut refresh) = (Instant::now(), Refresh::default());
        let mut lookups = |seconds: u32, is_failing, is_down| {
            let polls = (0..2 * seconds).filter(|_| {
                now += Duration::from_millis(500);
                refresh.poll(now, is_failing, is_down)
            });
            polls.count()
        };
        assert_eq!(lookups(1, true, false), 0, "the first handshake takes a moment");
        assert_eq!(lookups(600, false, false), 0);
        assert_eq!(lookups(3, true, false), 2);
        assert!(lookups(117, true, false) <= 10);
        assert_eq!(lookups(600, true, false), 20);
        assert_eq!(lookups(60, false, true), 12);
        assert_eq!(lookups(60, false, false), 0);
    }

    #[tokio::test]
    async fn output_of_a_lookup_is_read_only_up_to_its_limit() {
        let ((link, _parent), (outputs, output)) = (Link::pair().unwrap(), unbounded_channel());
        let (reader, mut writer) = io::pipe().unwrap();
        outputs.send(Some(reader.into())).unwrap();
        let text = format!("192.0.2.1\n{}192.0.2.2\n", "\n".repeat(16 << 10));
        std::thread::spawn(move || io::Write::write_all(&mut writer, text.as_bytes()));

        let (position, permits) =
            (HostNameIndex { peer: 0, endpoint: 0 }, Semaphore::new(1).into());
        let mut lookup = Lookup { position, port: 7, link: link.into(), permits, output };
        assert_eq!(lookup.run().await.unwrap(), ["192.0.2.1:7".parse().unwrap()]);
    }
}
