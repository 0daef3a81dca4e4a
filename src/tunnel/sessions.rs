//! Handshakes and sessions of one peer. `Tunn` of boringtun does the cryptography, and no other
//! file uses it. peer.rs decides when a handshake starts.
//!
//! `Tunn` reads the clock itself and has its own timers. This file keeps both under our control:
//!
//! - `Tunn` reads the clock only in `update_timers`, and uses that time until the next call.
//!   [`Sessions`] calls it just before a handshake message and when sessions expire, never
//!   periodically.
//! - `update_timers` gets a buffer that is too small for an initiation, so `Tunn` cannot start a
//!   handshake by itself.
//! - [`Sessions`] measures the ages of sessions itself, and neither uses nor accepts one that is
//!   older than 180 s.
//!
//! `Tunn` does not wipe its keys. Its memory is wiped completely when it is dropped; until then,
//! the keys of an expired session stay there until new ones overwrite them.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use boringtun::noise::errors::WireGuardError;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Packet, Tunn, TunnResult};
use x25519_dalek::StaticSecret;

use super::drops::DropReason;
use super::keys::{PresharedKey, PrivateKey, PublicKey};
use super::message::{self, COOKIE_REPLY_LEN, DATA_OVERHEAD, INITIATION_LEN, Message};
use super::session_info::{Opened, Received, RejectedRun, RoundTrip, Session};
use super::timers::REKEY_TIMEOUT;
use super::timestamp;
use crate::sys::locked::{Locked, wipe_stack};

/// Sessions that `Tunn` keeps (`N_SESSIONS` there). A session is stored at its index modulo this
/// number.
const SESSIONS: usize = 8;

/// Our own key pair, which the sessions with all peers use.
pub(super) struct Identity {
    secret: StaticSecret,
    public: x25519_dalek::PublicKey,
    /// Checks mac1 and never asks for a cookie: handshake_limiter.rs decides when one is needed.
    mac1_checker: Arc<RateLimiter>,
    /// Checks mac1 and always asks for a cookie.
    cookie_checker: RateLimiter,
}

impl Identity {
    pub(super) fn new(private_key: &PrivateKey) -> Locked<Self> {
        let identity = Self::new_locked(private_key);
        wipe_stack();
        identity
    }

    #[inline(never)]
    fn new_locked(private_key: &PrivateKey) -> Locked<Self> {
        let secret = StaticSecret::from(*private_key.as_bytes());
        let public = x25519_dalek::PublicKey::from(&secret);
        Locked::new(Self {
            mac1_checker: Arc::new(RateLimiter::new(&public, u64::MAX)),
            cookie_checker: RateLimiter::new(&public, 0),
            secret,
            public,
        })
    }

    pub(super) fn public_key(&self) -> PublicKey {
        PublicKey::from_bytes(self.public.to_bytes())
    }

    /// Returns the timestamp in a peer's handshake initiation.
    pub(super) fn timestamp_of(&self, initiation: &[u8], peer: &PublicKey) -> Option<Duration> {
        let peer = x25519_dalek::PublicKey::from(*peer.as_bytes());
        let time = timestamp::read(&self.secret, &peer, initiation);
        wipe_stack();
        time
    }

    /// Checks that a handshake message is for our public key (mac1).
    pub(super) fn check_mac1(&self, message: &[u8]) -> Result<(), DropReason> {
        match self.mac1_checker.verify_packet(None, message, &mut []) {
            Ok(_) => Ok(()),
            Err(_) => Err(DropReason::InvalidMac),
        }
    }

    /// Checks the cookie of a handshake message (mac2). Without a valid one, writes a cookie reply.
    pub(super) fn check_mac2(
        &self,
        source: IpAddr,
        message: &[u8],
        reply: &mut [u8; COOKIE_REPLY_LEN],
    ) -> Result<(), CookieNeeded> {
        match self.cookie_checker.verify_packet(Some(source), message, reply) {
            Ok(_) => Ok(()),
            Err(_) => Err(CookieNeeded),
        }
    }

