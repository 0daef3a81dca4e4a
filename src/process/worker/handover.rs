//! Hands unacknowledged gossip from a worker to its successor, so that a reload during an outage loses none.
//!
//! The gossip is appended to the memory file of the endpoint cache, in lines that no reader of endpoints accepts. The
//! successor removes them again. A worker that is killed hands over nothing.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use base64ct::{Base64, Encoding};

use super::underlay::read_memfd;
use crate::process::clock::monotonic;
use crate::tunnel::PendingGossip;

/// The prefix of a packet's line, which has the peer's key, the monotonic time in milliseconds, and the packet.
const PREFIX: &str = "\ngossip ";

/// The file that outlives the worker.
pub(super) struct Handover(File);

impl Handover {
    pub(super) fn new(file: File) -> Self {
        Self(file)
    }

    /// Stores gossip for the next worker.
    pub(super) fn save(&self, pending: &[PendingGossip]) -> io::Result<()> {
        let (now, mut end) = (monotonic(), self.0.metadata()?.len());
        for PendingGossip { peer, age, packet } in pending {
            let time = now.saturating_sub(*age).as_millis();
            let line = format!("{PREFIX}{peer} {time} {}", Base64::encode_string(packet));
            self.0.write_all_at(line.as_bytes(), end)?;
            end += line.len() as u64;
        }
        Ok(())
    }

    /// Removes and returns the gossip of the previous worker.
    pub(super) fn take(&self) -> io::Result<Vec<PendingGossip>> {
        let (now, text) = (monotonic(), read_memfd(&self.0)?);
        let Some((endpoints, lines)) = text.split_once(PREFIX) else { return Ok(Vec::new()) };
        self.0.set_len(endpoints.len() as u64)?;
        let parse = |line: &str| {
            let mut fields = line.split(' ');
            Some(PendingGossip {
                peer: fields.next()?.parse().ok()?,
                age: now.checked_sub(Duration::from_millis(fields.next()?.parse().ok()?))?,
                packet: Base64::decode_vec(fields.next()?).ok()?,
            })
        };
        Ok(lines.split(PREFIX).filter_map(parse).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::fs::{MemfdFlags, memfd_create};

    use super::super::underlay::EndpointCache;
    use super::*;
    use crate::tunnel::{KEY_LEN, PublicKey};

    #[test]
    fn gossip_is_taken_once_and_leaves_the_endpoints_alone() {
        let mut file = File::from(memfd_create("endpoints", MemfdFlags::CLOEXEC).unwrap());
        let (peer, at) = (PublicKey::from_bytes([1; KEY_LEN]), "192.0.2.1:51820".parse().unwrap());
        writeln!(file, "{peer} {at}").unwrap();
        let endpoints = EndpointCache::new(file.try_clone().unwrap());
        let (handover, age) = (Handover::new(file), Duration::from_secs(2));
        let saved = [vec![b'\n'; 1400], vec![7]].map(|packet| PendingGossip { peer, age, packet });
        handover.save(&saved).unwrap();
        assert_eq!(endpoints.read(), [(peer, at)]);
        let taken = handover.take().unwrap();
        assert!(taken.iter().all(|it| it.age >= age), "{taken:?}");
        let taken: Vec<_> = taken.into_iter().map(|it| PendingGossip { age, ..it }).collect();
        assert_eq!(taken, saved);
        assert_eq!((handover.take().unwrap(), endpoints.read()), (Vec::new(), vec![(peer, at)]));
    }
}
