//! Watches whether the local member gossips with every other member through the tunnel. The parent
//! needs that evidence to turn `strict` on.

use std::time::Instant;

use crate::config::model::Config;
use crate::config::strict::Latch;
use crate::daemon::packets::{Ended, Handle};

#[derive(Default)]
pub(super) struct Rounds {
    /// When the current round began; `None` before the first poll.
    start: Option<Instant>,
    /// The names of the members that have lately been sent no datagram.
    awaited: Vec<String>,
}

impl Rounds {
    /// Returns true, and begins the next round, if every member has been sent a datagram.
    pub(super) async fn poll(&mut self, packets: &Handle, config: &Config) -> Result<bool, Ended> {
        let members: Vec<_> =
            config.peers.iter().filter(|peer| config.gossips_with(peer)).collect();
        let keys: Vec<_> = members.iter().map(|peer| (peer.public_key, peer.other_key)).collect();
        let read = packets.with(move |device, now| {
            let last = |(key, other): &(_, Option<_>)| {
                device.last_gossip(key).max(other.and_then(|other| device.last_gossip(&other)))
            };
            (now, keys.iter().map(last).collect::<Vec<_>>())
        });
        let (now, last_gossip) = read.await?;

        let is_recent = |last: Instant| now < last + Latch::QUIET_TIME;
        let awaited =
            members.iter().zip(&last_gossip).filter(|(_, last)| !last.is_some_and(is_recent));
        self.awaited = awaited.map(|(peer, _)| peer.label()).collect();

        let start = *self.start.get_or_insert(now);
        let is_complete = last_gossip.iter().all(|last| *last > Some(start));
        if is_complete {
            self.start = Some(now);
        }
        Ok(is_complete)
    }

    pub(super) fn awaited(&self) -> &[String] {
        &self.awaited
    }
}
