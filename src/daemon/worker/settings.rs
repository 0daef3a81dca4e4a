//! The changes of `wg set`, which last until the next reload or restart.
//!
//! The worker accepts only changes that need no privileges. A new peer or address needs a route and
//! a firewall rule, which only the configuration can add.
//!
//! A memory file holds the changes for the worker that replaces this one after a crash. The parent
//! keeps the file until the configuration is reloaded, but never reads it, because it may contain
//! keys.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;

use ipnet::IpNet;
use tracing::{debug, warn};
use zeroize::Zeroizing;

use crate::config::Peer;
use crate::config::model::Config;
use crate::control::uapi::{
    AllowedIpChange, Change, Errno, PeerChange, Request, parse_request, render_set,
};
use crate::tunnel::{PeerSnapshot, PublicKey, Snapshot};

/// The lowest port that needs no capability.
const MIN_UNPRIVILEGED_PORT: u16 = 1024;

/// The memory file with the changes.
pub(super) struct Settings {
    file: File,
    changes: Vec<Change>,
    /// Peers of the configuration that `wg set` has removed.
    removed_peers: Vec<Peer>,
}

impl Settings {
    /// Reads the changes that an earlier worker has stored.
    pub(super) fn new(file: File) -> Self {
        let mut settings = Self { file, changes: Vec::new(), removed_peers: Vec::new() };
        let mut bytes = Zeroizing::new(vec![0; settings.length()]);
        // Read at an explicit position, because other processes share the file offset. Before the
        // first change, the file is empty and does not parse.
        if settings.file.read_exact_at(&mut bytes, 0).is_ok()
            && let Ok(text) = str::from_utf8(&bytes)
            && let Ok(Request::Set(changes)) = parse_request(text, |_| None)
        {
            settings.changes = changes;
        }
        settings
    }

    /// Returns the stored changes.
    pub(super) fn changes(&self) -> Vec<Change> {
        self.changes.clone()
    }

    /// Returns those changes of a `wg set` request that have an effect. If the request is refused,
    /// logs the fix and returns an error. `port` is the UDP port in use.
    pub(super) fn validate(
        &self,
        mut request: Vec<Change>,
        config: &Config,
        port: u16,
        mut device: Snapshot,
    ) -> Result<Vec<Change>, Errno> {
        let requested = request.iter_mut().filter_map(|change| match change {
            Change::RemovePeer(key) => Some(key),
            Change::Peer(peer) => Some(&mut peer.public_key),
            _ => None,
        });
        // During a key rotation, a peer has two keys. Replace either one with the first, which
        // identifies the peer in the device.
        for key in device.peers.iter_mut().map(|peer| &mut peer.public_key).chain(requested) {
            if let Some(peer) = config.peers.iter().find(|peer| peer.has_key(key)) {
                *key = peer.public_key;
            }
        }

        let fix = match plan(request, port, config.interface.fwmark, &device, &self.removed_peers) {
            Ok(changes) => return Ok(changes),
            Err(fix) => fix,
        };

        let file = config.path.display();
        match fix {
            Fix::AddLines(lines) => warn!(
                "`wg set` was refused: write this into {file}, then `hushwire reload`:\n{lines}"
            ),
            Fix::Reload => warn!(
                "`wg set` was refused: {file} has this peer, and `hushwire reload` brings it back"
            ),
        }
        Err(Errno::NotPermitted)
    }

    /// Removes a peer from the configuration in use, and remembers that it is still in the file.
    pub(super) fn remove_peer(&mut self, config: &mut Config, key: &PublicKey) {
        self.removed_peers.extend(config.peers.extract_if(.., |peer| peer.public_key == *key));
    }

    /// Stores more changes.
    pub(super) fn add(&mut self, changes: Vec<Change>) {
        for change in changes {
            merge(&mut self.changes, change);
        }

        let text = render_set(&self.changes);
        // The file holds one `set` request, which ends with an empty line. Pad the new request with
        // newlines, to overwrite the rest of a longer previous request.
        let rest = vec![b'\n'; self.length().saturating_sub(text.len())];
        let write = |bytes: &[u8], at: usize| self.file.write_all_at(bytes, at as u64);
        if let Err(error) = write(text.as_bytes(), 0).and_then(|()| write(&rest, text.len())) {
            debug!(%error, "cannot store the changes of `wg set`");
        }
    }

    fn length(&self) -> usize {
        self.file.metadata().map_or(0, |file| file.len().try_into().unwrap_or_default())
    }
}

/// Merges a change into a list, replacing earlier changes to the same setting.
fn merge(changes: &mut Vec<Change>, mut new: Change) {
    changes.retain(|earlier| match (earlier, &mut new) {
        (Change::Peer(earlier), Change::Peer(new)) if earlier.public_key == new.public_key => {
            new.preshared_key = new.preshared_key.take().or_else(|| earlier.preshared_key.clone());
            new.endpoint = new.endpoint.or(earlier.endpoint);
            new.persistent_keepalive = new.persistent_keepalive.or(earlier.persistent_keepalive);
            false
        }
        (Change::Peer(PeerChange { public_key: earlier, .. }), Change::RemovePeer(removed))
        | (Change::RemovePeer(earlier), Change::RemovePeer(removed)) => earlier != removed,
        (Change::ListenPort(_), Change::ListenPort(_))
        | (Change::PrivateKey(_), Change::PrivateKey(_)) => false,
        _ => true,
    });
    changes.push(new);
}

