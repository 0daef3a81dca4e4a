//! Joins the outage logs of all machines into one report about a time window.
//!
//! Where logs disagree about a time, the cause of the higher rank is reported. A cause is reported
//! only for times at which some machine recorded it, and a time that no log covers is never
//! reported as healthy.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use serde::Serialize;

use super::history::{History, KILLED, MachineHistory, Outage, STOPPED};
use super::log::MIN_OUTAGE;
use crate::health::cause::{Cause, Context, Observation, Rank};
use crate::tunnel::PublicKey;

// All times are Unix times or durations, in seconds.

/// How far the start or the end of one outage can differ between two logs.
const MAX_SKEW: u64 = 10;
/// The longest time between the last heartbeat on disk and a crash. A stored log may have only one
/// heartbeat per minute.
const MAX_HEARTBEAT_AGE: u64 = 120;
/// The placeholder for the end time of an ongoing outage.
const ONGOING: u64 = u64::MAX;

/// The time range that a report covers.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Window {
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// The moment that the user asked about. If the logs do not reach back to this moment, the
    /// report never says "healthy".
    pub(crate) at: u64,
    /// True if `to` is the present.
    pub(crate) is_current: bool,
}

/// The outages in a [`Window`]. `doctor --at --json` prints it, so the field names are a stable
/// interface.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct OutageReport {
    /// The start of the window, or the later time from which the logs cover all tunnels.
    pub(crate) from: u64,
    pub(crate) to: u64,
    /// False if there was an outage, or if that is unknown.
    #[serde(rename = "whole")]
    pub(crate) is_healthy: bool,
    pub(crate) outages: Vec<ReportedOutage>,
    /// Series of outages that began before the window and ended after it, and whose individual
    /// times are unknown.
    pub(crate) undated: Vec<ReportedOutage>,
    /// Machines that have not responded.
    pub(crate) missing: Vec<String>,
    /// The number of outages that did not fit into a machine's response, by machine name.
    pub(crate) more: BTreeMap<String, usize>,
    /// The start of a machine's log, by machine name, if the log begins after the start of the
    /// window.
    pub(crate) begins: BTreeMap<String, u64>,
}

/// An outage of one machine, or of the tunnel between two.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ReportedOutage {
    pub(crate) machines: Vec<String>,
    pub(crate) from: u64,
    /// True if `from` is only the last recorded activity before a crash.
    pub(crate) may_start_later: bool,
    /// The end of the outage; `None` if the outage is ongoing.
    pub(crate) to: Option<u64>,
    /// The number of outages between `from` and `to`. It exceeds 1 only for a series without
    /// individual times.
    pub(crate) times: u32,
    /// The label of the [`Cause`]; `None` if the cause is unknown.
    pub(crate) cause: Option<&'static str>,
    pub(crate) reason: String,
}

impl OutageReport {
    /// Fetches the logs of all machines, and joins them. `fetch` returns their outages between two
    /// times.
    pub(crate) fn collect<E>(
        window: Window,
        fetch: impl Fn(u64, u64) -> Result<Vec<MachineHistory>, E>,
    ) -> Result<Self, E> {
        // Fetch a little more than the window, because an outage just outside the window can
        // explain an outage inside it.
        let range = window.from.saturating_sub(MAX_SKEW)..window.to + MAX_SKEW;
        let logs = fetch(range.start, range.end)?;

        let wider_range = widen_to_crashes(range.clone(), &logs);
        // Fetch the wider range too. Keep the narrower result if that request fails, or returns
        // fewer complete logs.
        if wider_range != range
            && let Ok(wider_logs) = fetch(wider_range.start, wider_range.end)
            && count_complete(&wider_logs) >= count_complete(&logs)
        {
            return Ok(Self::join(&wider_logs, wider_range, window));
        }
        Ok(Self::join(&logs, range, window))
    }

