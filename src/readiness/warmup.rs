//! Checks that each member can notify: it has settled, its start delay is over, and Prometheus has
//! resent its alerts.
//!
//! A new Alertmanager sends no notifications while it settles. It also has no alerts, because
//! alerts are neither stored nor gossiped. We can read `ready` only from the local API. For other
//! members, we estimate readiness from the start time that is encoded in their generated name.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::flags::START_DELAY;
use crate::alertmanager::local_member::ApiState;
use crate::alertmanager::memberlist::{Alive, Member};

/// The seconds from when Alertmanager generates its name until it begins to settle, provided that
/// it reaches its peers at once.
const STARTUP_MARGIN: f64 = 1.0;
/// A start time further in the future than this many seconds comes from a wrong clock.
const MAX_CLOCK_SKEW: f64 = 60.0;
/// Seconds to wait for a running Alertmanager to open its API. It first joins its peers, for up to
/// 10 s each.
const API_OPEN_TIMEOUT: f64 = 60.0;

/// The Alertmanager on this machine.
pub(super) struct Local {
    pub(super) address: SocketAddr,
    pub(super) api: ApiState,
    /// True if the port of the API is open. A member that is only slow to respond keeps its alerts.
    pub(super) is_api_open: bool,
    /// How long it has been able to receive alerts.
    pub(super) age: Option<Duration>,
}

/// The delays after startup during which Alertmanager sends no notifications.
#[derive(Clone, Copy, Default)]
pub(super) struct Timers {
    pub(super) settle: Duration,
    pub(super) start_delay: Duration,
}

/// A condition that is met by waiting.
#[derive(Debug, PartialEq)]
pub(super) struct Pending {
    pub(super) text: String,
    /// The time until it is worth checking again.
    pub(super) time_left: Duration,
}

impl Pending {
    /// `time_left` is in seconds.
    fn new(subject: &str, state: &str, time_left: f64) -> Self {
        Self {
            text: format!("{subject} {state}"),
            time_left: Duration::try_from_secs_f64(time_left).unwrap_or(Duration::MAX),
        }
    }
}

/// One instance of a member, from its start to its exit.
#[derive(PartialEq, Eq, Hash)]
struct Instance {
    address: SocketAddr,
    /// The member's name; `None` if the member does not list itself.
    name: Option<Vec<u8>>,
}

/// A lower bound for how long a member has been running.
struct Age {
    seconds: f64,
    /// False if the start time is unknown, so that the age counts from the first poll that saw the
    /// member.
    is_start_known: bool,
}

/// The start times of the members, across polls. All times are Unix seconds.
pub(super) struct Warmup {
    /// The time within which Prometheus resends each firing alert.
    resend_interval: Duration,
    first_seen: HashMap<Instance, f64>,
    /// The last poll at which the local API's port was closed, so that no alerts could arrive.
    api_closed_at: Option<f64>,
}

impl Warmup {
    pub(super) fn new(resend_interval: Duration) -> Self {
        Self { resend_interval, first_seen: HashMap::new(), api_closed_at: None }
    }

    /// Returns the first unmet condition of each member that has responded.
    pub(super) fn pending(
        &mut self,
        now: f64,
        lists: &[(&Member, &Alive)],
        local: Option<&Local>,
        timers: Timers,
    ) -> Vec<Pending> {
        if local.is_some_and(|local| !local.is_api_open) {
            self.note_closed_api(now);
        }
        // Forget when we first saw a member that fails to respond. It may be restarting, and with
        // --cluster.peer-name, the new instance has the same name as the old one.
        self.first_seen
            .retain(|seen, _| lists.iter().any(|(member, _)| member.address == seen.address));

        let mut pending = Vec::new();
        for (member, alive) in lists {
            let local = local.filter(|local| local.address == member.address);
            let age = self.age(now, member.address, alive, local);
            pending.extend(self.first_unmet_condition(
                &format!("{}'s Alertmanager", member.name),
                age,
                local.map(|local| local.api),
                timers,
            ));
        }
        pending
    }

