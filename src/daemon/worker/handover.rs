//! Hands buffered gossip from a worker to its successor, so that a reload, restart or crash during
//! an outage loses none.
//!
//! The gossip is stored in the endpoint cache's memory file, after the endpoints. The parent and
//! the service manager hold that file too, and the kernel may swap it out. So the gossip is
//! encrypted, and only the next worker's private key can decrypt it.
//!
//! A worker saves the gossip when it exits. During an outage it also saves it twice a second, in
//! case it is killed.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use tracing::warn;

use super::underlay::{ENDPOINTS_LEN, read_memfd};
use crate::config::model::Config;
use crate::daemon::clock::monotonic;
use crate::net::ip::Headers;
use crate::tunnel::{KEY_LEN, PendingGossip, PrivateKey, PublicKey, sealed_box};

/// The marker that precedes the gossip in the file.
const MARKER: &[u8] = b"\ngossip ";

/// The file that outlives the worker. After [`MARKER`], it has a sealed box with the gossip for
/// each key that the next worker may have.
pub(super) struct Handover {
    file: File,
    own_key: PublicKey,
    /// Other keys that the next worker may have.
    successor_keys: Vec<PublicKey>,
    /// True if the file is known to have no gossip.
    is_empty: bool,
    /// True if the last write has failed, which was logged.
    has_write_failed: bool,
}

impl Handover {
    pub(super) fn new(file: File, own_key: PublicKey) -> Self {
        Self { file, own_key, successor_keys: Vec::new(), is_empty: false, has_write_failed: false }
    }

    /// Returns the gossip that the previous worker saved. The gossip stays in the file until the
    /// next save.
    pub(super) fn load(&self, key: &PrivateKey) -> Vec<PendingGossip> {
        let start = (ENDPOINTS_LEN + MARKER.len()) as u64;
        let length = self.file.metadata().map_or(0, |file| file.len().saturating_sub(start));
        let mut stored = vec![0; length as usize];
        // Ignore errors: after a failed read, decryption fails, and no gossip is returned.
        let _ = self.file.read_exact_at(&mut stored, start);

        let mut rest = &stored[..];
        let mut boxes = std::iter::from_fn(|| take_field(&mut rest));
        let opened = boxes.find_map(|sealed| sealed_box::open(key, sealed));

        let now = monotonic();
        let mut bytes = opened.as_deref().unwrap_or_default();
        std::iter::from_fn(|| decode(&mut bytes, now)).collect()
    }

    /// Sets the keys that the next worker may have, besides ours.
    pub(super) fn set_successors(&mut self, keys: Vec<PublicKey>) {
        self.successor_keys = keys;
    }

    /// Replaces the gossip in the file, in case this worker is killed. Does nothing if both the
    /// file and `gossip` are empty.
    pub(super) fn checkpoint(&mut self, gossip: &[PendingGossip]) {
        self.store(gossip, [self.own_key].into());
    }

    /// Replaces the gossip in the file, for a successor that may have a new key.
    pub(super) fn save(mut self, gossip: &[PendingGossip]) {
        self.store(gossip, self.successor_keys.iter().copied().chain([self.own_key]).collect());
    }

    fn store(&mut self, gossip: &[PendingGossip], recipients: BTreeSet<PublicKey>) {
        let result = match gossip {
            [] if self.is_empty => return,
            [] => self.clear(),
            _ => self.write(gossip, recipients),
        };

        if let Err(error) = &result
            && !self.has_write_failed
        {
            warn!(%error, "cannot hand buffered gossip to the next worker");
        }
        self.has_write_failed = result.is_err();
        self.is_empty = gossip.is_empty() && result.is_ok();
    }

    /// Truncates the file after the last endpoint, which removes the gossip and the unused slots.
    fn clear(&self) -> io::Result<()> {
        let text = read_memfd(&self.file)?;
        self.file.set_len(text.find('\0').unwrap_or(text.len()).min(ENDPOINTS_LEN) as u64)
    }

    fn write(&self, gossip: &[PendingGossip], recipients: BTreeSet<PublicKey>) -> io::Result<()> {
        let now = monotonic();
        let mut plaintext = Vec::new();
        for pending in gossip {
            encode(pending, now, &mut plaintext);
        }

        let mut stored = MARKER.to_vec();
        for recipient in recipients {
            let ephemeral = ephemeral_key()?;
            // Sealing fails only for a key of low order, which no worker has.
            if let Some(sealed) = sealed_box::seal(&ephemeral, &recipient, &plaintext) {
                put_field(&sealed, &mut stored);
            }
        }

        self.file.write_all_at(&stored, ENDPOINTS_LEN as u64)?;
        self.file.set_len((ENDPOINTS_LEN + stored.len()) as u64)
    }
}

