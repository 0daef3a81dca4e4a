//! Earlier outages for clients of the control socket: from the record here, and from those of the peers.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::control::uapi::{Errno, Reply};
use crate::health::history::outages::{MachineRecord, Record, read_record, write_record};
use crate::health::wire::Question;
use crate::packets::Ended;
use crate::process::clock::unix_time;
use crate::process::worker::Worker;
use crate::tunnel::{Device, PublicKey};

/// Time for all answers.
const PATIENCE: Duration = Duration::from_millis(500);
/// The most bytes of an answer, which fits into one packet with every MTU.
const ROOM: usize = 1000;

/// A client that waits for the answers of the peers.
pub(crate) struct Waiting {
    /// The times of its question, in seconds before the present.
    asked: (u64, u64),
    answers: mpsc::UnboundedSender<(PublicKey, Record)>,
}

impl Worker {
    /// Answers a client with the outages between two times, as this machine and its peers have recorded them.
    pub(crate) async fn answer_outages(
        &mut self,
        from: u64,
        to: u64,
        reply: oneshot::Sender<Reply>,
    ) {
        let answer = match self.ask_for_outages(from, to).await {
            Ok(answer) => answer,
            Err(Ended) => return drop(reply.send(Reply::Refused(Errno::Io))),
        };
        let (mut machines, mut missing, mut answers) = answer;
        tokio::spawn(async move {
            let all = async {
                while missing > 0
                    && let Some((key, record)) = answers.recv().await
                {
                    let is_it =
                        |it: &&mut MachineRecord| it.public_key == key && it.record.is_none();
                    if let Some(machine) = machines.iter_mut().find(is_it) {
                        machine.record = Some(record);
                        missing -= 1;
                    }
                }
            };
            let _ = timeout(PATIENCE, all).await;
            reply.send(Reply::Outages(machines))
        });
    }

    /// Asks the peers that are up. Returns all machines, and the number of answers to wait for.
    async fn ask_for_outages(
        &mut self,
        from: u64,
        to: u64,
    ) -> Result<(Vec<MachineRecord>, usize, mpsc::UnboundedReceiver<(PublicKey, Record)>), Ended>
    {
        let own = self.own_key().await?.map(|public_key| MachineRecord {
            name: self.config.interface.machine.clone(),
            public_key,
            record: self.recorder.as_ref().and_then(|it| it.between(from, to)),
        });
        let peers = self.config.peers.iter().map(|peer| MachineRecord {
            name: peer.name.clone(),
            public_key: peer.public_key,
            record: None,
        });
        let machines = own.into_iter().chain(peers).collect();
        let now = unix_time() as u64;
        let asked = (now.saturating_sub(from), now.saturating_sub(to));
        let device = self.packets.snapshot().await?;
        let up = device.peers.iter().filter(|peer| peer.health.down_since.is_none());
        let up: Vec<_> = up.map(|peer| peer.public_key).collect();
        let (count, question) = (up.len(), Question::Outages(asked.0, asked.1).write());
        let (send, answers) = mpsc::unbounded_channel();
        self.waiting.retain(|it| !it.answers.is_closed());
        self.waiting.push(Waiting { asked, answers: send });
        let ask = move |device: &mut Device, now| {
            up.iter().for_each(|peer| device.ask(now, peer, None, &question, ROOM));
        };
        self.packets.with(ask).await?;
        Ok((machines, count, answers))
    }

    /// Passes the record of a peer on to the clients that wait for it. Returns false for another answer.
    pub(crate) fn take_record(&self, from: PublicKey, text: &[u8]) -> bool {
        let interface = self.config.interface.public_key;
        let machines = self.config.peers.iter().map(|peer| peer.public_key).chain(interface);
        let machines: Vec<_> = machines.collect();
        let Some((asked, record)) = read_record(text, &machines, unix_time() as u64) else {
            return false;
        };
        for waiting in self.waiting.iter().filter(|it| it.asked == asked) {
            let _ = waiting.answers.send((from, record.clone()));
        }
        true
    }

    /// Returns the answer to a peer that asks for outages between two times, in seconds before the present.
    pub(crate) fn outages_for_peer(&self, from: u64, to: u64, room: usize) -> Option<Vec<u8>> {
        let now = unix_time() as u64;
        let (since, until) = (now.saturating_sub(from), now.saturating_sub(to));
        let record = self.recorder.as_ref()?.between(since, until)?;
        write_record(&record, (from, to), now, room)
    }
}