    /// Joins logs into a report. `fetched_range` is the time range for which the logs were
    /// requested.
    pub(crate) fn join(logs: &[MachineHistory], fetched_range: Range<u64>, window: Window) -> Self {
        let logs = Logs { logs, fetched_range };
        let machine_outages = logs.machine_outages();
        let mut claims = logs.tunnel_outages(&machine_outages);
        claims.extend(machine_outages);
        claims.retain(|claim| claim.span.start <= window.to && claim.span.end >= window.from);

        let (mut outages, undated): (Vec<_>, Vec<_>) =
            logs.series(window).into_iter().partition(|series| {
                let has_ended = series.to.map_or(window.is_current, |to| to <= window.to);
                series.from >= window.from || has_ended
            });
        outages.extend(claims.into_iter().map(Claim::into_outage));
        outages.sort_by(|a, b| (a.from, &a.machines).cmp(&(b.from, &b.machines)));

        let covered_from = logs.covered_from().filter(|from| *from <= window.to);
        let mut report = Self {
            from: covered_from.unwrap_or_default().max(window.from),
            to: window.to,
            is_healthy: outages.is_empty() && covered_from.is_some_and(|from| from <= window.at),
            outages,
            undated,
            missing: Vec::new(),
            more: BTreeMap::new(),
            begins: BTreeMap::new(),
        };

        for log in logs.logs {
            let Some(history) = &log.history else {
                report.missing.push(label(log));
                continue;
            };
            if history.more > 0 {
                report.more.insert(label(log), history.more);
            }
            if history.since > window.from {
                report.begins.insert(label(log), history.since);
            }
        }
        report
    }
}

/// Extends a range to cover every time at which a crash in these logs can have happened.
///
/// A machine knows only its last heartbeat before a crash. Its peers' logs have the exact time.
fn widen_to_crashes(mut range: Range<u64>, logs: &[MachineHistory]) -> Range<u64> {
    for crash in logs.iter().flat_map(outages).filter(|outage| outage.reason == KILLED) {
        let latest = span(crash).end.min(crash.from + MAX_HEARTBEAT_AGE);
        range.start = range.start.min(crash.from);
        range.end = range.end.max(latest);
    }
    range
}

/// Returns the number of machines that have responded with all their outages.
fn count_complete(logs: &[MachineHistory]) -> usize {
    logs.iter().flat_map(|log| &log.history).filter(|history| history.more == 0).count()
}

/// An outage according to a single log.
#[derive(Clone, Debug)]
struct Claim {
    /// One machine, or both ends of a tunnel in alphabetical order.
    machines: Vec<String>,
    span: Range<u64>,
    may_start_later: bool,
    /// The cause; `None` if the log has a reason that only a newer version knows.
    cause: Option<Cause>,
    message: String,
}

impl Claim {
    /// Creates the claim for an outage that `observer` has recorded about `peer`, or about itself.
    fn new(observer: &str, peer: Option<&str>, outage: &Outage) -> Self {
        let observation = Observation::from_label(&outage.reason);
        let cause = observation.as_ref().map(|observation| observation.cause);

        // A missing interface is logged once for each peer, but is an outage of the observer alone.
        // Omit the peer, so that the claims for all peers merge into one.
        let peer = peer.filter(|_| cause != Some(Cause::NoInterface));
        let mut machines: Vec<_> = peer.into_iter().chain([observer]).map(str::to_owned).collect();
        machines.sort();

        let message = match observation {
            Some(observation) => observation.message(observer, peer.unwrap_or_default()),
            None => format!("{observer} reports \"{}\"", outage.reason.replace('_', " ")),
        };
        Self { machines, span: span(outage), may_start_later: false, cause, message }
    }

    fn rank(&self) -> Rank {
        self.cause.map_or(Rank::Identified, Cause::rank)
    }

    fn into_outage(self) -> ReportedOutage {
        ReportedOutage {
            machines: self.machines,
            from: self.span.start,
            may_start_later: self.may_start_later,
            to: Some(self.span.end).filter(|end| *end != ONGOING),
            times: 1,
            cause: self.cause.map(Cause::label),
            reason: self.message,
        }
    }
}

/// Evidence from a peer's log about a machine that has a gap in its own log.
struct PeerEvidence {
    /// The last moment within the gap at which the peer was still receiving from the machine.
    last_heard: Option<u64>,
    /// The starts of the peer's outages with the machine.
    outage_starts: Vec<u64>,
}

/// The logs of all machines. A machine is identified by its name, which survives a key rotation.
struct Logs<'a> {
    logs: &'a [MachineHistory],
    fetched_range: Range<u64>,
}

