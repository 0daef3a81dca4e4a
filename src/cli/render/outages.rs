//! Formats the report of `hushwire doctor --at`.

use jiff::tz::TimeZone;

use crate::health::outages::report::{OutageReport, ReportedOutage, Window};
use crate::text::{self, time, wrap};

/// Returns the window, each outage with its cause, and the gaps in the logs.
pub(crate) fn render(report: &OutageReport, window: Window, zone: &TimeZone) -> String {
    let time = |unix| time::format(unix, window.from, zone);
    let mut lines = vec![format!("window: {}", time::format_range(window.from, window.to, zone))];
    let outages = report.outages.iter().chain(&report.undated);
    lines.extend(outages.map(|outage| describe(outage, time)));
    for (machine, more) in &report.more {
        lines.push(format!(
            "{machine} has {more} more in its log; run this command there to see them"
        ));
    }
    if let Some((machine, since)) = report.begins.iter().min_by_key(|(_, since)| **since) {
        let since = time(*since);
        lines.push(match report.begins.len() {
            1 => format!("the outage log of {machine} begins at {since}"),
            count => format!("the outage logs of {count} machines begin at {since} or later"),
        });
    }
    for machine in &report.missing {
        lines.push(format!("{machine} did not answer: its outage log is missing from this report"));
    }
    if report.is_healthy {
        lines.push(verdict(report, window, zone));
    }
    wrap::lines(&lines.join("\n"))
}

/// Returns the conclusion, in one line.
pub(crate) fn verdict(report: &OutageReport, window: Window, zone: &TimeZone) -> String {
    let time = |unix| time::format(unix, window.from, zone);
    match report.outages.iter().fold(0, |sum: u32, outage| sum.saturating_add(outage.times)) {
        0 if report.is_healthy => {
            format!("no outage between {} and {}", time(report.from), time(report.to))
        }
        0 => "no log covers that time: whether there was an outage is unknown".to_owned(),
        // Give no count if an entry aggregates several outages, because some of those outages may
        // be outside the window.
        count if count as usize > report.outages.len() => "outages in this window".to_owned(),
        1 => "1 outage in this window".to_owned(),
        count => format!("{count} outages in this window"),
    }
}

fn describe(outage: &ReportedOutage, time: impl Fn(u64) -> String) -> String {
    let count = match outage.times {
        1 => "outage".to_owned(),
        times => format!("{times} outages"),
    };
    let machines = match &outage.machines[..] {
        [machine] => format!("of {machine}"),
        ends => format!("between {}", text::list(ends)),
    };
    let from = time(outage.from);
    let from =
        if outage.may_start_later { format!("{from} or later (last heartbeat)") } else { from };
    let to = outage.to.map_or("now".to_owned(), time);
    format!("{count} {machines} from {from} to {to}:\n  {}", outage.reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::outages::history::{History, KILLED, MachineHistory, Outage};
    use crate::tunnel::{KEY_LEN, PublicKey};

    const WINDOW: Window = Window { from: 3600, to: 4260, at: 3900, is_current: false };

    /// Returns the text and the verdict for machines with these histories.
    fn printed(histories: Vec<Option<History>>) -> (String, String) {
        let log = |(number, history)| MachineHistory {
            name: Some(format!("machine{number}")),
            public_key: PublicKey::from_bytes([number; KEY_LEN]),
            history,
        };
        let logs: Vec<_> = (1..).zip(histories).map(log).collect();
        let report = OutageReport::join(&logs, 0..5000, WINDOW);
        (render(&report, WINDOW, &TimeZone::UTC), verdict(&report, WINDOW, &TimeZone::UTC))
    }

    fn since(since: u64) -> Option<History> {
        Some(History { since, ..History::default() })
    }

    #[test]
    fn healthy_report_names_the_window_and_the_part_that_is_covered() {
        let expected = "\
window: 1970-01-01 01:00:00 to 01:11:00 UTC
the outage logs of 2 machines begin at 01:02:00 or later
no outage between 01:02:00 and 01:11:00
";
        assert_eq!(printed(vec![since(3780), since(3720)]).0, expected);
        let (text, verdict) = printed(vec![since(4000), None]);
        assert!(!text.contains("no outage") && verdict.ends_with("is unknown"), "{text}{verdict}");
    }

    #[test]
    fn unwitnessed_crash_and_missing_log_are_marked() {
        let reason = KILLED.to_owned();
        let crash = Outage { peer: None, name: None, from: 3700, to: Some(3800), times: 1, reason };
        let history = History { outages: vec![crash], ..History::default() };
        let expected = "\
window: 1970-01-01 01:00:00 to 01:11:00 UTC
outage of machine1 from 01:01:40 or later (last heartbeat) to 01:03:20:
  hushwire was killed on machine1, or the machine failed
machine2 did not answer: its outage log is missing from this report
";
        let verdict = "1 outage in this window";
        assert_eq!(printed(vec![Some(history), None]), (expected.to_owned(), verdict.to_owned()));
    }
}