    /// Returns the sender of an initiation. Check mac1 first, because this function costs a
    /// Curve25519 multiplication.
    pub(super) fn initiator(&self, initiation: &[u8]) -> Result<PublicKey, DropReason> {
        let Ok(Packet::HandshakeInit(packet)) = Tunn::parse_incoming_packet(initiation) else {
            return Err(DropReason::MalformedMessage);
        };
        parse_handshake_anon(&self.secret, &self.public, &packet)
            .map(|half| PublicKey::from_bytes(half.peer_static_public))
            .map_err(|_| DropReason::InvalidHandshake)
    }
}

/// The sender needs a cookie first; a cookie reply was written.
pub(super) struct CookieNeeded;

/// Handshakes and sessions with one peer under one pair of keys.
pub(super) struct Sessions {
    /// The upper 24 bits of all local indices.
    index: u32,
    tunn: Locked<Tunn>,
    /// The time of the last `Tunn::update_timers`, which `Tunn` uses until the next call.
    tunn_time: Instant,
    /// The sessions in `Tunn`, each at its index modulo [`SESSIONS`].
    established: [Option<Session>; SESSIONS],
    /// The session that seals packets: the newest one that is known to work in both directions.
    current: Option<Session>,
    /// The sender index of our newest initiation while `Tunn` waits for its response. After 90 s of
    /// waiting, `Tunn` discards all its sessions.
    awaited_index: Option<u32>,
    /// Our initiations for which `Tunn` still accepts a response, the newest first.
    ///
    /// `Tunn` remembers only its last two handshakes, including those that the peer has initiated.
    initiations: [Option<Initiation>; 2],
    /// The last local index that `Tunn` has assigned. Each handshake takes the next one.
    last_index: u32,
    /// Datagrams that were rejected since the last valid one.
    rejected_run: RejectedRun,
}

struct Initiation {
    index: u32,
    at: Instant,
    bytes: [u8; INITIATION_LEN],
    /// True if the initiation was retransmitted.
    is_retransmitted: bool,
}

impl Sessions {
    /// Creates the state for one peer. `index` is the upper 24 bits of all local indices.
    pub(super) fn new(
        identity: &Identity,
        peer: &PublicKey,
        preshared_key: Option<&PresharedKey>,
        index: u32,
        now: Instant,
    ) -> Self {
        let tunn = new_tunn(identity, peer, preshared_key, index);
        wipe_stack();
        Self {
            index,
            tunn,
            tunn_time: now,
            established: [None; SESSIONS],
            current: None,
            awaited_index: None,
            initiations: [None, None],
            last_index: 0,
            rejected_run: RejectedRun::default(),
        }
    }

    /// Returns true if a message with this receiver index belongs to these sessions.
    pub(super) fn has_receiver(&self, index: u32) -> bool {
        index >> 8 == self.index
    }

    /// Carries the replay protection for initiations over from the sessions that these replace.
    ///
    /// `newest` is the last initiation that we accepted. That initiation and all older ones will be
    /// rejected.
    pub(super) fn restore_replay_protection(&mut self, newest: &[u8]) {
        // Pass the initiation to `Tunn` again, so that it stores the timestamp. We discard the
        // response, so the peer never uses the resulting session. If our private key has changed,
        // `Tunn` rejects the initiation, as it does all older ones.
        let mut response = [0; INITIATION_LEN];
        if let TunnResult::WriteToNetwork(response) =
            self.tunn.decapsulate(None, newest, &mut response)
        {
            self.last_index = message::sender_index(response).unwrap_or_default();
        }
        wipe_stack();
    }

    /// Returns the session that would seal a packet now.
    ///
    /// If both peers initiate at the same time, each may seal with the session that the other has
    /// initiated, and neither would rekey. So `initiator` is also true if we have initiated another
    /// session that is at least as new.
    pub(super) fn current(&self, now: Instant) -> Option<Session> {
        let mut current = self.usable_session(now)?;
        let is_ours = |session: &Session| session.initiator && session.at >= current.at;
        let initiator = self.established.iter().flatten().any(is_ours);
        current.initiator = initiator;
        Some(current)
    }

    /// Returns true if there is a session that would seal a packet now.
    pub(super) fn is_usable(&self, now: Instant) -> bool {
        self.usable_session(now).is_some()
    }