impl Logs<'_> {
    /// Returns the times in which a machine had no interface, or did not run hushwire.
    fn machine_outages(&self) -> Vec<Claim> {
        let mut claims = Vec::new();
        for (log, outage) in self.exact_outages() {
            let claim = self.claim(log, outage);
            if claim.machines.len() != 1 {
                continue;
            }

            let is_inferred = outage.peer.is_none() && outage.reason != STOPPED;
            if is_inferred {
                claims.extend(self.corroborate(log, claim));
            } else {
                claims.push(claim);
            }
        }
        coalesce(claims)
    }

    /// Shortens a gap in a machine's log to the time in which no peer received anything from that
    /// machine. Returns `None` if too little of the gap remains to count as an outage.
    ///
    /// A gap can overstate the downtime. After a crash it starts at the last heartbeat on disk, and
    /// setting the clock ahead leaves a gap without any downtime.
    fn corroborate(&self, log: &MachineHistory, mut gap: Claim) -> Option<Claim> {
        let name = label(log);
        let peers = self.logs.iter().filter(|peer| peer.public_key != log.public_key);
        let evidence: Vec<_> = peers
            .filter_map(exact_record)
            .map(|history| self.peer_evidence(history, &name, &gap.span))
            .collect();

        if let Some(last_heard) = evidence.iter().filter_map(|peer| peer.last_heard).max() {
            gap.span.start = last_heard;
        }

        let mut losses = evidence.iter().flat_map(|peer| &peer.outage_starts);
        let is_confirmed = losses.any(|at| at.abs_diff(gap.span.start) <= MIN_OUTAGE);
        gap.may_start_later = gap.cause == Some(Cause::Killed) && !is_confirmed;

        (length(&gap.span) >= MIN_OUTAGE && gap.span.start < self.fetched_range.end).then_some(gap)
    }

    /// Returns the evidence in a peer's history about a machine that has a gap in its log.
    fn peer_evidence(&self, history: &History, machine: &str, gap: &Range<u64>) -> PeerEvidence {
        let mut outage_starts = Vec::new();
        let mut silences = Vec::new();
        for outage in &history.outages {
            let rank = Observation::from_label(&outage.reason).map(|seen| seen.cause.rank());
            let is_tunnel_up = matches!(rank, Some(Rank::Symptom | Rank::Located));
            match outage.peer {
                // The peer's own hushwire was not running, so it received nothing.
                None => silences.push(span(outage)),
                Some(key) if !is_tunnel_up && self.name(&key) == machine => {
                    outage_starts.push(outage.from);
                    silences.push(span(outage));
                }
                Some(_) => {}
            }
        }

        let start = gap.start.max(history.since).max(self.fetched_range.start);
        let observed_span = start..gap.end.min(self.fetched_range.end);
        // A short span between two outages does not prove that the peer received anything, because
        // outages shorter than `MIN_OUTAGE` are not logged.
        let is_proof = |span: &Range<u64>| span.start == gap.start || length(span) > MIN_OUTAGE;
        let receiving_spans = subtract(observed_span, &silences).into_iter().filter(is_proof);

        PeerEvidence { last_heard: receiving_spans.map(|span| span.end).max(), outage_starts }
    }

    /// Returns the outages of each tunnel, except for the times in which a machine at either end
    /// was itself down.
    fn tunnel_outages(&self, machine_outages: &[Claim]) -> Vec<Claim> {
        let mut tunnels: BTreeMap<Vec<String>, Vec<Claim>> = BTreeMap::new();
        for (log, outage) in self.exact_outages() {
            let claim = self.claim(log, outage);
            if claim.machines.len() == 2 {
                tunnels.entry(claim.machines.clone()).or_default().push(claim);
            }
        }

        let mut resolved = Vec::new();
        for (ends, claims) in tunnels {
            let machine_downtimes: Vec<_> = machine_outages
                .iter()
                .filter(|outage| outage.machines.iter().all(|name| ends.contains(name)))
                .map(|outage| outage.span.clone())
                .collect();
            resolved.extend(join_tunnel_claims(coalesce(claims), &machine_downtimes));
        }
        resolved
    }

    /// Returns each outage whose exact times are known, together with the log that contains it.
    fn exact_outages(&self) -> impl Iterator<Item = (&MachineHistory, &Outage)> {
        let all = self.logs.iter().flat_map(|log| outages(log).map(move |outage| (log, outage)));
        all.filter(|(_, outage)| outage.times <= 1)
    }

    fn claim(&self, log: &MachineHistory, outage: &Outage) -> Claim {
        let peer = outage.peer.map(|key| self.name(&key));
        Claim::new(&label(log), peer.as_deref(), outage)
    }

    /// Returns the series of outages in the window. A stored log may have a series as one
    /// entry, without the individual times and reasons.
    fn series(&self, window: Window) -> Vec<ReportedOutage> {
        let mut found: Vec<ReportedOutage> = Vec::new();
        for log in self.logs {
            for outage in outages(log).filter(|outage| outage.times > 1) {
                let claim = self.claim(log, outage);
                let is_same = |series: &ReportedOutage| {
                    series.machines == claim.machines
                        && series.from.abs_diff(outage.from) <= MAX_SKEW
                };
                if outage.overlaps(window.from, window.to) && !found.iter().any(is_same) {
                    found.push(ReportedOutage {
                        times: outage.times,
                        cause: None,
                        reason: "their exact times and causes were not recorded".to_owned(),
                        ..claim.into_outage()
                    });
                }
            }
        }
        found
    }

    /// Returns the time from which each tunnel is in the log of at least one of its ends.
    fn covered_from(&self) -> Option<u64> {
        let since = |log| exact_record(log).map_or(ONGOING, |history| history.since);
        let mut starts: Vec<_> = self.logs.iter().map(since).collect();
        starts.sort_unstable();
        // Take the second-latest start: the tunnels of the machine whose log begins last are
        // covered by its peers' logs.
        starts.get(starts.len().saturating_sub(2)).copied()
    }

    /// Returns the name of the machine with this key, or else the key itself. The name of a machine
    /// that has since been removed is taken from the recorded outages.
    fn name(&self, key: &PublicKey) -> String {
        if let Some(log) = self.logs.iter().find(|log| log.public_key == *key) {
            return label(log);
        }

        let recorded = self.logs.iter().flat_map(outages);
        let mut with_peer = recorded.filter(|outage| outage.peer == Some(*key));
        with_peer.find_map(|outage| outage.name.clone()).unwrap_or_else(|| key.to_string())
    }
}

