//! Finds causes of duplicate or late pages in a complete cluster: Alertmanager's configuration, its
//! receivers and its alerts.
//!
//! These findings are only warnings: hushwire cannot prevent them, and the operator may intend
//! them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::check::Check;
use crate::alertmanager::flags::{START_DELAY, parse_duration};
use crate::alertmanager::observe::api::Labels;
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::doctor::facts::alertmanager::{Api, ExpectedMember, Listening, Metrics};
use crate::health::cause::{Cause, Context};
use crate::launcher::timers::{DEFAULT_PEER_TIMEOUT, PEER_TIMEOUT, forgets_failed_peers};
use crate::text::{self, duration};

/// Alertmanager's default.
const DEFAULT_GROUP_INTERVAL: Duration = Duration::from_mins(5);

/// The size of a cluster.
struct ClusterSize {
    /// The number of members that the file expects or that Alertmanager lists, whichever is larger.
    members: usize,
    /// The number of expected members that Alertmanager does not list. Alertmanager's metrics count
    /// these members as failed peers, so only failed peers beyond this number get a warning.
    absent_members: usize,
}

impl ClusterSize {
    fn of(config: &Config, member: &ExpectedMember) -> Self {
        let listed: BTreeSet<_> =
            member.member_list.iter().flatten().map(|(address, _)| address.ip()).collect();
        let peers = config.peers.iter().filter(|peer| peer.has_alertmanager);
        let peers: Vec<_> = peers.filter_map(|peer| config.address_of(peer)).collect();
        let absent_members = peers.iter().filter(|ip| !listed.contains(ip)).count();
        Self { members: listed.len().max(peers.len() + 1), absent_members }
    }
}

/// Returns the checks that need Alertmanager's API.
pub(super) fn checks(
    deployment: &Deployment,
    config: &Config,
    member: &ExpectedMember,
    listening: &Listening,
) -> Vec<Check> {
    let api = match &listening.api {
        Ok(api) => api,
        Err(reason) => {
            let members = if member.member_list.is_none() { ", members" } else { "" };
            let message = format!(
                "routes, receivers, alerts{members} and version not checked: its API {reason}"
            );
            if listening.is_password_wrong {
                return vec![Check::warning(Cause::WrongPassword, &message)];
            }
            let skipped = Check::skipped(message);
            // In a pod, that directory is the chart's ConfigMap.
            let is_pod = matches!(deployment, Deployment::Pod(_));
            return vec![match listening.missing_password_file.filter(|_| !is_pod) {
                Some(path) => {
                    skipped.with_fix(format!("save USER:PASSWORD in {path}, with mode 0600"))
                }
                None => skipped,
            }];
        }
    };
    let size = ClusterSize::of(config, member);
    let unchecked = |topic, error| Check::skipped(format!("{topic} not checked: {error}"));

    let mut checks = Vec::new();
    checks.extend(start_delay(member, listening.age));
    checks.extend(group_interval(member, &api.configuration, size.members));
    match &api.metrics {
        Ok(metrics) => {
            checks.extend(failed_peers(member, metrics, &size));
            checks.extend(failed_requests(metrics, listening.age));
            checks
                .extend(slow_requests(member, metrics, listening.age).filter(|_| size.members > 1));
        }
        Err(error) => checks.push(unchecked("failed peers and notifications", error)),
    }
    match &api.alerts {
        Ok(alerts) => checks.extend(replica_label(alerts)),
        Err(error) => checks.push(unchecked("alerts", error)),
    }

    if checks.is_empty() {
        checks.push(Check::passed(describe_checked(member, api, listening.age)));
    }
    let hash = api.metrics.as_ref().ok().and_then(|metrics| metrics.config_hash);
    let hash = hash.map(|hash| format!(", configuration hash {hash}")).unwrap_or_default();
    checks.push(Check::passed(format!("version {}{hash}", api.version)));
    checks
}

