//! One line of the outage log: one outage, or several with the same peer.
//!
//! ```text
//! NUMBER FROM TO TIMES REASON PEER NAME [GAP+LENGTH[:REASON]]...
//! 7 1798206729 1798206900 3 silent zo06…= machine2 0+5 100+12 50+4:no_route
//! ```
//!
//! If a line has several outages, each word after the name describes one of them. GAP is the number
//! of seconds since the previous outage ended, and REASON appears when the reason changes. A stored
//! line may lack these words. Then only the first start and the last end are known.

use std::str::FromStr;

use super::history::Outage;
use super::log_file::{FIRST_ENTRY_SLOT, MAX_TEXT_LEN, SLOTS};

/// The number of entries that the file holds.
pub(super) const MAX_ENTRIES: usize = SLOTS - FIRST_ENTRY_SLOT;
/// The longest name in the file. A longer one is truncated.
const MAX_NAME_LEN: usize = 100;
/// The number of bytes kept free in a line. The line still grows when its last outage ends or gets
/// another reason.
const RESERVED_LEN: usize = 40;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    /// The entry's sequence number in the log, which determines its slot in the file.
    pub(super) number: u64,
    /// All outages merged into one, from the first start to the last end.
    pub(super) summary: Outage,
    /// The `GAP+LENGTH[:REASON]` words of the line. They are kept unparsed to save memory, because
    /// a full log has tens of thousands of them.
    details: String,
}

impl Entry {
    /// Packs consecutive outages of one peer into an entry; `None` if `outages` is empty.
    pub(super) fn pack(number: u64, outages: &[Outage]) -> Option<Self> {
        let (first, last) = (outages.first()?, outages.last()?);
        if outages.len() == 1 {
            return Some(Self { number, summary: first.clone(), details: String::new() });
        }

        let mut details = String::new();
        let mut end = first.from;
        let mut reason = &first.reason;
        for outage in outages {
            let from = outage.from.max(end);
            details += &format!(" {}+", from - end);
            if let Some(to) = outage.to {
                end = to.max(from);
                details += &(end - from).to_string();
            }
            if outage.reason != *reason {
                reason = &outage.reason;
                details += &format!(":{reason}");
            }
        }

        let to = last.to.map(|_| end);
        let times = outages.len().try_into().ok()?;
        Some(Self { number, summary: Outage { to, times, ..first.clone() }, details })
    }

    /// Returns the entry with one more outage. Returns `None` if the line would get too long, or if
    /// a stored outage has no exact times or has not ended before the new one.
    pub(super) fn with_outage(&self, outage: &Outage) -> Option<Self> {
        let mut outages = self.outages();
        let is_exact_and_earlier =
            |stored: &Outage| stored.times == 1 && stored.to.is_some_and(|to| to <= outage.from);
        if !outages.iter().all(is_exact_and_earlier) {
            return None;
        }

        outages.push(outage.clone());
        let entry = Self::pack(self.number, &outages)?;
        (entry.text().len() + RESERVED_LEN <= MAX_TEXT_LEN).then_some(entry)
    }

    /// Returns the individual outages, or the summary if their times are unknown.
    pub(super) fn outages(&self) -> Vec<Outage> {
        self.unpack().unwrap_or_else(|| vec![self.summary.clone()])
    }

    /// Parses `details` into outages; `None` if `details` is empty or contradicts the summary.
    fn unpack(&self) -> Option<Vec<Outage>> {
        let mut outages = Vec::new();
        let mut end = Some(self.summary.from);
        let mut reason = self.summary.reason.as_str();
        for word in self.details.split_whitespace() {
            let times;
            (times, reason) = word.split_once(':').unwrap_or((word, reason));
            let (gap, length) = times.split_once('+')?;
            let from = end?.checked_add(gap.parse().ok()?)?;
            end = match length {
                "" => None,
                length => Some(from.checked_add(length.parse().ok()?)?),
            };
            let reason = reason.to_owned();
            outages.push(Outage { from, to: end, times: 1, reason, ..self.summary.clone() });
        }

        let is_complete = outages.len() == self.summary.times as usize && end == self.summary.to;
        (is_complete && !outages.is_empty()).then_some(outages)
    }

    pub(super) fn slot(&self) -> usize {
        FIRST_ENTRY_SLOT + (self.number % MAX_ENTRIES as u64) as usize
    }

    pub(super) fn text(&self) -> String {
        let Self { number, summary: Outage { peer, name, from, to, times, reason }, details } =
            self;
        let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let to = or_dash(to.map(|to| to.to_string()));
        let peer = or_dash(peer.map(|key| key.to_string()));
        let name = or_dash(name.as_ref().map(|name| name.chars().take(MAX_NAME_LEN).collect()));

        format!("{number} {from} {to} {times} {reason} {peer} {name}{details}")
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut words = text.splitn(8, ' ');
        let number = words.next()?.parse().ok()?;
        let summary = Outage {
            from: words.next()?.parse().ok()?,
            to: parse_or_dash(words.next()?).ok()?,
            times: words.next()?.parse().ok()?,
            reason: words.next()?.to_owned(),
            peer: parse_or_dash(words.next()?).ok()?,
            name: parse_or_dash(words.next()?).ok()?,
        };
        let details = words.next().map(|details| format!(" {details}")).unwrap_or_default();
        Some(Self { number, summary, details })
    }
}

/// Parses a word in which a dash stands for no value.
fn parse_or_dash<T: FromStr>(word: &str) -> Result<Option<T>, T::Err> {
    if word == "-" { Ok(None) } else { word.parse().map(Some) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outage(from: u64, to: Option<u64>, reason: &str) -> Outage {
        Outage { peer: None, name: None, from, to, times: 1, reason: reason.to_owned() }
    }

    #[test]
    fn packed_outages_keep_their_times_and_reasons_behind_the_fixed_fields() {
        let outages = [
            outage(100, Some(105), "silent"),
            outage(205, Some(217), "no_route"),
            outage(267, None, "no_route"),
        ];
        let text = Entry::pack(7, &outages).unwrap().text();
        assert_eq!(text, "7 100 - 3 silent - - 0+5 100+12:no_route 50+");
        assert_eq!(Entry::parse(&text).unwrap().outages(), outages);
        assert_eq!(Entry::pack(7, &outages[..1]).unwrap().text(), "7 100 105 1 silent - -");
    }

    #[test]
    fn entry_without_valid_details_stays_a_summary() {
        for details in ["", " 0+5", " 0+5 x+5", " 0+ 0+5", " 0+5 18446744073709551615+5"] {
            let entry = Entry::parse(&format!("7 100 700 2 silent - -{details}")).unwrap();
            assert_eq!(entry.outages(), [Outage { times: 2, ..outage(100, Some(700), "silent") }]);
            assert_eq!(entry.with_outage(&outage(800, None, "silent")), None);
        }
    }
}