/// Joins the claims of both ends of a tunnel. `machine_downtimes` has the periods in which either
/// machine itself was down. The result omits these periods.
fn join_tunnel_claims(mut claims: Vec<Claim>, machine_downtimes: &[Range<u64>]) -> Vec<Claim> {
    claims.extend(mutual_silences(&claims));
    // Higher ranks take precedence. The other sort keys break ties, so that every machine produces
    // the same report.
    claims.sort_by_key(|claim| (Reverse(claim.rank()), claim.span.start, claim.message.clone()));

    let mut outages: Vec<Claim> = Vec::new();
    for claim in claims {
        let covered_spans =
            machine_downtimes.iter().chain(outages.iter().map(|outage| &outage.span));
        let covered_spans: Vec<_> = covered_spans.cloned().collect();
        for rest in subtract(claim.span.clone(), &covered_spans) {
            // Tolerate less skew before a machine's downtime than elsewhere: a peer notices a
            // stopped machine at once, but may take a while to reconnect.
            let precedes_downtime =
                machine_downtimes.iter().any(|downtime| downtime.start == rest.end);
            let skew = if precedes_downtime { MIN_OUTAGE } else { MAX_SKEW };
            if rest == claim.span || length(&rest) > skew {
                outages.push(Claim { span: rest, ..claim.clone() });
                continue;
            }

            // Only a short part of this claim is not covered yet. That means that one end saw the
            // same outage begin a little earlier or end a little later. Extend that outage instead
            // of adding another.
            let is_same = |outage: &&mut Claim| {
                let touches = outage.span.start == rest.end || outage.span.end == rest.start;
                touches && !intersect(&outage.span, &claim.span).is_empty()
            };
            if let Some(same) = outages.iter_mut().find(is_same) {
                same.span = same.span.start.min(rest.start)..same.span.end.max(rest.end);
            }
        }
    }
    coalesce(outages)
}

/// Returns the times in which each end of a tunnel found the other silent.
fn mutual_silences(claims: &[Claim]) -> Vec<Claim> {
    let silences = || claims.iter().filter(|claim| claim.cause == Some(Cause::Silent));

    let mut mutual = Vec::new();
    for silence in silences() {
        let [first, second] = &silence.machines[..] else { continue };
        // Each end of the tunnel words its claim differently. So `<` on the messages pairs only
        // claims of opposite ends, and visits each pair once.
        for opposite in silences().filter(|claim| silence.message < claim.message) {
            let span = intersect(&silence.span, &opposite.span);
            if !span.is_empty() {
                let cause = Cause::BothDirections;
                let message = cause.message(Context::between(first, second));
                mutual.push(Claim { span, cause: Some(cause), message, ..silence.clone() });
            }
        }
    }
    mutual
}

