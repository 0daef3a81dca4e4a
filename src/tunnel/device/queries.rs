//! Questions between this machine and its peers: which of them are answered, passed on or ignored.
//!
//! A question gets one answer at most, which is no longer than the question. A passed on question is no longer than the one
//! that asks for it. So nobody can make this machine send more than it receives. `question.rs` has the form.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::{Device, PADDING};
use crate::net::ip::Headers;
use crate::tunnel::drops::DropReason;
use crate::tunnel::keys::PublicKey;
use crate::tunnel::query::{self, Echo};
use crate::tunnel::{Event, PeerId};

/// The time for which a question is kept. Until then, a peer cannot have another one passed on to the same machine.
const MEMORY: Duration = Duration::from_secs(1);
/// The most questions of a peer in that time.
const MOST: usize = 16;

/// The questions of the last second.
#[derive(Debug, Default)]
pub(super) struct Questions {
    asked: Vec<Asked>,
    received: Vec<Received>,
}

/// A question to a peer.
#[derive(Debug)]
struct Asked {
    at: Instant,
    to: PeerId,
    number: u64,
    length: usize,
    /// The machine to which the peer passes it on.
    about: Option<PublicKey>,
    /// The question that was passed on with this one. None if it is our own.
    passed_on: Option<Received>,
    is_answered: bool,
}

/// A question of a peer.
#[derive(Clone, Copy, Debug)]
struct Received {
    at: Instant,
    from: PeerId,
    number: u64,
    source: IpAddr,
    destination: IpAddr,
    length: usize,
    is_answered: bool,
}

impl Device {
    /// Asks a peer, or through it another machine. Nothing is sent without a session.
    ///
    /// The answer can have `room` bytes, or fewer if the MTU is too small. It comes as [`Event::Answer`], if the peer
    /// answers within a second.
    pub fn ask(
        &mut self,
        now: Instant,
        to: &PublicKey,
        about: Option<&PublicKey>,
        text: &[u8],
        room: usize,
    ) {
        let Some(id) = self.by_key.get(to).copied() else { return };
        let room = room.max(text.len());
        self.send_question(now, id, about.copied(), text, room, None);
    }

    /// Answers the question of [`Event::Question`] that has this number.
    pub fn answer(&mut self, now: Instant, from: &PublicKey, number: u64, text: &[u8]) {
        let Some(id) = self.by_key.get(from).copied() else { return };
        let is_open = |it: &&mut Received| it.from == id && it.number == number && !it.is_answered;
        if let Some(question) = self.questions.received.iter_mut().find(is_open) {
            question.is_answered = true;
            let question = *question;
            self.send_answer(now, &question, text);
        }
    }

    /// Handles a question or an answer of a peer.
    pub(super) fn receive_echo(
        &mut self,
        now: Instant,
        id: PeerId,
        headers: &Headers,
        packet: &[u8],
    ) {
        let Some(peer) = self.peers.get_mut(&id) else { return };
        let Some(echo) = Echo::read(headers, packet) else {
            return peer.drops.count(DropReason::MalformedInner);
        };
        let from = peer.public_key;
        if echo.is_answer {
            return self.receive_answer(now, id, from, &echo, headers.length);
        }
        let received = &mut self.questions.received;
        received.retain(|it| now < it.at + MEMORY);
        if received.iter().filter(|it| it.from == id).count() >= MOST {
            return;
        }
        let question = Received {
            at: now,
            from: id,
            number: echo.number,
            source: headers.source,
            destination: headers.destination,
            length: headers.length,
            is_answered: false,
        };
        // The answer to a question that is passed on comes from the other machine alone.
        received.push(Received { is_answered: echo.about != 0, ..question });
        let room = query::room(headers.source, headers.length);
        if echo.about == 0 {
            let (number, text) = (echo.number, echo.text.to_vec());
            return self.events.push_back(Event::Question { from, number, room, text });
        }
        let is_asked =
            |(key, other): &(&PublicKey, &PeerId)| query::short(key) == echo.about && **other != id;
        if let Some((_, other)) = self.by_key.iter().find(is_asked) {
            self.send_question(now, *other, None, echo.text, room, Some(question));
        }
    }

    fn receive_answer(
        &mut self,
        now: Instant,
        id: PeerId,
        from: PublicKey,
        echo: &Echo<'_>,
        length: usize,
    ) {
        let is_answer = |it: &&mut Asked| {
            it.to == id
                && it.number == echo.number
                && !it.is_answered
                && now < it.at + MEMORY
                && length <= it.length
        };
        let Some(question) = self.questions.asked.iter_mut().find(is_answer) else { return };
        question.is_answered = true;
        match question.passed_on {
            Some(first) => self.send_answer(now, &first, echo.text),
            None => {
                let (about, text) = (question.about, echo.text.to_vec());
                self.events.push_back(Event::Answer { from, about, text });
            }
        }
    }

    fn send_question(
        &mut self,
        now: Instant,
        to: PeerId,
        about: Option<PublicKey>,
        text: &[u8],
        room: usize,
        passed_on: Option<Received>,
    ) {
        self.questions.asked.retain(|it| now < it.at + MEMORY);
        let asks_again = |it: &Asked| {
            let askers = (it.passed_on.map(|it| it.from), passed_on.map(|it| it.from));
            it.to == to && askers.0.is_some() && askers.0 == askers.1
        };
        let Some((source, destination)) = self.overlay_way(to) else { return };
        if self.questions.asked.iter().any(asks_again) {
            return;
        }
        let most = passed_on.map_or(self.mtu, |it| it.length);
        let length = query::length(destination, room).min(most);
        let number = self.rng.u64(..);
        let short = about.as_ref().map_or(0, query::short);
        let echo = Echo { is_answer: false, number, about: short, text };
        if let Some(packet) = echo.write(source, destination, length) {
            let is_answered = false;
            let asked = Asked { at: now, to, number, length, about, passed_on, is_answered };
            self.questions.asked.push(asked);
            self.send_echo(now, to, packet);
        }
    }

    fn send_answer(&mut self, now: Instant, question: &Received, text: &[u8]) {
        let length = query::length(question.source, text.len());
        let echo = Echo { is_answer: true, number: question.number, about: 0, text };
        let packet = echo.write(question.destination, question.source, length);
        if let Some(packet) = packet.filter(|_| length <= question.length) {
            self.send_echo(now, question.from, packet);
        }
    }

    fn send_echo(&mut self, now: Instant, to: PeerId, mut packet: Vec<u8>) {
        let padded = packet.len().next_multiple_of(PADDING).min(self.mtu.max(packet.len()));
        packet.resize(padded, 0);
        self.with_peer(now, to, |peer, cx| {
            peer.seal_data(cx, &packet);
        });
    }

    /// Returns overlay addresses of this machine and of a peer in the same family.
    fn overlay_way(&self, to: PeerId) -> Option<(IpAddr, IpAddr)> {
        let theirs = self.peers.get(&to)?.allowed_ips.iter().map(|prefix| prefix.addr());
        theirs.into_iter().find_map(|theirs| {
            let is_same = |own: &&IpAddr| own.is_ipv4() == theirs.is_ipv4();
            self.own_addresses.iter().find(is_same).map(|own| (*own, theirs))
        })
    }
}