/// Lists the causes that [`checks`] has ruled out. It cannot detect other causes of duplicates.
fn describe_checked(member: &ExpectedMember, api: &Api, age: Option<Duration>) -> String {
    // Without a bucket, it has sent nothing yet.
    let is_timed = api
        .metrics
        .as_ref()
        .is_ok_and(|metrics| metrics.latencies.is_empty() || slow_limit(member, metrics).is_some());
    let slow = if is_timed { " or slow" } else { "" };
    // Say "stale peer addresses" rather than "failed peers": there may still be failed peers,
    // because each absent member is one.
    let checked = format!(
        "it has no short group_interval, stale peer addresses, failed{slow} notifications, or replica labels"
    );
    if member.flags.is_none() {
        format!("{checked}; not visible here: {PEER_TIMEOUT}, taken as 15 s, and {START_DELAY}")
    } else if age.is_none() && member.duration(START_DELAY).is_some() {
        format!("{checked}; not visible here: whether its {START_DELAY} has passed")
    } else {
        format!("{checked}, and no start delay")
    }
}

fn start_delay(member: &ExpectedMember, age: Option<Duration>) -> Option<Check> {
    let remaining_delay = member.duration(START_DELAY)?.checked_sub(age?)?;
    Some(Check::warning(Cause::StartDelay, &duration(remaining_delay.as_secs_f64())))
}

/// Warns if `group_interval` is no longer than the last member's wait for its turn to notify. The
/// group is then flushed again during that wait, and the member sends an outdated notification.
fn group_interval(member: &ExpectedMember, configuration: &str, members: usize) -> Option<Check> {
    let Some(interval) = shortest_group_interval(configuration) else {
        return Some(Check::skipped("group_interval not checked: its API shows no route"));
    };

    let wait = peer_timeout(member).saturating_mul(u32::try_from(members).ok()?.checked_sub(1)?);
    if members == 1 || interval > wait {
        return None;
    }

    let detail = format!(
        "{} s, and the last of {members} members waits {} s for its turn{}",
        interval.as_secs_f64(),
        wait.as_secs_f64(),
        timeout_assumption(member)
    );
    Some(Check::warning(Cause::ShortGroupInterval, &detail))
}

fn peer_timeout(member: &ExpectedMember) -> Duration {
    member.duration(PEER_TIMEOUT).unwrap_or(DEFAULT_PEER_TIMEOUT)
}

fn timeout_assumption(member: &ExpectedMember) -> String {
    match member.flags {
        Some(_) => String::new(),
        None => format!(", unless it has another {PEER_TIMEOUT}, which is not visible here"),
    }
}

/// Returns the shortest `group_interval` of all routes; `None` if there is no route.
///
/// No YAML parser is needed: the API serializes the loaded configuration itself, always with one
/// key per line.
fn shortest_group_interval(configuration: &str) -> Option<Duration> {
    let mut lines = configuration.lines().skip_while(|line| *line != "route:");
    lines.next()?;

    let mut root = DEFAULT_GROUP_INTERVAL;
    let mut children = Duration::MAX;
    for line in lines.take_while(|line| line.is_empty() || line.starts_with(' ')) {
        let Some((indent, value)) = line.split_once("group_interval: ") else { continue };
        // `parse_duration` rejects days and longer units. Such an interval is long enough in any
        // case.
        let interval = parse_duration(value).unwrap_or(Duration::MAX);
        if indent == "  " {
            root = interval;
        } else if indent.chars().all(|c| c == ' ' || c == '-') {
            children = children.min(interval);
        }
    }
    Some(root.min(children))
}

/// A migration leaves each member's old address among the failed peers. That asks for nothing if
/// they expire soon, and if there are no more of them than members.
fn failed_peers(member: &ExpectedMember, metrics: &Metrics, size: &ClusterSize) -> Option<Check> {
    let count = metrics.failed_peers.checked_sub(size.absent_members)?;
    let detail = match count {
        0 => return None,
        1 => "1 address".to_owned(),
        count => format!("{count} addresses"),
    };
    Some(match count <= size.members && member.flags.as_ref().is_some_and(forgets_failed_peers) {
        true => Check::note(format!(
            "it counts {detail} as failed, as after a migration; that ends within 10 minutes"
        )),
        false => Check::warning(Cause::FailedPeers, &detail),
    })
}

fn failed_requests(metrics: &Metrics, age: Option<Duration>) -> Option<Check> {
    if metrics.failed_requests.is_empty() {
        return None;
    }

    let requests = &metrics.failed_requests;
    let integrations = text::list(requests.keys().map(|name| name.escape_debug()));
    let detail = describe_requests(requests, age);
    let context = Context { peer: &integrations, detail: &detail, ..Context::default() };
    Some(Check::failed(Cause::FailingReceiver, context).into_warning())
}