    /// Like [`Self::pending`], for the local member alone. `alive` is its own list.
    pub(super) fn pending_here(
        &mut self,
        now: f64,
        alive: &Alive,
        local: &Local,
        timers: Timers,
    ) -> Option<Pending> {
        let age = self.age(now, local.address, alive, Some(local));
        self.first_unmet_condition("Alertmanager", age, Some(local.api), timers)
    }

    /// Records that the local member cannot receive alerts at this time.
    pub(super) fn note_closed_api(&mut self, now: f64) {
        self.api_closed_at = Some(now);
    }

    /// Returns the first condition that a member does not meet yet. `api` is given only for the
    /// local member.
    fn first_unmet_condition(
        &self,
        subject: &str,
        age: Age,
        api: Option<ApiState>,
        timers: Timers,
    ) -> Option<Pending> {
        if api == Some(ApiState::Settling) {
            return Some(Pending::new(subject, "is still settling", 0.0));
        }
        if api == Some(ApiState::Silent) && age.seconds < API_OPEN_TIMEOUT {
            return Some(Pending::new(subject, "does not respond on its API yet", 0.0));
        }

        let time_left = timers.settle.as_secs_f64() + STARTUP_MARGIN - age.seconds;
        let may_be_settling = api.map_or(age.is_start_known, |api| api != ApiState::Ready);
        if time_left > 0.0 && may_be_settling {
            let state = format!("may be settling for another {} s", time_left.ceil());
            return Some(Pending::new(subject, &state, time_left));
        }

        let time_left = timers.start_delay.as_secs_f64() + STARTUP_MARGIN - age.seconds;
        if time_left > 0.0 && !timers.start_delay.is_zero() {
            let state =
                format!("may not notify for another {} s ({START_DELAY})", time_left.ceil());
            return Some(Pending::new(subject, &state, time_left));
        }

        let time_left = self.resend_interval.as_secs_f64() - age.seconds;
        if time_left > 0.0 {
            let state = format!("needs another {} s to get its alerts again", time_left.ceil());
            return Some(Pending::new(subject, &state, time_left));
        }
        None
    }

    fn age(&mut self, now: f64, address: SocketAddr, alive: &Alive, local: Option<&Local>) -> Age {
        // After a restart, the list may have the old name too. Take the last name, because
        // generated names sort by time.
        let name = alive.iter().rfind(|(listed, _)| *listed == address).map(|(_, name)| name);
        let instance = Instance { address, name: name.cloned() };
        let first_seen = *self.first_seen.entry(instance).or_insert(now);

        let start_from_name =
            name.and_then(|name| ulid_time(name)).filter(|start| *start < now + MAX_CLOCK_SKEW);
        let start_from_name = start_from_name.map(|start| start.min(first_seen));
        let start_from_age = local.and_then(|local| local.age).map(|age| now - age.as_secs_f64());
        let known_start = start_from_name.into_iter().chain(start_from_age).reduce(f64::max);
        let mut start = known_start.unwrap_or(first_seen);

        if local.is_some_and(|local| local.is_api_open)
            && let Some(closed_at) = self.api_closed_at
        {
            start = start.max(closed_at);
        }
        Age { seconds: (now - start).max(0.0), is_start_known: known_start.is_some() }
    }
}

/// Returns the Unix time in a ULID, which is Alertmanager's name unless it has
/// `--cluster.peer-name`.
fn ulid_time(name: &[u8]) -> Option<f64> {
    const DIGITS: &[u8] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let digits = name.iter().map(|digit| DIGITS.iter().position(|symbol| symbol == digit));
    let digits: Vec<_> = digits.collect::<Option<_>>().filter(|_| name.len() == 26)?;
    Some(digits[..10].iter().fold(0.0, |millis, digit| millis * 32.0 + *digit as f64) / 1000.0)
}

