//! Sends one request to all peers through the tunnel, and collects their responses.
//!
//! A machine whose tunnel is down, or that does not respond in time, is queried through a peer that
//! reaches it. Queries run one at a time, so a response has the type of the running query.
//! Responses are only displayed, and change no state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::daemon::packets::{Ended, Handle};
use crate::health::wire::Request;
use crate::tunnel::{Device, PublicKey};

/// How long to wait for direct responses, and then again for relayed responses.
const ROUND_TIMEOUT: Duration = Duration::from_millis(250);
/// The time limit of a query, including its wait for earlier queries. It is below the control
/// socket clients' timeout of 2 s.
const QUERY_TIMEOUT: Duration = Duration::from_millis(1600);
/// The pause after a query, which keeps us below a peer's limit of 16 requests a second.
const PAUSE: Duration = Duration::from_millis(70);
/// The pause after a query that used a relay, because a peer relays only one request a second to
/// each machine.
pub(super) const RELAY_PAUSE: Duration = Duration::from_secs(1);
/// Maximum number of responses queued for the running query. Further responses are dropped.
const MAX_QUEUED: usize = 1024;

/// A request whose responses are of type `T`.
pub(super) struct Query<T> {
    pub(super) request: Request,
    /// The size of the longest response, in bytes.
    pub(super) max_len: usize,
    pub(super) decode: Decoder<T>,
    /// Returns true if this response shows that its sender reaches the machine with this key, and
    /// so can relay the request to that machine.
    pub(super) can_relay_to: fn(&T, &PublicKey) -> bool,
}

/// Decodes a response; `None` if it is invalid, or belongs to an earlier request.
type Decoder<T> = Box<dyn Fn(&[u8]) -> Option<T> + Send + Sync>;

/// The response of one machine.
pub(super) struct Response<T> {
    pub(super) value: T,
    /// The peer that relayed it; `None` if it came directly.
    pub(super) relay: Option<PublicKey>,
}

/// The responses by machine. A machine that has not responded is missing.
type Responses<T> = BTreeMap<PublicKey, Response<T>>;

/// Runs queries, in the order of their arrival.
#[derive(Clone)]
pub(super) struct QueryRunner {
    response_queue: mpsc::Sender<(PublicKey, Response<Vec<u8>>)>,
    fanout: Arc<Mutex<Fanout>>,
}

impl QueryRunner {
    pub(super) fn new(packets: Arc<Handle>) -> Self {
        let (sender, response_queue) = mpsc::channel(MAX_QUEUED);
        let fanout =
            Fanout { packets, response_queue, has_relayed: false, next_start: Instant::now() };
        Self { response_queue: sender, fanout: Arc::new(Mutex::new(fanout)) }
    }

    /// Passes a response to the running query. If `peer` has only relayed the response, `origin` is
    /// the machine that sent it.
    pub(super) fn receive(&self, peer: PublicKey, origin: Option<PublicKey>, value: Vec<u8>) {
        let response = Response { value, relay: origin.map(|_| peer) };
        // Drop the response if the queue is full, which happens only while no query is reading it.
        let _ = self.response_queue.try_send((origin.unwrap_or(peer), response));
    }

    /// Returns the responses that arrive in time.
    pub(super) async fn run<T>(&self, query: Query<T>) -> Result<Responses<T>, Ended> {
        let latest_start = Instant::now() + QUERY_TIMEOUT - 2 * ROUND_TIMEOUT;
        let Ok(mut fanout) = timeout_at(latest_start, self.fanout.lock()).await else {
            return Ok(Responses::new());
        };

        sleep_until(fanout.next_start.min(latest_start)).await;
        let responses = fanout.collect(&query).await;
        let pause = if std::mem::take(&mut fanout.has_relayed) { RELAY_PAUSE } else { PAUSE };
        fanout.next_start = Instant::now() + pause;
        responses
    }
}

/// The state that the running query holds exclusively.
struct Fanout {
    packets: Arc<Handle>,
    response_queue: mpsc::Receiver<(PublicKey, Response<Vec<u8>>)>,
    has_relayed: bool,
    next_start: Instant,
}

impl Fanout {
    async fn collect<T>(&mut self, query: &Query<T>) -> Result<Responses<T>, Ended> {
        // Discard late responses to earlier queries.
        while self.response_queue.try_recv().is_ok() {}

        let mut pending = BTreeSet::new();
        let mut needs_relay = BTreeSet::new();
        for (peer, health) in self.packets.with(|device, now| device.health(now)).await? {
            if health.down_since.is_some() {
                needs_relay.insert(peer);
            } else {
                self.send(query, peer, None).await?;
                pending.insert(peer);
            }
        }

        let mut responses = Responses::new();
        for _round in 0..2 {
            let deadline = Instant::now() + ROUND_TIMEOUT;
            loop {
                for machine in needs_relay.clone() {
                    let Some(relay) = query.relay(&responses, &machine) else { continue };
                    self.send(query, relay, Some(machine)).await?;
                    needs_relay.remove(&machine);
                    pending.insert(machine);
                }

                if pending.is_empty() {
                    return Ok(responses);
                }

                let received = timeout_at(deadline, self.response_queue.recv()).await;
                let Ok(Some((machine, Response { value, relay }))) = received else { break };
                if let Some(value) = (query.decode)(&value)
                    && pending.remove(&machine)
                {
                    needs_relay.remove(&machine);
                    responses.insert(machine, Response { value, relay });
                }
            }
            // Retry the unresponsive peers through a relay. A peer with another configuration file
            // can be up, and still drop our requests.
            needs_relay.extend(&pending);
        }
        Ok(responses)
    }

    /// Sends the request to `peer`. If `target` is set, `peer` relays the request to that machine.
    async fn send<T>(
        &mut self,
        query: &Query<T>,
        peer: PublicKey,
        target: Option<PublicKey>,
    ) -> Result<(), Ended> {
        self.has_relayed |= target.is_some();
        let request = query.request.write();
        let max_len = query.max_len;
        let send = move |device: &mut Device, now| {
            device.send_request(now, &peer, target.as_ref(), &request, max_len);
        };
        self.packets.with(send).await
    }
}

impl<T> Query<T> {
    /// Returns a peer that has responded directly, and reaches the machine.
    fn relay(&self, responses: &Responses<T>, machine: &PublicKey) -> Option<PublicKey> {
        let mut direct = responses.iter().filter(|(_, response)| response.relay.is_none());
        direct
            .find(|(_, response)| (self.can_relay_to)(&response.value, machine))
            .map(|(peer, _)| *peer)
    }
}
