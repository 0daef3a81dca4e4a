//! What the machines see of each other, for clients of the control socket: asks the peers, and answers theirs.
//!
//! About a silent machine, the first peer that hears it is asked, and after a while also about one that does not answer: with
//! another file, it drops our questions. An answer changes what clients see, and nothing else.

use std::collections::BTreeSet;
use std::future::pending;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;
use tokio::time::sleep_until;

use crate::control::uapi::{Errno, Reply};
use crate::health::cluster::{Cluster, Machine, PeerReport, Report};
use crate::health::wire::{self, Question};
use crate::packets::Ended;
use crate::process::clock::Clock;
use crate::process::worker::Worker;
use crate::tunnel::{Device, PublicKey};

/// Time for the answers of peers, and then for those that others pass on.
const PATIENCE: Duration = Duration::from_millis(250);
/// The time for which clients get the last answer again. `status` and `doctor` are often run one after the other, and a peer
/// passes on only one question a second.
const FRESH: Duration = Duration::from_secs(1);

/// The present look at all machines, or the last one.
#[derive(Default)]
pub(crate) struct Look {
    cluster: Cluster,
    /// Clients that wait for the end of the present look.
    clients: Vec<oneshot::Sender<Reply>>,
    /// The places of machines that were asked and have not answered.
    asked: BTreeSet<usize>,
    /// Those of machines that are silent here, and about which nobody was asked.
    silent: BTreeSet<usize>,
    /// The time at which the present look ends, or asks others about those that have not answered.
    until: Option<Instant>,
    /// True if it has asked them.
    is_late: bool,
    /// The end of the last look.
    ended: Option<Instant>,
}

impl Look {
    /// Waits for the end of the present patience.
    pub(crate) async fn timeout(&self) {
        match self.until {
            Some(until) => sleep_until(until.into()).await,
            None => pending().await,
        }
    }

    /// Sends what is known to the clients.
    fn end(&mut self) {
        (self.until, self.ended) = (None, Some(Clock::now()));
        for client in self.clients.drain(..) {
            let _ = client.send(Reply::Cluster(self.cluster.clone()));
        }
    }

    fn place(&self, key: &PublicKey) -> Option<usize> {
        let key = key.to_string();
        self.cluster.machines.iter().position(|machine| machine.public_key == key)
    }

    fn keys(&self) -> Vec<String> {
        self.cluster.machines.iter().map(|machine| machine.public_key.clone()).collect()
    }
}

impl Worker {
    /// Looks at all machines for a client, or lets it wait for the present look.
    pub(crate) async fn look(&mut self, client: oneshot::Sender<Reply>) {
        let is_first = self.look.clients.is_empty();
        self.look.clients.push(client);
        let now = Clock::now();
        if self.look.ended.is_some_and(|ended| now < ended + FRESH) {
            let ended = self.look.ended;
            self.look.end();
            self.look.ended = ended;
        } else if is_first && self.ask_peers(now).await.is_err() {
            for client in self.look.clients.drain(..) {
                let _ = client.send(Reply::Refused(Errno::Io));
            }
        }
    }

    /// Begins a look with the report of this machine, and asks the peers that are up.
    async fn ask_peers(&mut self, now: Instant) -> Result<(), Ended> {
        self.look.cluster = self.cluster().await?;
        let machines = &self.look.cluster.machines;
        let own = machines.iter().find_map(|machine| machine.report.as_ref());
        let is_up = |key: &PublicKey| {
            let key = key.to_string();
            let mut peers = own.into_iter().flat_map(|report| &report.peers);
            peers.any(|peer| peer.public_key == key && peer.down_for.is_none())
        };
        let peers = self.config.peers.iter().map(|peer| peer.public_key);
        let (up, down): (Vec<_>, Vec<_>) = peers.partition(is_up);
        let places =
            |keys: &[PublicKey]| keys.iter().filter_map(|it| self.look.place(it)).collect();
        (self.look.asked, self.look.silent) = (places(&up), places(&down));
        (self.look.until, self.look.is_late) = (Some(now + PATIENCE), false);
        for peer in up {
            self.ask_about(peer, None).await?;
        }
        self.end_complete_look();
        Ok(())
    }

    /// Asks others about the peers that have not answered. The second time, ends the look.
    pub(crate) async fn lose_patience(&mut self) -> Result<(), Ended> {
        if self.look.is_late {
            self.look.end();
            return Ok(());
        }
        (self.look.until, self.look.is_late) = (Some(Clock::now() + PATIENCE), true);
        let machines = &self.look.cluster.machines;
        let silent = self.look.asked.iter().filter_map(|place| machines.get(*place));
        let questions = silent.filter_map(|silent| {
            let mut peers = self.config.peers.iter().map(|peer| peer.public_key);
            let other = peers.find(|key| {
                let machine = self.look.place(key).and_then(|place| machines.get(place));
                let machine = machine.filter(|machine| machine.through.is_none());
                let view = machine.and_then(|machine| machine.view_of(silent));
                view.is_some_and(|view| view.down_for.is_none())
            });
            Some((other?, silent.public_key.parse().ok()?))
        });
        for (other, silent) in questions.collect::<Vec<_>>() {
            self.ask_about(other, Some(silent)).await?;
        }
        Ok(())
    }

