//! The child's side of a handover: takes the state of the pods outside the member's cluster, or
//! gives them the member's.
//!
//! With a plain pod, the exchange is in plaintext. So it happens only while the member's API gives
//! the same silences to anyone who asks at the pod's address. A state enters Alertmanager as
//! gossip, which it merges, and never as a file.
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

use super::plan::{Plan, Replica};
use super::sibling::{Sibling, TIMEOUT, state_of};
use crate::alertmanager::memberlist::{self, State};
use crate::alertmanager::observe::api::{self, Api};
use crate::launcher::log::{log, warn};
use crate::pages::KUBERNETES_SETUPS_PAGE;
use crate::sys::parallel;

/// How often to try the API of a member that is starting. Once it answers, the pod may become
/// ready, and Kubernetes then stops the next pod.
const START_INTERVAL: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_mins(2);
/// The shortest pause between two copies of a pod's state, which goes on changing.
const MIN_INTERVAL: Duration = Duration::from_millis(500);
const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// How long to ask for a pod that does not answer.
const SIBLING_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a pod that stops waits for a name to resolve. The sidecar's `preStop` takes as long.
const NAME_TIMEOUT: Duration = Duration::from_secs(3);
const NAME_INTERVAL: Duration = Duration::from_millis(200);

/// Copies the state of each pod outside the member's cluster to it, until no such pod is left.
///
/// # Errors
/// Why the member's API is not open to anyone.
pub(crate) fn take(plan: &Plan) -> Result<(), String> {
    let own = LazyLock::new(|| wait_for_own_api(plan.own_api));
    parallel::map(&plan.replicas, |replica| {
        if let Err(reason) = take_from(replica, plan, || own.as_ref().ok())
            && own.is_ok()
        {
            warn_of_loss(&format!("cannot take the silences of {}: {reason}", replica.name));
        }
    });
    own.as_ref().map(drop).map_err(|error| not_open(plan, error))
}

/// Reads the member's state, calls `may_stop`, and gives the state to each pod outside its cluster.
///
/// # Errors
/// Why the member's API is not open to anyone.
pub(crate) fn give(plan: &Plan, may_stop: impl FnOnce()) -> Result<(), String> {
    let (own, state) = read_own_state(plan).map_err(|error| not_open(plan, &error))?;
    may_stop();

    parallel::map(&plan.replicas, |replica| {
        if let Err(reason) = give_to(replica, plan, &own, &state)
            && state.silence_count() > 0
        {
            warn_of_loss(&format!("cannot give the silences to {}: {reason}", replica.name));
        }
    });
    Ok(())
}

fn warn_of_loss(problem: &str) {
    warn(&format!(
        "{problem}; if they are missing, see \"Export and import the silences\" in \
         {KUBERNETES_SETUPS_PAGE:#}"
    ));
}

/// Returns why a pod that exists and may need the state has not got it.
fn give_to(replica: &Replica, plan: &Plan, own: &Api, state: &State) -> Result<(), String> {
    let mut sibling = match find_with_retry(replica, plan) {
        Ok(Some(sibling)) if !sibling.is_among(&own.members()) => sibling,
        Err(error) if is_permanent(&error) => return Err(error.to_string()),
        _ => return Ok(()),
    };
    if !sibling.give(state) {
        return Err("its gossip port does not accept them".to_owned());
    }
    log(&format!("gave the state to {}, {}", replica.name, sibling.describe()));
    Ok(())
}

/// Waits for the pod's name. Without `publishNotReadyAddresses`, that appears only once the pod is
/// ready, which is just when Kubernetes stops this pod.
fn find_with_retry(replica: &Replica, plan: &Plan) -> io::Result<Option<Sibling>> {
    let started = Instant::now();
    loop {
        match Sibling::find(replica, plan) {
            Err(error) if !is_permanent(&error) && started.elapsed() < NAME_TIMEOUT => {
                sleep(NAME_INTERVAL);
            }
            result => return result,
        }
    }
}

/// Returns why nothing was taken from a pod that exists and may be outside the member's cluster.
///
/// `own` waits for the member's API, and returns it if it is open.
fn take_from<'a>(
    replica: &Replica,
    plan: &Plan,
    own: impl Fn() -> Option<&'a Api>,
) -> Result<(), String> {
    let mut sibling = None;
    let (mut exists, mut has_taken) = (false, false);
    let mut last_answer = None;

    while last_answer.is_none_or(|time: Instant| time.elapsed() < SIBLING_TIMEOUT) {
        // Inspect the pod while Alertmanager is still starting.
        if sibling.is_none() {
            sibling = match Sibling::find(replica, plan) {
                Ok(None) => return Ok(()),
                Ok(found) => found,
                Err(error) if is_permanent(&error) => return Err(error.to_string()),
                Err(_) => None,
            };
        }
        exists |= sibling.is_some();
        let Some(own) = own() else { return Ok(()) };
        if !has_taken && sibling.as_ref().is_some_and(|sibling| sibling.is_among(&own.members())) {
            return Ok(());
        }
        if exists && plan.own_gossip.is_none() {
            return Err("this Alertmanager has --cluster.tls-config".to_owned());
        }

        let started = Instant::now();
        sibling.take_if(|sibling| copy(sibling, own, plan).is_none());
        if sibling.is_some() || last_answer.is_none() {
            last_answer = Some(Instant::now());
        }
        if let Some(sibling) = &sibling
            && !std::mem::replace(&mut has_taken, true)
        {
            log(&format!("took the state of {}, {}", replica.name, sibling.describe()));
        }
        // A large state must not keep both Alertmanagers busy.
        sleep((started.elapsed() * 4).clamp(MIN_INTERVAL, MAX_INTERVAL));
    }

    if exists && !has_taken {
        return Err("neither its gossip port nor its API has sent them".to_owned());
    }
    Ok(())
}

fn is_permanent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Unsupported)
}

fn copy(sibling: &mut Sibling, own: &Api, plan: &Plan) -> Option<()> {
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
        None => Ok((own, state_of(&listed, plan.retention))),
    }
}

fn not_open(plan: &Plan, error: &io::Error) -> String {
    format!(
        "no silences are exchanged with pods that lack hushwire, because the API at {} {error}",
        plan.own_api
    )
}