    /// Returns true if the session that would seal a packet now is younger than `REKEY_AFTER_TIME`.
    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        self.current.is_some_and(|session| now < session.fresh_until)
    }

    fn usable_session(&self, now: Instant) -> Option<Session> {
        self.current.filter(|session| now < session.usable_until)
    }

    /// Writes a handshake initiation to `out` (at least [`INITIATION_LEN`] bytes). A response to
    /// the previous initiation is still accepted.
    ///
    /// With `retransmit`, an unanswered initiation that is younger than [`REKEY_TIMEOUT`] is
    /// written again instead of a new one. That gives a slow peer more time to respond.
    pub(super) fn initiate(
        &mut self,
        now: Instant,
        out: &mut [u8],
        retransmit: bool,
    ) -> Option<usize> {
        let mut waiting = self.initiations.iter_mut().flatten();
        if let Some(sent) = waiting.find(|sent| retransmit && now < sent.at + REKEY_TIMEOUT) {
            sent.is_retransmitted = true;
            out.get_mut(..INITIATION_LEN)?.copy_from_slice(&sent.bytes);
            return Some(INITIATION_LEN);
        }

        self.update_time(now);
        self.skip_current_slot();
        let TunnResult::WriteToNetwork(initiation) =
            self.tunn.format_handshake_initiation(out, true)
        else {
            return None;
        };

        self.last_index = message::sender_index(initiation)?;
        self.awaited_index = Some(self.last_index);
        let bytes = initiation.first_chunk().copied()?;
        let newest = Initiation { index: self.last_index, at: now, bytes, is_retransmitted: false };
        self.shift_initiations(Some(newest));
        Some(INITIATION_LEN)
    }

    /// Writes the response to a handshake initiation to `out`. We send in the new session only
    /// after the initiator has used it.
    pub(super) fn respond(
        &mut self,
        now: Instant,
        initiation: &[u8],
        out: &mut [u8],
    ) -> Result<usize, DropReason> {
        self.update_time(now);
        self.skip_current_slot();
        let response = self.tunn.decapsulate(None, initiation, out);
        wipe_stack();
        let TunnResult::WriteToNetwork(response) = response else {
            return Err(drop_reason(response, DropReason::InvalidHandshake));
        };
        self.last_index = message::sender_index(response).unwrap_or_default();
        let len = response.len();
        self.shift_initiations(None);
        // `Tunn` still accepts a response to our own initiation, but it will no longer discard its
        // sessions if none arrives.
        self.awaited_index = None;
        self.add(Session::new(self.last_index, self.tunn_time, false));
        Ok(len)
    }

    /// Handles a handshake response, and makes the new session current. Writes the keepalive that
    /// confirms the session to `out`.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        response: &[u8],
        out: &mut [u8],
    ) -> Result<(usize, Option<RoundTrip>), DropReason> {
        let index = match Message::parse(response) {
            Some(Message::Response { receiver }) => receiver,
            _ => return Err(DropReason::MalformedMessage),
        };

        let confirmation = self.tunn.decapsulate(None, response, out);
        wipe_stack();
        let TunnResult::WriteToNetwork(confirmation) = confirmation else {
            return Err(drop_reason(confirmation, DropReason::InvalidHandshake));
        };
        let len = confirmation.len();

        let session = Session::new(index, self.tunn_time, true);
        self.awaited_index.take_if(|awaited_index| *awaited_index == index);
        let mut initiations = self.initiations.iter_mut();
        let answered = initiations.find_map(|slot| slot.take_if(|sent| sent.index == index));
        self.add(session);
        self.switch_to(session);

        let round_trip = answered.map(|sent| RoundTrip {
            time: now.saturating_duration_since(sent.at),
            is_exact: !sent.is_retransmitted,
        });
        Ok((len, round_trip))
    }

    /// Returns true if our newest initiation is unanswered. That initiation must be retried, or
    /// `Tunn` discards all sessions after 90 s.
    pub(super) fn awaits_response(&self) -> bool {
        self.awaited_index.is_some()
    }

    /// Stores the cookie of a reply, which proves our address in the next initiation.
    pub(super) fn store_cookie(&mut self, reply: &[u8]) -> Result<(), DropReason> {
        match self.tunn.decapsulate(None, reply, &mut []) {
            TunnResult::Done => {
                // Do not retransmit an earlier initiation, because it lacks the cookie.
                self.initiations = [None, None];
                Ok(())
            }
            other => Err(drop_reason(other, DropReason::InvalidHandshake)),
        }
    }

    /// Encrypts a padded packet, or a keepalive if it is empty, into `out`. Returns `None` without
    /// a usable session.
    ///
    /// `out` must be [`DATA_OVERHEAD`] bytes longer than `packet`, and at least [`INITIATION_LEN`]
    /// bytes long.
    pub(super) fn seal(&mut self, now: Instant, packet: &[u8], out: &mut [u8]) -> Option<usize> {
        self.usable_session(now)?;
        // `Tunn` panics if `out` is too short for the packet or for an initiation.
        if out.len() < (packet.len() + DATA_OVERHEAD).max(INITIATION_LEN) {
            return None;
        }
        match self.tunn.encapsulate(packet, out) {
            TunnResult::WriteToNetwork(data) => Some(data.len()),
            _ => None,
        }
    }

    /// Returns true if the peer sends with counters that it has used before, or in a session that
    /// has ended: it was probably resumed from a memory snapshot.
    pub(super) fn is_desynchronized(&self) -> bool {
        self.rejected_run.is_conclusive()
    }

    /// Decrypts transport data into `out`, which must be as long as `data`.
    pub(super) fn open(
        &mut self,
        now: Instant,
        data: &[u8],
        out: &mut [u8],
    ) -> Result<Received, DropReason> {
        let Some(Message::Data { receiver }) = Message::parse(data) else {
            return Err(DropReason::MalformedMessage);
        };
        let received = self.open_in_session(receiver, now, data, out);
        match (&received, message::counter(data)) {
            (Ok(_), _) => self.rejected_run = RejectedRun::default(),
            (
                Err(DropReason::Replayed | DropReason::UnknownIndex | DropReason::SessionExpired),
                Some(counter),
            ) => self.rejected_run.add(receiver, counter),
            _ => {}
        }
        received
    }

    fn open_in_session(
        &mut self,
        receiver: u32,
        now: Instant,
        data: &[u8],
        out: &mut [u8],
    ) -> Result<Received, DropReason> {
        let session = self
            .established
            .get_mut(receiver as usize % SESSIONS)
            .and_then(Option::as_mut)
            .filter(|session| session.index == receiver)
            .ok_or(DropReason::UnknownIndex)?;
        if now >= session.usable_until {
            return Err(DropReason::SessionExpired);
        }

        let counter = message::counter(data).ok_or(DropReason::SessionExpired)?;
        // `Tunn` panics if `out` is too short.
        if out.len() < data.len() {
            return Err(DropReason::MalformedMessage);
        }
        let opened = match self.tunn.decapsulate(None, data, out) {
            TunnResult::Done => Opened::Keepalive,
            TunnResult::WriteToTunnelV4(packet, _) | TunnResult::WriteToTunnelV6(packet, _) => {
                Opened::Packet(packet.len())
            }
            // The message itself was checked above, so the error is about the packet inside.
            TunnResult::Err(WireGuardError::InvalidPacket) => Opened::Malformed,
            other => return Err(drop_reason(other, DropReason::InvalidTag)),
        };

        let missing = session.count(counter);
        let session = *session;
        let is_older = self.current.is_some_and(|current| session.at < current.at);
        Ok(Received { opened, missing, is_older, is_newer: self.switch_to(session) })
    }

    /// Discards expired sessions, and gives up an initiation after 90 s without a response.
    ///
    /// Returns true if a session or an initiation is left.
    pub(super) fn expire(&mut self, now: Instant) -> bool {
        self.update_time(now);
        self.awaited_index.is_some() || self.established.iter().any(Option::is_some)
    }

    /// Makes `Tunn` read the clock, and forgets the sessions that have expired.
    ///
    /// `Tunn` also runs its own timers then. The buffer has room for a keepalive, because `Tunn`
    /// would panic otherwise; we discard that keepalive. The buffer has no room for an initiation,
    /// so none is created.
    fn update_time(&mut self, now: Instant) {
        let mut keepalive = [0; DATA_OVERHEAD];
        let result = self.tunn.update_timers(&mut keepalive);
        self.tunn_time = now;
        for session in &mut self.established {
            if session.is_some_and(|session| now >= session.usable_until) {
                *session = None;
            }
        }
        if let TunnResult::Err(WireGuardError::ConnectionExpired) = result {
            // `Tunn` has discarded all sessions, after 90 s without a response or 540 s without a
            // new session.
            self.established = [None; SESSIONS];
            self.current = None;
            self.awaited_index = None;
        } else if self.tunn.time_since_last_handshake().is_none() {
            // `Tunn` has expired the session before we did: its clock runs while the machine is
            // suspended, and `Instant` does not.
            self.current = None;
        }
    }

    fn add(&mut self, session: Session) {
        if let Some(slot) = self.established.get_mut(session.index as usize % SESSIONS) {
            *slot = Some(session);
        }
    }

    /// Keeps the next handshake from overwriting the current session in `Tunn`.
    ///
    /// Each retry during an outage takes the next of eight slots, but the peer may still use the
    /// current session after the outage. To skip that session's slot, we create an initiation and
    /// discard it.
    fn skip_current_slot(&mut self) {
        let next = self.last_index.wrapping_add(1);
        let next_slot = next as usize % SESSIONS;
        if self.current.is_some_and(|session| session.index as usize % SESSIONS == next_slot) {
            self.tunn.format_handshake_initiation(&mut [0; INITIATION_LEN], true);
            self.last_index = next;
            // If the caller creates no further message, `Tunn` waits for a response to this one.
            self.awaited_index = Some(next);
            self.shift_initiations(None);
        }
    }

    /// Updates `initiations` after `Tunn` has created a handshake message, and forgotten an old
    /// one.
    ///
    /// `newest` is `None` if that message was a response, or an initiation that we do not send.
    fn shift_initiations(&mut self, newest: Option<Initiation>) {
        let [last, _] = std::mem::take(&mut self.initiations);
        self.initiations = [newest, last];
    }

    /// Makes this session current, unless it is older than the current one (as
    /// `Tunn::set_current_session`).
    ///
    /// Returns true if it is newer. After simultaneous handshakes, two sessions of the same age are
    /// in use, one for each direction, and switching between those two returns false.
    fn switch_to(&mut self, session: Session) -> bool {
        let newer = self.current.is_none_or(|current| session.at > current.at);
        if self.current.is_none_or(|current| session.at >= current.at) {
            self.current = Some(session);
        }
        newer
    }
}