#[cfg(test)]
mod tests {
    use super::super::tests::members;
    use super::*;

    /// The example of the ULID specification, and its time.
    const ULID: &str = "01ARYZ6S41TSV4RRFFQ69G5FAV";
    const START: f64 = 1_469_918_176.385;

    /// Polls one member some seconds after [`START`]. With `api`, it counts as the local member.
    /// The port of an API that does not respond is closed.
    fn poll(warmup: &mut Warmup, seconds: f64, name: &str, api: Option<ApiState>) -> String {
        let is_api_open = !matches!(api, Some(ApiState::Silent | ApiState::NotFound));
        poll_with(warmup, seconds, name, api, is_api_open)
    }

    fn poll_with(
        warmup: &mut Warmup,
        seconds: f64,
        name: &str,
        api: Option<ApiState>,
        is_api_open: bool,
    ) -> String {
        let member = &members(1)[0];
        let alive = Alive::from([(member.address, name.into())]);
        let local = api.map(|api| Local { address: member.address, api, is_api_open, age: None });
        let timers = Timers { settle: Duration::from_secs(10), start_delay: Duration::ZERO };
        let pending = warmup.pending(START + seconds, &[(member, &alive)], local.as_ref(), timers);
        pending.iter().map(|it| it.text.replace("machine1's Alertmanager ", "")).collect()
    }

    #[test]
    fn local_api_decides_and_age_stands_in_for_it() {
        for (seconds, name, api, expected) in [
            (500.0, ULID, Some(ApiState::Settling), "is still settling"),
            (3.5, ULID, Some(ApiState::Ready), ""),
            (3.5, ULID, Some(ApiState::Protected), "may be settling for another 8 s"),
            (3.5, ULID, Some(ApiState::NotFound), "may be settling for another 8 s"),
            (12.0, ULID, Some(ApiState::NotFound), ""),
            (12.0, ULID, Some(ApiState::Silent), "does not respond on its API yet"),
            (3.5, ULID, None, "may be settling for another 8 s"),
            (12.0, ULID, None, ""),
            (-3600.0, ULID, None, ""),
            (3.5, "pod-0", None, ""),
            (500.0, "pod-0", Some(ApiState::Protected), "may be settling for another 11 s"),
        ] {
            let pending = poll(&mut Warmup::new(Duration::ZERO), seconds, name, api);
            assert_eq!(pending, expected, "{seconds} s, {name}, {api:?}");
        }
    }

    #[test]
    fn resend_counts_from_the_start_or_else_from_the_first_poll() {
        let warmup = &mut Warmup::new(Duration::from_mins(1));
        assert_eq!(poll(warmup, 20.5, ULID, None), "needs another 40 s to get its alerts again");
        assert_eq!(poll(warmup, 61.0, ULID, None), "");
        assert_eq!(
            poll(warmup, 100.0, "pod-0", None),
            "needs another 60 s to get its alerts again"
        );
        assert_eq!(poll(warmup, 161.0, "pod-0", None), "");
    }

    #[test]
    fn resend_counts_only_while_the_local_api_is_open() {
        let warmup = &mut Warmup::new(Duration::from_mins(1));
        poll(warmup, 30.0, ULID, Some(ApiState::Silent));
        let pending = poll(warmup, 70.5, ULID, Some(ApiState::Ready));
        assert_eq!(pending, "needs another 20 s to get its alerts again");
    }

    #[test]
    fn slow_reply_does_not_restart_the_resend_interval() {
        for api in [ApiState::Silent, ApiState::NotFound] {
            let warmup = &mut Warmup::new(Duration::from_mins(1));
            poll_with(warmup, 30.0, ULID, Some(api), true);
            assert_eq!(poll(warmup, 61.0, ULID, Some(ApiState::Ready)), "", "{api:?}");
        }
    }
}
