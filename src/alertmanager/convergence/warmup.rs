//! Checks that each member can notify: it has settled, its start delay is over, and Prometheus has resent its alerts.
//!
//! A new Alertmanager notifies nothing while it settles, and holds no alerts, which are neither stored nor gossiped. Only
//! the local API reports `ready`. For other members, the start time in their generated name stands in for it.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::alertmanager::flags::START_DELAY;
use crate::alertmanager::memberlist::{Alive, Member};

/// Seconds between generating the name and starting to settle, for a member that finds its peers at once.
const STARTUP_MARGIN: f64 = 1.0;
/// A start time further in the future than this many seconds comes from a wrong clock.
const MAX_CLOCK_SKEW: f64 = 60.0;
/// Seconds to wait for a running Alertmanager to open its API. It first joins its peers, for up to 10 s each.
const API_OPEN_TIMEOUT: f64 = 60.0;

/// The state that the local Alertmanager's API reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Api {
    Ready,
    Settling,
    /// Its process is visible, and no API responds.
    Silent,
    /// It needs a password or TLS.
    Protected,
    /// Its process is in another container, and the default port does not respond.
    NotFound,
}

/// The Alertmanager on this machine.
pub(super) struct Local {
    pub(super) address: SocketAddr,
    pub(super) api: Api,
    /// The age of its process.
    pub(super) age: Option<Duration>,
}

/// The times for which a new Alertmanager does not notify.
#[derive(Clone, Copy)]
pub(super) struct Timers {
    pub(super) settle: Duration,
    pub(super) start_delay: Duration,
}

/// A condition that is met by waiting.
#[derive(Debug, PartialEq)]
pub(super) struct Pending {
    pub(super) text: String,
    /// The time until it is worth checking again.
    pub(super) left: Duration,
}

/// The start times of the members, across polls. All times are Unix seconds.
pub(super) struct Warmup {
    /// The time within which Prometheus resends each firing alert.
    resend: Duration,
    first_seen: HashMap<(SocketAddr, Option<Vec<u8>>), f64>,
    /// The last poll at which the local API was closed, and so could not receive alerts.
    api_closed_at: Option<f64>,
}

impl Warmup {
    pub(super) fn new(resend: Duration) -> Self {
        Self { resend, first_seen: HashMap::new(), api_closed_at: None }
    }

    /// Returns what the members that have responded still wait for.
    pub(super) fn pending(
        &mut self,
        now: f64,
        lists: &[(&Member, &Alive)],
        local: Option<&Local>,
        timers: Timers,
    ) -> Vec<Pending> {
        if local.is_some_and(|it| matches!(it.api, Api::Silent | Api::NotFound)) {
            self.api_closed_at = Some(now);
        }
        // A member that fails to respond is forgotten, because it may restart under the same --cluster.peer-name.
        self.first_seen.retain(|(address, _), _| lists.iter().any(|it| it.0.address == *address));
        let pending = |(member, alive): &(&Member, &Alive)| {
            let local = local.filter(|it| it.address == member.address);
            let (age, is_age_known) = self.age(now, member, alive, local);
            let (name, settle) = (&member.name, timers.settle.as_secs_f64() + STARTUP_MARGIN);
            let delay = timers.start_delay.as_secs_f64() + STARTUP_MARGIN;
            let (text, left) = match local.map(|it| it.api) {
                Some(Api::Settling) => ("is still settling".to_owned(), 0.0),
                Some(Api::Silent) if age < API_OPEN_TIMEOUT => {
                    ("does not respond on its API yet".to_owned(), 0.0)
                }
                api if age < settle && api.map_or(is_age_known, |api| api != Api::Ready) => {
                    let left = settle - age;
                    (format!("may be settling for another {} s", left.ceil()), left)
                }
                _ if age < delay && !timers.start_delay.is_zero() => {
                    let left = delay - age;
                    (format!("may not notify for another {} s ({START_DELAY})", left.ceil()), left)
                }
                _ => {
                    let left = Some(self.resend.as_secs_f64() - age).filter(|left| *left > 0.0)?;
                    let text = format!("needs another {} s for Prometheus to resend", left.ceil());
                    (text, left)
                }
            };
            let left = Duration::try_from_secs_f64(left).unwrap_or(Duration::MAX);
            Some(Pending { text: format!("{name}'s Alertmanager {text}"), left })
        };
        lists.iter().filter_map(pending).collect()
    }