/// Merges equal claims that overlap or touch.
fn coalesce(mut claims: Vec<Claim>) -> Vec<Claim> {
    claims.sort_by_key(|claim| (claim.machines.clone(), claim.message.clone(), claim.span.start));

    let mut merged: Vec<Claim> = Vec::new();
    for claim in claims {
        if let Some(last) = merged.last_mut()
            && last.machines == claim.machines
            && last.message == claim.message
            && claim.span.start <= last.span.end
        {
            last.span.end = last.span.end.max(claim.span.end);
        } else {
            merged.push(claim);
        }
    }
    merged
}

/// Returns the parts of a span that are in none of the others.
fn subtract(span: Range<u64>, others: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut parts = vec![span];
    for other in others {
        let split = |part: Range<u64>| {
            [part.start..part.end.min(other.start), part.start.max(other.end)..part.end]
        };
        parts = parts.into_iter().flat_map(split).filter(|part| !part.is_empty()).collect();
    }
    parts.retain(|part| !part.is_empty());
    parts
}

fn intersect(one: &Range<u64>, other: &Range<u64>) -> Range<u64> {
    one.start.max(other.start)..one.end.min(other.end)
}

fn length(span: &Range<u64>) -> u64 {
    span.end.saturating_sub(span.start)
}

/// Returns the time span of an outage, which is at least one second long.
fn span(outage: &Outage) -> Range<u64> {
    outage.from..outage.to.map_or(ONGOING, |to| to.max(outage.from.saturating_add(1)))
}

/// Returns a machine's history, unless the history is truncated or has outages without exact times.
fn exact_record(log: &MachineHistory) -> Option<&History> {
    let history = log.history.as_ref()?;
    (history.more == 0 && history.outages.iter().all(|outage| outage.times <= 1)).then_some(history)
}

fn outages(log: &MachineHistory) -> impl Iterator<Item = &Outage> {
    log.history.iter().flat_map(|history| &history.outages)
}