    async fn ask_about(&self, to: PublicKey, about: Option<PublicKey>) -> Result<(), Ended> {
        let (text, room) = (Question::Report.write(), wire::room(self.look.cluster.machines.len()));
        let ask = move |device: &mut Device, now| {
            device.ask(now, &to, about.as_ref(), &text, room);
        };
        self.packets.with(ask).await
    }

    /// Handles the answer of a peer, which is its own or that of another machine.
    pub(crate) async fn handle_answer(
        &mut self,
        from: PublicKey,
        about: Option<PublicKey>,
        text: &[u8],
    ) -> Result<(), Ended> {
        let look = &mut self.look;
        let place = look.place(&about.unwrap_or(from));
        let Some(place) = place.filter(|place| look.asked.remove(place)) else { return Ok(()) };
        let report = wire::read_report(text, &look.keys());
        let is_up = |place: &usize| {
            let key = look.cluster.machines.get(*place).map(|machine| &machine.public_key);
            let mut peers = report.iter().flat_map(|report| &report.peers);
            peers.any(|peer| Some(&peer.public_key) == key && peer.down_for.is_none())
        };
        // A question is passed on once.
        let heard: BTreeSet<_> = match about {
            None => look.silent.iter().copied().filter(is_up).collect(),
            Some(_) => BTreeSet::new(),
        };
        look.silent.retain(|place| !heard.contains(place));
        look.asked.extend(&heard);
        let key = |place: usize| look.cluster.machines.get(place)?.public_key.parse().ok();
        let heard: Vec<PublicKey> = heard.into_iter().filter_map(key).collect();
        if let Some(machine) = look.cluster.machines.get_mut(place) {
            machine.through = about.and(report.as_ref()).map(|_| from.to_string());
            machine.report = report;
        }
        for machine in heard {
            self.ask_about(from, Some(machine)).await?;
        }
        self.end_complete_look();
        Ok(())
    }

    fn end_complete_look(&mut self) {
        if self.look.asked.is_empty() {
            self.look.end();
        }
    }

    /// Answers a peer. Without an answer, it shows this machine as unknown.
    pub(crate) async fn answer_peer(
        &self,
        from: PublicKey,
        number: u64,
        room: usize,
        question: &[u8],
    ) -> Result<(), Ended> {
        let answer = match Question::read(question) {
            Some(Question::Report) => wire::write_report(&self.report().await?, room),
            Some(Question::Outages(from, to)) => self.outages_for_peer(from, to, room),
            None => None,
        };
        let Some(answer) = answer else { return Ok(()) };
        self.packets.with(move |device, now| device.answer(now, &from, number, &answer)).await
    }

    /// Returns all machines of the configuration, with the report of this one.
    async fn cluster(&self) -> Result<Cluster, Ended> {
        let interface = &self.config.interface;
        let machine = |name: &Option<String>, key: PublicKey, report| Machine {
            name: name.clone(),
            public_key: key.to_string(),
            through: None,
            report,
        };
        let peers = self.config.peers.iter();
        let mut machines: Vec<_> =
            peers.map(|peer| machine(&peer.name, peer.public_key, None)).collect();
        if let Some(key) = self.own_key().await? {
            let own = machine(&interface.machine, key, Some(self.report().await?));
            machines.insert(interface.block.unwrap_or_default().min(machines.len()), own);
        }
        Ok(Cluster { machines })
    }

    /// Returns the key by which other machines know this one. While it changes, that is the first of two.
    pub(crate) async fn own_key(&self) -> Result<Option<PublicKey>, Ended> {
        match self.config.interface.public_key {
            Some(key) => Ok(Some(key)),
            None => Ok(self.packets.snapshot().await?.private_key.map(|key| key.public_key())),
        }
    }

    /// Returns the view of this machine.
    async fn report(&self) -> Result<Report, Ended> {
        let look = |device: &mut Device, now| (now, device.health(now), device.gossip_port_state());
        let (now, health, gossip_port) = self.packets.with(look).await?;
        let peers = health.into_iter().map(|(key, health)| PeerReport {
            public_key: key.to_string(),
            down_for: health.down_since.map(|since| (now - since).as_secs_f64()),
            trouble: health.trouble,
        });
        Ok(Report {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            configuration: self.state.configuration.hash,
            attached: self.state.attached,
            gossip_port,
            peers: peers.collect(),
        })
    }
}