    /// Returns how long a member has run at least, and whether its start time is known.
    fn age(
        &mut self,
        now: f64,
        member: &Member,
        alive: &Alive,
        local: Option<&Local>,
    ) -> (f64, bool) {
        // After a restart, the list may have the old name too. Generated names sort by time.
        let name = alive.iter().rfind(|(it, _)| *it == member.address).map(|(_, name)| name);
        let first_seen = *self.first_seen.entry((member.address, name.cloned())).or_insert(now);
        let by_name = name.and_then(|name| ulid_time(name)).filter(|it| *it < now + MAX_CLOCK_SKEW);
        let known = by_name.or_else(|| Some(now - local?.age?.as_secs_f64()));
        let mut start = known.map_or(first_seen, |start| start.min(first_seen));
        if local.is_some_and(|it| !matches!(it.api, Api::Silent | Api::NotFound)) {
            start = self.api_closed_at.map_or(start, |closed| closed.max(start));
        }
        ((now - start).max(0.0), known.is_some())
    }
}

/// Returns the Unix time in a ULID, which is Alertmanager's name unless it has `--cluster.peer-name`.
fn ulid_time(name: &[u8]) -> Option<f64> {
    const DIGITS: &[u8] = b"0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    let digits = name.iter().map(|digit| DIGITS.iter().position(|it| it == digit));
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

    /// Polls one member some seconds after [`START`]. It is the local one if it has an API.
    fn poll(warmup: &mut Warmup, seconds: f64, name: &str, api: Option<Api>) -> String {
        let member = &members(1)[0];
        let alive = Alive::from([(member.address, name.into())]);
        let local = api.map(|api| Local { address: member.address, api, age: None });
        let timers = Timers { settle: Duration::from_secs(10), start_delay: Duration::ZERO };
        let pending = warmup.pending(START + seconds, &[(member, &alive)], local.as_ref(), timers);
        pending.iter().map(|it| it.text.replace("machine1's Alertmanager ", "")).collect()
    }

    #[test]
    fn local_api_decides_and_age_stands_in_for_it() {
        for (seconds, name, api, expected) in [
            (500.0, ULID, Some(Api::Settling), "is still settling"),
            (3.5, ULID, Some(Api::Ready), ""),
            (3.5, ULID, Some(Api::Protected), "may be settling for another 8 s"),
            (3.5, ULID, Some(Api::NotFound), "may be settling for another 8 s"),
            (12.0, ULID, Some(Api::NotFound), ""),
            (12.0, ULID, Some(Api::Silent), "does not respond on its API yet"),
            (3.5, ULID, None, "may be settling for another 8 s"),
            (12.0, ULID, None, ""),
            (-3600.0, ULID, None, ""),
            (3.5, "pod-0", None, ""),
            (500.0, "pod-0", Some(Api::Protected), "may be settling for another 11 s"),
        ] {
            let pending = poll(&mut Warmup::new(Duration::ZERO), seconds, name, api);
            assert_eq!(pending, expected, "{seconds} s, {name}, {api:?}");
        }
    }

    #[test]
    fn resend_counts_from_the_start_or_else_from_the_first_poll() {
        let warmup = &mut Warmup::new(Duration::from_secs(60));
        assert_eq!(poll(warmup, 20.5, ULID, None), "needs another 40 s for Prometheus to resend");
        assert_eq!(poll(warmup, 61.0, ULID, None), "");
        assert_eq!(
            poll(warmup, 100.0, "pod-0", None),
            "needs another 60 s for Prometheus to resend"
        );
        assert_eq!(poll(warmup, 161.0, "pod-0", None), "");
    }

    #[test]
    fn resend_counts_only_while_the_local_api_is_open() {
        let warmup = &mut Warmup::new(Duration::from_secs(60));
        poll(warmup, 30.0, ULID, Some(Api::Silent));
        let pending = poll(warmup, 70.5, ULID, Some(Api::Ready));
        assert_eq!(pending, "needs another 20 s for Prometheus to resend");
    }
}