/// Warns of requests that have outlasted the peer timeout. A member gossips a notification only
/// once the receiver has answered, so the next member has sent it too by then.
fn slow_requests(
    member: &ExpectedMember,
    metrics: &Metrics,
    age: Option<Duration>,
) -> Option<Check> {
    let timeout = peer_timeout(member).as_secs_f64();
    let limit = slow_limit(member, metrics)?;

    let mut requests = BTreeMap::<_, f64>::new();
    for bucket in &metrics.latencies {
        let slow = requests.entry(bucket.integration.clone()).or_default();
        if bucket.limit.is_infinite() {
            *slow += bucket.count;
        } else if bucket.limit == limit {
            *slow -= bucket.count;
        }
    }
    requests.retain(|_, count| *count > 0.0);

    (!requests.is_empty()).then(|| {
        let (requests, assumption) =
            (describe_requests(&requests, age), timeout_assumption(member));
        let detail = format!("{limit} s {requests}. The next member waits {timeout} s{assumption}");
        Check::warning(Cause::SlowReceiver, &detail)
    })
}

/// Returns the lowest latency bucket at or above the peer timeout; Alertmanager's last is 20 s. A
/// lower one would also count requests that were fast enough.
fn slow_limit(member: &ExpectedMember, metrics: &Metrics) -> Option<f64> {
    let slow = peer_timeout(member).as_secs_f64()..f64::INFINITY;
    let limits = metrics.latencies.iter().map(|bucket| bucket.limit);
    limits.filter(|limit| slow.contains(limit)).reduce(f64::min)
}

/// Returns a text such as "since its start 5 min ago: 3 to slack".
fn describe_requests(requests: &BTreeMap<String, f64>, age: Option<Duration>) -> String {
    let counts: Vec<_> = requests
        .iter()
        .map(|(name, count)| format!("{count} to {}", name.escape_debug()))
        .collect();
    let ago = age.map(|age| format!(" {} ago", duration(age.as_secs_f64()))).unwrap_or_default();
    format!("since its start{ago}: {}", counts.join(", "))
}