/// Assigns saved gossip to the peer that now has its destination address. That peer's key may have
/// been rotated since the gossip was saved.
pub(super) fn readdress(gossip: PendingGossip, config: &Config) -> PendingGossip {
    let destination = Headers::of(&gossip.packet).map(|headers| headers.destination);
    let owner = config
        .peers
        .iter()
        .find(|peer| peer.single_addresses().any(|address| Some(address.addr()) == destination));
    PendingGossip { peer: owner.map_or(gossip.peer, |peer| peer.public_key), ..gossip }
}

/// Generates the ephemeral key for one sealed box.
fn ephemeral_key() -> io::Result<PrivateKey> {
    let mut random = [0; KEY_LEN];
    getrandom::fill(&mut random).map_err(io::Error::other)?;
    Ok(PrivateKey::from_random(random))
}

/// Appends a packet: the peer's key, the monotonic time in milliseconds, and the bytes.
fn encode(PendingGossip { peer, age, packet }: &PendingGossip, now: Duration, out: &mut Vec<u8>) {
    out.extend(peer.as_bytes());
    out.extend((now.saturating_sub(*age).as_millis() as u64).to_be_bytes());
    put_field(packet, out);
}

/// Decodes the first packet, and advances `bytes` past it.
fn decode(bytes: &mut &[u8], now: Duration) -> Option<PendingGossip> {
    let (peer, rest) = bytes.split_first_chunk()?;
    let (time, rest) = rest.split_first_chunk()?;
    *bytes = rest;
    let packet = take_field(bytes)?;
    let age = now.saturating_sub(Duration::from_millis(u64::from_be_bytes(*time)));
    Some(PendingGossip { peer: PublicKey::from_bytes(*peer), age, packet: packet.to_vec() })
}

/// Appends a field with a 32-bit length prefix.
fn put_field(field: &[u8], out: &mut Vec<u8>) {
    out.extend((field.len() as u32).to_be_bytes());
    out.extend(field);
}

/// Removes and returns the first length-prefixed field, as written by [`put_field`].
fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
    *bytes = rest;
    Some(field)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::fs::{MemfdFlags, memfd_create};

    use super::super::underlay::EndpointCache;
    use super::*;
    use crate::randomness::random_bits;

    #[test]
    fn gossip_is_for_the_next_worker_alone_and_leaves_the_endpoints_alone() {
        let mut file = File::from(memfd_create("endpoints", MemfdFlags::CLOEXEC).unwrap());
        let (peer, at) = (PublicKey::from_bytes([1; KEY_LEN]), "192.0.2.1:51820".parse().unwrap());
        writeln!(file, "{peer} {at}").unwrap();
        let keys = [2, 3, 4].map(|byte| PrivateKey::from_random([byte; KEY_LEN]));
        let worker = || Handover::new(file.try_clone().unwrap(), keys[0].public_key());
        let age = Duration::from_secs(2);
        let saved = [vec![b'\n'; 1400], vec![7]].map(|packet| PendingGossip { peer, age, packet });
        // Returns for each key whether a worker with it gets the gossip.
        let readers = || {
            assert_eq!(EndpointCache::new(file.try_clone().unwrap()).read(), [(peer, at)]);
            keys.each_ref().map(|key| {
                let loaded = worker().load(key);
                assert!(loaded.iter().all(|it| it.age >= age), "{loaded:?}");
                loaded.into_iter().map(|it| PendingGossip { age, ..it }).eq(saved.clone())
            })
        };
        let mut first = worker();
        first.set_successors(vec![keys[1].public_key()]);
        first.checkpoint(&saved);
        assert_eq!(readers(), [true, false, false]);
        first.save(&saved);
        assert_eq!(readers(), [true, true, false]);
        worker().checkpoint(&[]);
        assert_eq!(readers(), [false; 3]);
    }

    /// The nonce is constant, so two boxes with one key would reveal their gossip.
    #[test]
    fn each_box_has_a_random_key_of_its_own() {
        // X25519 fixes five bits of a private key, and one of a public key.
        assert_eq!(random_bits(|| *ephemeral_key().unwrap().as_bytes()), 256 - 5);

        let file = File::from(memfd_create("endpoints", MemfdFlags::CLOEXEC).unwrap());
        let peer = PrivateKey::from_random([1; KEY_LEN]).public_key();
        let mut handover = Handover::new(file.try_clone().unwrap(), peer);
        let sender = || {
            handover.checkpoint(&[PendingGossip { peer, age: Duration::ZERO, packet: vec![7] }]);
            let mut key = [0; KEY_LEN];
            file.read_exact_at(&mut key, (ENDPOINTS_LEN + MARKER.len() + 4) as u64).unwrap();
            key
        };
        assert_eq!(random_bits(sender), 256 - 1);
    }
}