fn label(log: &MachineHistory) -> String {
    log.name.clone().unwrap_or_else(|| log.public_key.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::outages::history::PAUSED;
    use crate::tunnel::KEY_LEN;

    const WINDOW: Window = Window { from: 1000, to: 1660, at: 1300, is_current: false };

    fn key(number: u8) -> PublicKey {
        PublicKey::from_bytes([number; KEY_LEN])
    }

    /// Returns the log of a machine: peer (0 for itself), start, end (0 if ongoing) and reason of
    /// each outage.
    fn log(number: u8, outages: &[(u8, u64, u64, &str)]) -> MachineHistory {
        let outage = |&(peer, from, to, reason): &(u8, u64, u64, &str)| Outage {
            peer: (peer > 0).then(|| key(peer)),
            name: None,
            from,
            to: (to > 0).then_some(to),
            times: 1,
            reason: reason.to_owned(),
        };
        let history = History { since: 0, outages: outages.iter().map(outage).collect(), more: 0 };
        MachineHistory {
            name: Some(format!("m{number}")),
            public_key: key(number),
            history: Some(history),
        }
    }

    fn missing(number: u8) -> MachineHistory {
        MachineHistory { history: None, ..log(number, &[]) }
    }

    fn with(mut log: MachineHistory, edit: impl FnOnce(&mut History)) -> MachineHistory {
        edit(log.history.as_mut().unwrap());
        log
    }

    fn report(logs: &[MachineHistory]) -> OutageReport {
        let fetch = |from, to| {
            let cut = |log: &MachineHistory| with_record(log, |it| it.between(from, to));
            Ok::<_, ()>(logs.iter().map(cut).collect())
        };
        OutageReport::collect(WINDOW, fetch).unwrap()
    }

    fn with_record(log: &MachineHistory, map: impl Fn(&History) -> History) -> MachineHistory {
        MachineHistory { history: log.history.as_ref().map(map), ..log.clone() }
    }

    /// Returns a line for each outage, which must be the same whichever machine asks.
    #[track_caller]
    fn lines(logs: &[MachineHistory]) -> Vec<String> {
        let line = |it: &ReportedOutage| {
            let to = it.to.map_or("now".to_owned(), |to| to.to_string());
            let mark = if it.may_start_later { "?" } else { "" };
            format!("{} {}{mark}-{to} {}", it.machines.join("+"), it.from, it.cause.unwrap_or("?"))
        };
        let lines = |logs: &[_]| report(logs).outages.iter().map(line).collect::<Vec<_>>();
        assert_eq!(lines(logs), lines(&logs.iter().rev().cloned().collect::<Vec<_>>()));
        lines(logs)
    }

    #[test]
    fn both_ends_make_one_outage_with_the_cause_of_the_higher_rank() {
        let one = log(1, &[(2, 1150, 1190, "silent")]);
        let joined = |other| lines(&[one.clone(), other, missing(3)]);
        assert_eq!(joined(missing(2)), ["m1+m2 1150-1190 silent"]);
        assert_eq!(joined(log(2, &[(1, 1155, 1192, "deaf")])), ["m1+m2 1150-1192 one_direction"]);
        assert_eq!(
            joined(log(2, &[(1, 1152, 1189, "silent")])),
            ["m1+m2 1150-1190 both_directions"]
        );
        assert_eq!(joined(log(2, &[(1, 1152, 1189, "no_route")])), ["m1+m2 1150-1190 no_route"]);
        let later = log(2, &[(1, 1300, 0, "new_reason")]);
        assert_eq!(joined(later.clone()), ["m1+m2 1150-1190 silent", "m1+m2 1300-now ?"]);
        assert_eq!(report(&[later, missing(1)]).outages[0].reason, "m2 reports \"new reason\"");
    }

    #[test]
    fn outages_in_quick_succession_keep_their_own_times_and_causes() {
        let one = log(1, &[(2, 1100, 1160, "firewall_in"), (2, 1165, 1172, "silent")]);
        let two = log(2, &[(1, 1104, 1162, "firewall_there"), (1, 1166, 1172, "silent")]);
        let expected = ["m1+m2 1100-1162 firewall_in", "m1+m2 1165-1172 both_directions"];
        assert_eq!(lines(&[one, two]), expected);
    }

    #[test]
    fn power_cut_after_a_firewall_is_not_blamed_on_the_firewall() {
        let one = log(1, &[(2, 1100, 1200, "firewall_there"), (2, 1200, 1402, "silent")]);
        let expected = ["m1+m2 1100-1200 connections_unanswered", "m1+m2 1200-1402 silent"];
        assert_eq!(lines(&[one.clone(), missing(2)]), expected);
        // When m2 crashed, the last heartbeat on its disk was half a minute old.
        let two = log(2, &[(1, 1100, 1170, "firewall_in"), (0, 1170, 1400, KILLED)]);
        let lines = lines(&[one, two]);
        assert_eq!(lines[0], "m1+m2 1100-1170 firewall_in");
        assert_eq!(lines[1..], ["m1+m2 1170-1200 connections_unanswered", "m2 1200-1400 killed"]);
    }

    #[test]
    fn missing_interface_is_one_outage_and_explains_what_the_peers_saw() {
        let one = log(1, &[(2, 1200, 1213, "no_interface"), (3, 1200, 1213, "no_interface")]);
        let two = log(2, &[(1, 1205, 1216, "firewall_there")]);
        assert_eq!(lines(&[one, two, log(3, &[])]), ["m1 1200-1213 no_interface"]);
    }

    #[test]
    fn downtime_explains_only_its_own_time() {
        let stopped = log(3, &[(0, 1148, 1398, STOPPED)]);
        let peer = |number, from, to| log(number, &[(3, from, to, "silent")]);
        let expected = ["m3 1148-1398 stopped"];
        assert_eq!(lines(&[peer(1, 1147, 1400), peer(2, 1150, 1405), stopped.clone()]), expected);
        let expected = ["m1+m3 1140-1148 silent", "m3 1148-1398 stopped", "m1+m3 1398-1500 silent"];
        assert_eq!(lines(&[peer(1, 1140, 1500), stopped]), expected);
    }

    #[test]
    fn crash_starts_when_a_peer_last_heard_the_machine() {
        let killed = log(2, &[(0, 1100, 1398, KILLED)]);
        let lost = (2, 1146, 1400, "silent");
        assert_eq!(lines(&[log(1, &[lost]), killed.clone()]), ["m2 1146-1398 killed"]);
        let earlier = log(1, &[(2, 1095, 1110, "silent"), lost]);
        assert_eq!(lines(&[earlier, killed.clone()])[1], "m2 1146-1398 killed");
        // m3 had already lost m2 before the crash.
        let cut_off = log(3, &[(2, 900, 1400, "silent")]);
        let expected = ["m2+m3 900-1146 silent", "m2 1146-1398 killed"];
        assert_eq!(lines(&[log(1, &[lost]), killed.clone(), cut_off]), expected);
        // m2 was back before its peer noticed the crash.
        assert_eq!(lines(&[log(1, &[]), killed]), [""; 0]);
    }

    #[test]
    fn crash_is_dated_alike_from_every_window() {
        let crash =
            |from, lost, to| [log(1, &[(2, lost, to, "silent")]), log(2, &[(0, from, to, KILLED)])];
        assert_eq!(lines(&crash(100, 146, 5000)), ["m2 146-5000 killed"]);
        assert_eq!(lines(&crash(1640, 1686, 5000)), [""; 0]);
    }

    #[test]
    fn crash_of_all_machines_starts_at_an_uncertain_time() {
        // m1 boots first, and cannot tell when m2 went down.
        let one = log(1, &[(0, 110, 170, KILLED), (2, 171, 1400, "silent")]);
        assert_eq!(lines(&[one, log(2, &[(0, 100, 1398, KILLED)])]), ["m2 110?-1398 killed"]);
    }

    #[test]
    fn step_of_the_clock_is_no_outage_but_a_pause_is() {
        let paused = log(2, &[(0, 100, 1400, PAUSED)]);
        assert!(report(&[log(1, &[]), paused.clone()]).is_healthy);
        let noticed = log(1, &[(2, 100, 1401, "silent")]);
        assert_eq!(lines(&[noticed, paused]), ["m2 100-1400 paused"]);
    }

    #[test]
    fn machine_is_recognized_by_its_name_after_a_key_rotation() {
        let old_key = log(1, &[(9, 1150, 1200, "silent")]);
        let one = with(old_key, |it| it.outages[0].name = Some("m2".to_owned()));
        assert_eq!(lines(&[one, log(2, &[(0, 1150, 1199, STOPPED)])]), ["m2 1150-1199 stopped"]);
    }

    #[test]
    fn series_of_version_0_3_claims_no_outage_in_its_middle() {
        let series = |number, peer, from| {
            with(log(number, &[(peer, from, 2000, "firewall_in")]), |it| it.outages[0].times = 4)
        };
        let unknown = report(&[series(1, 2, 500), series(2, 1, 502)]);
        assert_eq!(
            (unknown.is_healthy, unknown.outages.len(), unknown.undated.len()),
            (false, 0, 1)
        );
        assert!(report(&[series(1, 2, 500), log(2, &[])]).is_healthy, "the other end knows");
        assert_eq!(lines(&[series(1, 2, 1500), log(2, &[])]), ["m1+m2 1500-2000 ?"]);
    }

    #[test]
    fn report_is_healthy_only_if_logs_cover_every_tunnel_at_the_time() {
        let begins = |number, since| with(log(number, &[]), |it| it.since = since);
        let verdict = |logs: &[MachineHistory]| (report(logs).is_healthy, report(logs).from);
        assert_eq!(verdict(&[log(1, &[]), log(2, &[]), missing(3)]), (true, 1000));
        assert_eq!(verdict(&[log(1, &[]), missing(2), missing(3)]), (false, 1000));
        assert_eq!(verdict(&[begins(1, 1200)]), (true, 1200));
        assert_eq!(verdict(&[begins(1, 1400), begins(2, 1400)]), (false, 1400));
        assert_eq!(verdict(&[log(1, &[]), begins(2, 1400)]), (true, 1000));
        assert_eq!(verdict(&[log(1, &[]), begins(2, 1200), begins(3, 1500)]), (true, 1200));
        assert_eq!(verdict(&[log(1, &[]), begins(2, 1400), begins(3, 1500)]), (false, 1400));
        assert_eq!(verdict(&[with(log(1, &[]), |it| it.more = 1), missing(2)]), (false, 1000));
    }
}
