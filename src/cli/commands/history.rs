//! `hushwire doctor --at`: prints what was wrong around an earlier time.

use std::io::Write;

use super::{Failure, interface_name, unanswered};
use crate::cli;
use crate::control::uapi::{fetch_outages, fetch_status};
use crate::health::history::report::{Past, PastOutage};
use crate::sys::zone::utc_offset;
use crate::text::time::{self, Moment};
use crate::text::wrap::words;

/// An outage can cause a second notification up to 5 min later: the default of Alertmanager's `group_interval`.
const BEFORE: u64 = 300;
/// A time without seconds means the whole minute, and clocks differ.
const AFTER: u64 = 120;

pub(super) fn run(arguments: &cli::Doctor, out: &mut dyn Write) -> Result<(), Failure> {
    let given = arguments.at.join(" ");
    let wrong = |error| Failure::Configuration(format!("hushwire: --at {given}: {error}"));
    let at: Moment = given.parse().map_err(wrong)?;
    let interface = interface_name(&arguments.running)?;
    let unanswered = |error| unanswered(error, &arguments.running);
    let now = fetch_status(&interface).map_err(unanswered)?.time as u64;
    let at = at.unix(now, utc_offset).map_err(wrong)?;
    let (from, to) = (at.saturating_sub(BEFORE), now.min(at + AFTER));
    let records = fetch_outages(&interface, from, to).map_err(unanswered)?;
    let past = Past::join(&records, from, to);
    let local = |time| time::local(time, now, utc_offset);
    let text = match arguments.json {
        true => serde_json::to_string_pretty(&past).map_err(Failure::failed)? + "\n",
        false => render(&past, local),
    };
    out.write_all(text.as_bytes())?;
    out.flush()?;
    match past.whole {
        true => Ok(()),
        false if past.outages.is_empty() => {
            Err(Failure::failed("nobody knows whether the network was whole"))
        }
        false => Err(Failure::failed(format_args!("the network was not whole at {}", local(at)))),
    }
}

/// Returns a sentence for each outage.
fn render(past: &Past, local: impl Fn(u64) -> String) -> String {
    let mut lines: Vec<_> = past.outages.iter().map(|outage| sentence(outage, &local)).collect();
    if past.whole {
        lines.push(format!(
            "the network was whole from {} to {}",
            local(past.from),
            local(past.to)
        ));
    }
    for (machine, more) in &past.more {
        lines.push(format!("and {more} more, as {machine} has recorded"));
    }
    if let Some((machine, since)) = past.begins.iter().min_by_key(|(_, since)| **since) {
        let since = local(*since);
        lines.push(match past.begins.len() {
            1 => format!("the record of {machine} begins at {since}"),
            count => format!("the records of {count} machines begin at {since} or later"),
        });
    }
    for machine in &past.missing {
        lines.push(format!("{machine} did not answer: its view is missing"));
    }
    lines.iter().map(|line| words(String::new(), 2, line)).collect()
}

fn sentence(outage: &PastOutage, local: impl Fn(u64) -> String) -> String {
    let subject = match &outage.machines[..] {
        [one] => format!("hushwire on {one} did not run"),
        all => format!("{} did not hear each other", all.join(" and ")),
    };
    let from = local(outage.from);
    let time = match (outage.to, outage.times) {
        (Some(to), 1) => format!("from {from} to {}", local(to)),
        (Some(to), times) => format!("{times} times between {from} and {}", local(to)),
        (None, 1) => format!("since {from}, until now"),
        (None, times) => format!("{times} times since {from}, until now"),
    };
    format!("{subject} {time}: {}", outage.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_that_begin_later_take_one_line() {
        let text = |begins: &[(&str, u64)]| {
            let begins = begins.iter().map(|(name, since)| ((*name).to_owned(), *since)).collect();
            let past = Past { begins, ..Past::join(&[], 100, 900) };
            render(&Past { whole: false, ..past }, |time| time.to_string())
        };
        assert_eq!(text(&[("machine1", 500)]), "the record of machine1 begins at 500\n");
        let two = text(&[("machine1", 500), ("machine2", 400)]);
        assert_eq!(two, "the records of 2 machines begin at 400 or later\n");
    }
}
