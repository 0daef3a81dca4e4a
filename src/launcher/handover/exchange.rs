//! The child's side of a handover: takes the state of the plain pods, or gives them the member's.
//!
//! The exchange is in plaintext. So it happens only while the member's API gives the same silences
//! to anyone who asks at the pod's address. A state enters Alertmanager as gossip, which it merges,
//! and never as a file.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]
#![expect(clippy::disallowed_methods, reason = "the child measures its own timeouts")]

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::sync::LazyLock;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::plan::Plan;
use super::sibling::{Sibling, TIMEOUT};
use crate::alertmanager::memberlist::{self, State};
use crate::alertmanager::observe::api::{self, Api};
use crate::launcher::log::{log, warn};
use crate::sys::parallel;

/// How often to try the API of a member that is starting. Once it answers, the pod becomes ready,
/// and Kubernetes stops the next plain pod.
const START_INTERVAL: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// The shortest pause between two copies of a plain pod's state, which goes on changing.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// How long to ask for a pod that does not answer.
const SIBLING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a pod that stops waits for a name to resolve. The sidecar's `preStop` takes as long.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);
const NAME_INTERVAL: Duration = Duration::from_millis(200);

/// Copies the state of each plain pod to the member, until no such pod is left.
///
/// # Errors
/// Why the member's API is not open to anyone.
pub(crate) fn take(plan: &Plan) -> Result<(), String> {
    let own = LazyLock::new(|| wait_for_own_api(plan.own_api));
    parallel::map(&plan.siblings, |name| take_from(name, plan, || own.as_ref().ok()));
    own.as_ref().map(drop).map_err(|error| not_open(plan, error))
}

/// Reads the member's state, calls `may_stop`, and gives the state to each plain pod.
///
/// # Errors
/// Why the member's API is not open to anyone.
pub(crate) fn give(plan: &Plan, may_stop: impl FnOnce()) -> Result<(), String> {
    let (own, state) = read_own_state(plan).map_err(|error| not_open(plan, &error))?;
    may_stop();

    parallel::map(&plan.siblings, |name| {
        if let Some(sibling) = find_with_retry(name, plan)
            && !sibling.is_among(&own.members())
            && sibling.give(&state)
        {
            log(&format!("gave the state to {name}, which has no hushwire, in plaintext"));
        }
    });
    Ok(())
}

/// Returns the pod if it may be plain. Without `publishNotReadyAddresses`, its name appears only
/// once it is ready, which is just when Kubernetes stops this pod.
fn find_with_retry(name: &str, plan: &Plan) -> Option<Sibling> {
    let started = Instant::now();
    loop {
        match Sibling::find(name, plan) {
            Err(error) if !is_permanent(&error) && started.elapsed() < NAME_TIMEOUT => {
                sleep(NAME_INTERVAL);
            }
            result => return result.ok()?,
        }
    }
}

/// `own` waits for the member's API, and returns it if it is open.
fn take_from<'a>(name: &str, plan: &Plan, own: impl Fn() -> Option<&'a Api>) {
    let mut sibling = None;
    let mut has_taken = false;
    let mut last_answer = None;

    while last_answer.is_none_or(|time: Instant| time.elapsed() < SIBLING_TIMEOUT) {
        // Inspect the pod while Alertmanager is still starting.
        if sibling.is_none() {
            sibling = match Sibling::find(name, plan) {
                Ok(None) => return,
                Ok(found) => found,
                Err(error) if is_permanent(&error) => {
                    if own().is_some() {
                        warn(&format!("cannot take the silences of {name}: {error}"));
                    }
                    return;
                }
                Err(_) => None,
            };
        }
        let Some(own) = own() else { return };
        if !has_taken && sibling.as_ref().is_some_and(|sibling| sibling.is_among(&own.members())) {
            return;
        }

        let started = Instant::now();
        sibling = sibling.filter(|sibling| copy(sibling, own, plan).is_some());
        if sibling.is_some() || last_answer.is_none() {
            last_answer = Some(Instant::now());
        }
        if sibling.is_some() && !std::mem::replace(&mut has_taken, true) {
            log(&format!("took the state of {name}, which has no hushwire, in plaintext"));
        }
        // A large state must not keep both Alertmanagers busy.
        sleep((started.elapsed() * 4).clamp(MIN_INTERVAL, MAX_INTERVAL));
    }
}

fn is_permanent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported)
}

fn copy(sibling: &Sibling, own: &Api, plan: &Plan) -> Option<()> {
    // Ask each time, because Alertmanager reads its web configuration for each request.
    own.silences().ok()?;
    let state = sibling.state(plan.retention)?;
    memberlist::swap(plan.own_gossip?, &plan.label, &state, TIMEOUT).ok().map(drop)
}

/// Waits until the member has started, and returns its API if that lists the silences.
fn wait_for_own_api(address: SocketAddr) -> io::Result<Api> {
    let listens = |address| TcpStream::connect_timeout(&address, TIMEOUT).is_ok();
    let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    let started = Instant::now();
    loop {
        // In this order, an API that opens between the two checks does not count as closed.
        let has_started =
            loopback.into_iter().any(|ip| listens(SocketAddr::new(ip, address.port())));
        let is_late = started.elapsed() > START_TIMEOUT;
        if !listens(address) {
            if has_started || is_late {
                return Err(io::Error::other("does not answer"));
            }
            sleep(START_INTERVAL);
            continue;
        }
        match api::query(address).and_then(|api| api.silences().map(|_| api)) {
            Err(error) if !is_permanent(&error) && !is_late => sleep(MIN_INTERVAL),
            result => return result,
        }
    }
}

/// Returns the member's API and its state, if the API lists all silences of that state.
fn read_own_state(plan: &Plan) -> io::Result<(Api, State)> {
    let own = api::query(plan.own_api)?;
    let swap = |gossip| memberlist::swap(gossip, &plan.label, &State::default(), TIMEOUT).ok();
    let state = plan.own_gossip.and_then(swap);
    let listed = own.silences()?;
    match state {
        Some(state) if state.silence_count() > listed.len() => {
            Err(io::Error::other("does not list all silences"))
        }
        Some(state) => Ok((own, state)),
        None => Ok((own, State::of_silences(&listed, plan.retention))),
    }
}

fn not_open(plan: &Plan, error: &io::Error) -> String {
    format!(
        "no silences are exchanged with pods that lack hushwire, because the API at {} {error}",
        plan.own_api
    )
}