/// Creates a `Tunn`. Must not be inlined: it leaves keys on the stack, which the caller wipes.
#[inline(never)]
fn new_tunn(
    identity: &Identity,
    peer: &PublicKey,
    preshared_key: Option<&PresharedKey>,
    index: u32,
) -> Locked<Tunn> {
    Locked::new(Tunn::new(
        identity.secret.clone(),
        x25519_dalek::PublicKey::from(*peer.as_bytes()),
        preshared_key.map(|key| *key.as_bytes()),
        None,
        index,
        Some(identity.mac1_checker.clone()),
    ))
}

/// Maps an error of `Tunn` to a drop reason. Returns `otherwise` if no specific reason fits.
fn drop_reason(result: TunnResult<'_>, otherwise: DropReason) -> DropReason {
    use WireGuardError as E;
    match result {
        TunnResult::Err(E::InvalidCounter | E::DuplicateCounter) => DropReason::Replayed,
        TunnResult::Err(E::WrongIndex | E::NoCurrentSession | E::UnexpectedPacket) => {
            DropReason::UnknownIndex
        }
        TunnResult::Err(E::WrongTai64nTimestamp | E::InvalidTai64nTimestamp) => {
            DropReason::ReplayedHandshake
        }
        TunnResult::Err(E::InvalidMac) => DropReason::InvalidMac,
        _ => otherwise,
    }
}