/// Warns of two alerts that are identical except for labels such as `replica` and
/// `prometheus_replica`.
fn replica_label(alerts: &[Labels]) -> Option<Check> {
    let is_replica = |name: &str| name.trim_end_matches('_').rsplit('_').next() == Some("replica");

    let mut seen = BTreeMap::new();
    for labels in alerts {
        let (replica, rest): (BTreeSet<_>, BTreeSet<_>) =
            labels.iter().partition(|(name, _)| is_replica(name));
        let Some(earlier) = seen.insert(rest, replica.clone()) else { continue };

        if let Some((label, _)) = replica.symmetric_difference(&earlier).next() {
            let name = labels.get("alertname").map_or("", String::as_str);
            let detail = format!("{name:?} differ only in the label {}", label.escape_debug());
            return Some(Check::warning(Cause::ReplicaLabel, &detail));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::super::scene::{after, flags, listed};
    use super::*;
    use crate::doctor::facts::alertmanager::LatencyBucket;

    #[test]
    fn group_interval_must_exceed_the_wait_of_the_last_member() {
        let with = |line| {
            after(|scene| {
                scene.api().configuration = "route:\n  group_interval: 15s\n".into();
                scene.member().flags = line;
            })
        };
        with(Some(flags("")))
            .warns(Cause::ShortGroupInterval, "the last of 2 members waits 15 s for its turn\n");
        with(None).warns(Cause::ShortGroupInterval, "which is not visible here");
        with(Some(flags("--cluster.peer-timeout=5s"))).passes("no short group_interval");
    }

    #[test]
    fn start_delay_counts_from_the_start() {
        let with = |line| after(|scene| scene.member().flags = Some(flags(line)));
        with("--dispatch.start-delay=90s").warns(Cause::StartDelay, "for another 30 s");
        with("--dispatch.start-delay=30s").passes("no start delay");
    }

    #[test]
    fn failed_peer_is_stale_only_if_no_member_is_absent() {
        after(|scene| scene.metrics().failed_peers = 1).warns(Cause::FailedPeers, "1 address");
        after(|scene| {
            scene.metrics().failed_peers = 1;
            scene.member().member_list = listed(&["10.99.0.1:9094"]);
        })
        .warns(Cause::NoOtherMember, "");
    }

    #[test]
    fn old_addresses_are_a_note_if_they_expire_soon() {
        let with = |count, timeout| {
            after(|scene| {
                scene.metrics().failed_peers = count;
                scene.member().flags =
                    Some(flags(&format!("--cluster.reconnect-timeout={timeout}")));
            })
        };
        with(2, "300s").notes("it counts 2 addresses as failed");
        for (count, timeout) in [(3, "300s"), (1, "6h"), (1, "0s")] {
            with(count, timeout).warns(Cause::FailedPeers, "as failed");
        }
    }

    #[test]
    fn failed_notifications_are_counted_by_integration() {
        after(|scene| _ = scene.metrics().failed_requests.insert("slack".into(), 3.0))
            .warns(
                Cause::FailingReceiver,
                "Alertmanager: pages through slack are not being delivered",
            )
            .says("3 to slack");
    }

    #[test]
    fn slow_requests_are_counted_from_the_lowest_bucket_at_or_above_the_peer_timeout() {
        let with = |line| {
            after(|scene| {
                scene.member().flags = Some(flags(line));
                let buckets =
                    [(5.0, 1.0), (10.0, 2.0), (15.0, 4.0), (20.0, 8.0), (f64::INFINITY, 9.0)];
                let bucket =
                    |(limit, count)| LatencyBucket { integration: "slack".into(), limit, count };
                scene.metrics().latencies = buckets.map(bucket).into();
            })
        };
        with("").warns(Cause::SlowReceiver, "over 15 s").says("5 to slack");
        with("--cluster.peer-timeout=7s")
            .warns(Cause::SlowReceiver, "over 10 s")
            .says("7 to slack");
        with("--cluster.peer-timeout=20s").warns(Cause::SlowReceiver, "1 to slack");
        with("--cluster.peer-timeout=21s").passes("failed notifications").omits("slow");
    }

    #[test]
    fn what_the_api_has_not_sent_is_not_passed() {
        after(|scene| scene.listening().api = Err("requires TLS".into()))
            .skips("its API requires TLS");
        after(|scene| scene.api().metrics = Err("slow".into())).skips("not checked: slow");
        after(|scene| scene.api().alerts = Err("slow".into())).skips("alerts not checked");
        after(|scene| scene.api().configuration.clear()).skips("shows no route");
    }

    #[test]
    fn shortest_group_interval_is_that_of_any_route() {
        for (route, seconds) in [
            ("  receiver: a", 300),
            ("  group_interval: 1h30m", 5400),
            ("  group_interval: 1d\n  routes:\n  - group_interval: 10m", 600),
            (
                "  routes:\n  - receiver: a\n    routes:\n    - continue: false\n      group_interval: 10s",
                10,
            ),
            ("  matchers:\n  - 'note=\"group_interval: 1s\"'", 300),
        ] {
            let text =
                format!("global:\n  a: b\nroute:\n{route}\nreceivers:\n  group_interval: 1s\n");
            assert_eq!(
                shortest_group_interval(&text),
                Some(Duration::from_secs(seconds)),
                "{route}"
            );
        }
        assert_eq!(shortest_group_interval(""), None);
    }

    #[test]
    fn only_a_replica_label_makes_two_alerts_the_same() {
        let warns = |alerts: [&[(&str, &str)]; 2]| {
            let own = |(name, value): &(&str, &str)| (name.to_string(), value.to_string());
            replica_label(&alerts.map(|labels| labels.iter().map(own).collect())).is_some()
        };
        for name in ["replica", "prometheus_replica", "__replica__"] {
            assert!(warns([&[(name, "a")], &[(name, "b")]]), "{name}");
            assert!(warns([&[(name, "a")], &[]]), "{name}");
            assert!(!warns([&[(name, "a"), ("job", "a")], &[(name, "b"), ("job", "b")]]), "{name}");
        }
        for name in ["replicaset", "replica_name", "instance", "site"] {
            assert!(!warns([&[(name, "a")], &[(name, "b")]]), "{name}");
        }
    }
}