/// The allowed IPs of each peer.
type AllowedIps = BTreeMap<PublicKey, BTreeSet<IpNet>>;

/// The fix to suggest when a `wg set` is refused because it needs the parent's privileges.
enum Fix {
    /// Add these lines to the configuration.
    AddLines(String),
    /// Reload the unchanged configuration.
    Reload,
}

/// Returns the changes of a request that have an effect. `removed_peers` are the configured peers
/// that an earlier `wg set` has removed.
///
/// # Errors
/// A change needs the parent's privileges. The error says what to do instead.
fn plan(
    request: Vec<Change>,
    port_in_use: u16,
    fwmark: u32,
    device: &Snapshot,
    removed_peers: &[Peer],
) -> Result<Vec<Change>, Fix> {
    let nets = |peer: &PeerSnapshot| (peer.public_key, peer.allowed_ips.iter().copied().collect());
    let present: AllowedIps = device.peers.iter().map(nets).collect();
    let mut wanted = present.clone();
    let mut changes = Vec::new();
    let mut replaces_all_peers = false;

    for change in request {
        match change {
            Change::PrivateKey(key) if key == device.private_key => {}
            Change::PrivateKey(_) => changes.push(change),
            Change::Fwmark(mark) if mark == fwmark => {}
            Change::Fwmark(mark) => {
                return Err(Fix::AddLines(format!("[interface]\nfwmark = {mark}")));
            }
            Change::ListenPort(port) if port == port_in_use => {}
            // Only the parent can bind a privileged port, or set the firewall mark of a new socket.
            Change::ListenPort(port)
                if (1..MIN_UNPRIVILEGED_PORT).contains(&port) || fwmark != 0 =>
            {
                return Err(Fix::AddLines(format!("[interface]\nlisten_port = {port}")));
            }
            Change::ListenPort(_) => changes.push(change),
            // `wg setconf` removes all peers, and then adds back those that should stay. So only
            // record the removal here, and compute the difference below.
            Change::RemoveAllPeers => {
                wanted.clear();
                replaces_all_peers = true;
            }
            Change::RemovePeer(key) => {
                wanted.remove(&key);
            }
            Change::Peer(mut peer) => {
                if peer.update_only && !wanted.contains_key(&peer.public_key) {
                    continue;
                }
                apply_allowed_ips(&mut wanted, &peer);

                peer.allowed_ips.clear();
                peer.update_only = true;
                peer.replace_allowed_ips = false;
                if replaces_all_peers {
                    peer.preshared_key.get_or_insert_default();
                }
                changes.push(Change::Peer(peer));
            }
        }
    }

    let mut needs_reload = false;
    for (key, nets) in &wanted {
        if present.get(key) == Some(nets) {
            continue;
        }

        let is_block = |peer: &Peer| {
            peer.public_key == *key
                && peer.allowed_ips.iter().copied().collect::<BTreeSet<_>>() == *nets
        };
        if !removed_peers.iter().any(is_block) {
            let lines = peer_block(key, nets, present.contains_key(key), &changes);
            return Err(Fix::AddLines(lines));
        }
        needs_reload = true;
    }
    if needs_reload {
        return Err(Fix::Reload);
    }

    let is_removed = |key: &&PublicKey| !wanted.contains_key(key);
    changes.extend(present.keys().filter(is_removed).copied().map(Change::RemovePeer));
    Ok(changes)
}

/// Returns the `[[peer]]` block that gives a peer these allowed IPs. For a new peer, the block
/// includes the requested endpoint.
fn peer_block(key: &PublicKey, nets: &BTreeSet<IpNet>, exists: bool, changes: &[Change]) -> String {
    let header = if exists { "[[peer]]  # change the block with this key" } else { "[[peer]]" };
    let endpoint = changes.iter().find_map(|change| match change {
        Change::Peer(peer) if peer.public_key == *key && !exists => peer.endpoint,
        _ => None,
    });
    let endpoint = endpoint.map(|at| format!("endpoint = \"{at}\"\n")).unwrap_or_default();
    let nets: Vec<_> = nets.iter().map(ToString::to_string).collect();

    format!("{header}\npublic_key = \"{key}\"\n{endpoint}allowed_ips = {nets:?}")
}

/// Changes the allowed IPs of a peer as [`Change::apply`] does.
fn apply_allowed_ips(all: &mut AllowedIps, peer: &PeerChange) {
    let own = all.entry(peer.public_key).or_default();
    if peer.replace_allowed_ips {
        own.clear();
    }

    for change in &peer.allowed_ips {
        match change {
            AllowedIpChange::Add(net) => {
                for nets in all.values_mut() {
                    nets.remove(net);
                }
                all.entry(peer.public_key).or_default().insert(*net);
            }
            AllowedIpChange::Remove(net) => {
                all.entry(peer.public_key).or_default().remove(net);
            }
        }
    }
}
