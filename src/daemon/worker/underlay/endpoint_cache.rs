//! The last endpoint of each peer, in a memory file that outlives the worker.
//!
//! Without this cache, a new worker could not reach a peer behind NAT until the peer sends a
//! packet. Two workers can use the file at the same time, and either can be killed at any moment.
//! So each peer has its own slot in the file, which never moves.

use std::fs::File;
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;

use tracing::debug;

use crate::tunnel::PublicKey;

/// Size of a peer's slot: its key and its endpoint, padded with newlines. It fits the longest
/// endpoint, an IPv6 address with a zone.
const SLOT_LEN: usize = 128;
/// Size of the region for all slots. handover.rs stores gossip after it. Unused slots take no
/// memory, because the file is sparse.
pub(crate) const ENDPOINTS_LEN: usize = 4096 * SLOT_LEN;

/// The file with the last endpoints.
pub(crate) struct EndpointCache(File);

impl EndpointCache {
    pub(crate) fn new(file: File) -> Self {
        Self(file)
    }

    /// Returns the last endpoint of each peer that has one.
    pub(crate) fn read(&self) -> Vec<(PublicKey, SocketAddr)> {
        // Without the cache, a peer's endpoint is learned from its next packet.
        let text = read_memfd(&self.0).unwrap_or_default();
        let line = |line: &str| {
            let (key, endpoint) = line.split_once(' ')?;
            Some((key.parse().ok()?, endpoint.parse().ok()?))
        };
        text.split('\0').next().unwrap_or_default().lines().filter_map(line).collect()
    }

    /// Stores the endpoint of a peer.
    pub(super) fn write(&self, peer: PublicKey, endpoint: SocketAddr) {
        let mut all = self.read();
        match all.iter_mut().find(|(key, _)| *key == peer) {
            Some((_, present)) => *present = endpoint,
            None => all.push((peer, endpoint)),
        }

        let slot = |(key, at): &(PublicKey, SocketAddr)| {
            let line = format!("{key} {at}");
            format!("{line:\n<SLOT_LEN$}")
        };
        let text: String = all.iter().take(ENDPOINTS_LEN / SLOT_LEN).map(slot).collect();
        if let Err(error) = self.0.write_all_at(text.as_bytes(), 0) {
            debug!(%error, "cannot store the endpoint of a peer");
        }
    }
}

/// Returns the text of a memory file, without moving the offset that other processes share.
pub(crate) fn read_memfd(file: &File) -> io::Result<String> {
    let length = file.metadata()?.len().try_into().map_err(io::Error::other)?;
    let mut bytes = vec![0; length];
    file.read_exact_at(&mut bytes, 0)?;
    Ok(String::from_utf8_lossy_owned(bytes))
}

#[cfg(test)]
mod tests {
    use std::io::{Seek, SeekFrom, Write};

    use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};

    use super::*;
    use crate::tunnel::KEY_LEN;

    fn peer(number: u8) -> PublicKey {
        PublicKey::from_bytes([number; KEY_LEN])
    }

    fn file() -> File {
        memfd_create("endpoints", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING).unwrap().into()
    }

    /// A worker can be killed between two writes, and while another one reads.
    #[test]
    fn write_neither_empties_the_file_nor_moves_its_position() {
        let mut file = file();
        fcntl_add_seals(&file, SealFlags::SHRINK).unwrap();
        let endpoints = EndpointCache::new(file.try_clone().unwrap());
        let at = |port| SocketAddr::from(([192, 0, 2, 1], port));
        for (number, port) in [(1, 51820), (2, 51820), (1, 7), (2, 51820)] {
            file.seek(SeekFrom::Start(3)).unwrap();
            endpoints.write(peer(number), at(port));
            assert!(endpoints.read().contains(&(peer(number), at(port))));
            assert_eq!(file.stream_position().unwrap(), 3);
        }
        assert_eq!(endpoints.read(), [(peer(1), at(7)), (peer(2), at(51820))]);
    }

    /// systemd keeps the file across an upgrade.
    #[test]
    fn file_of_version_0_2_is_read_and_written() {
        let (mut file, at) = (file(), "[fe80::1%2]:51820".parse().unwrap());
        write!(file, "{} 192.0.2.1:51820\n{} {at}\n", peer(1), peer(2)).unwrap();
        let endpoints = EndpointCache::new(file);
        endpoints.write(peer(1), at);
        assert_eq!(endpoints.read(), [(peer(1), at), (peer(2), at)]);
    }
}
