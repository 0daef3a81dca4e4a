//! Parses times as people and monitoring tools write them, and formats them in local time.
//!
//! An ambiguous time is refused: a report about the wrong hour is worse than none.

use std::ops::RangeInclusive;

use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, Timestamp};

const DAY: i64 = 86_400;
const MONTHS: &str =
    "january february march april may june july august september october november december";
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
/// Common time zone abbreviations, with their UTC offsets in minutes. CST and IST are omitted,
/// because each stands for several zones.
#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, i32)] = &[
    ("WET", 0), ("WEST", 60), ("BST", 60), ("CET", 60), ("CEST", 120), ("EET", 120), ("EEST", 180),
    ("MSK", 180), ("WAT", 60), ("CAT", 120), ("SAST", 120), ("EAT", 180), ("IDT", 180), ("PKT", 300),
    ("WIB", 420), ("HKT", 480), ("AWST", 480), ("JST", 540), ("KST", 540), ("ACST", 570),
    ("ACDT", 630), ("AEST", 600), ("AEDT", 660), ("NZST", 720), ("NZDT", 780), ("NDT", -150),
    ("NST", -210), ("ADT", -180), ("AST", -240), ("EDT", -240), ("EST", -300), ("CDT", -300),
    ("MDT", -360), ("MST", -420), ("PDT", -420), ("PST", -480), ("AKDT", -480), ("AKST", -540),
    ("HST", -600),
];

const INVALID_TIME: &str = "cannot parse this as a time; write one such as
  03:12, yesterday 03:12, Dec 22 03:12:31, 2026-12-22 03:12:31 CET,
  2026-12-22T03:12:31Z, 1797909151 or now-2h";
const AMBIGUOUS_DATE: &str = "the order of day and month is ambiguous; write 2026-12-22";
const FUTURE_TIME: &str = "that time is in the future";
const SKIPPED_TIME: &str = "that time was skipped by a change to daylight saving time";

/// A time as a user has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeArg {
    Unix(i64),
    SecondsAgo(i64),
    Civil { day: Day, time: Time, has_seconds: bool, offset: Option<Offset> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Day {
    /// No date was given: use the most recent day on which this time of day is in the past.
    Latest,
    DaysAgo(i8),
    /// A month and a day without a year: use the most recent year in which they are in the past.
    OfYear(i8, i8),
    On(Date),
}

/// Parses a time into a range of Unix times: one second, or a whole minute if the text has no
/// seconds.
pub(crate) fn parse(text: &str, now: u64, local: &TimeZone) -> Result<RangeInclusive<u64>, String> {
    let (time, zone_name) = TimeArg::parse(text)?;
    let given_zone = zone_name.map(|name| named_zone(name, now, local)).transpose()?;
    let at = time.resolve(now, given_zone.as_ref().unwrap_or(local))?;
    let is_minute = matches!(time, TimeArg::Civil { has_seconds: false, .. });
    Ok(at..=if is_minute { at + 59 } else { at })
}

/// Formats a Unix time as a time of day. Adds the date if it differs from the date of the reference
/// time `context`, and the zone if the UTC offsets differ.
pub(crate) fn format(unix: u64, context: u64, zone: &TimeZone) -> String {
    let [at, context] = [unix, context].map(|seconds| timestamp(seconds.cast_signed()));
    let local = zone.to_datetime(at);
    let info = zone.to_offset_info(at);
    let mut text = format!("{:02}:{:02}:{:02}", local.hour(), local.minute(), local.second());
    if local.date() != zone.to_datetime(context).date() {
        text = format!("{} {text}", local.date());
    }
    if info.offset() != zone.to_offset(context) {
        text = format!("{text} {}", info.abbreviation());
    }
    text
}

/// Formats a range of Unix times with date and zone, such as
/// `2026-12-22 03:07:00 to 03:18:00 CET (UTC+01:00)`.
pub(crate) fn format_range(from: u64, to: u64, zone: &TimeZone) -> String {
    let [start, end] = [from, to].map(|seconds| timestamp(seconds.cast_signed()));
    let name = |at| {
        let info = zone.to_offset_info(at);
        let minutes = info.offset().seconds() / 60;
        let sign = if minutes < 0 { '-' } else { '+' };
        let offset = format!("UTC{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60);
        match info.abbreviation() {
            "UTC" => "UTC".to_owned(),
            name if name.starts_with(char::is_alphabetic) => format!("{name} ({offset})"),
            _ => offset,
        }
    };
    let (first, last) = (zone.to_datetime(start), zone.to_datetime(end));
    let first_zone =
        if name(start) == name(end) { String::new() } else { format!(" {}", name(start)) };
    let last_date =
        if first.date() == last.date() { String::new() } else { format!("{} ", last.date()) };
    format!(
        "{} {}{first_zone} to {last_date}{} {}",
        first.date(),
        first.time(),
        last.time(),
        name(end)
    )
}

/// Converts a Unix time. A time outside the years -9999 to 9999 becomes 1970.
pub(crate) fn timestamp(unix: i64) -> Timestamp {
    Timestamp::from_second(unix).unwrap_or_default()
}

impl TimeArg {
    /// Parses a time. Also returns the zone name in the text, unless the text has a UTC offset too.
    pub(crate) fn parse(text: &str) -> Result<(Self, Option<&str>), String> {
        let words = text.split(|c: char| c.is_whitespace() || ",\"'[]()".contains(c));
        // Ignore the monotonic clock that Go appends (`m=+1.5`), and the key that precedes the time
        // in a log line (`ts=`).
        let words = words.filter(|word| !word.starts_with("m="));
        let words: Vec<_> = words.filter_map(|word| word.rsplit('=').next()).collect();
        let words: Vec<_> = words.into_iter().filter(|word| !word.is_empty()).collect();
        if let Some(time) = parse_unix(&words).or_else(|| parse_relative(&words)) {
            return Ok((time, None));
        }
        let mut fields = Fields::default();
        for word in words {
            fields.add(word).ok_or(if is_ambiguous_date(word) {
                AMBIGUOUS_DATE
            } else {
                INVALID_TIME
            })?;
        }
        let zone_name = fields.zone_name.filter(|_| fields.offset.is_none());
        Ok((fields.finish().ok_or(INVALID_TIME)?, zone_name))
    }

    /// Returns the Unix time. A time without an offset is interpreted in `zone`.
    pub(crate) fn resolve(self, now: u64, zone: &TimeZone) -> Result<u64, String> {
        let now = now.cast_signed();
        let candidates = match self {
            Self::Unix(at) => vec![at],
            Self::SecondsAgo(seconds) => vec![now - seconds],
            Self::Civil { day, time, offset, .. } => {
                let zone = offset.map_or_else(|| zone.clone(), TimeZone::fixed);
                let today = zone.to_datetime(timestamp(now)).date();
                let ago = |days: i8| today.checked_sub(Span::new().days(days)).ok();
                let dates = match day {
                    Day::Latest => [ago(0), ago(1), ago(2)],
                    Day::DaysAgo(days) => [ago(days), None, None],
                    Day::OfYear(month, day) => {
                        let of_year =
                            |years_ago| Date::new(today.year() - years_ago, month, day).ok();
                        [of_year(0), of_year(1), None]
                    }
                    Day::On(date) => [Some(date), None, None],
                };
                // When daylight saving time ends, an hour occurs twice. When it begins, an hour is
                // skipped. So a local time matches zero, one or two instants.
                let occurrences = dates.into_iter().flatten().flat_map(|date| {
                    let civil = date.to_datetime(time);
                    let zone = &zone;
                    let ambiguous = zone.to_ambiguous_timestamp(civil);
                    let both = [ambiguous.earlier(), ambiguous.later()].into_iter().flatten();
                    both.filter(move |at| zone.to_datetime(*at) == civil)
                });
                occurrences.map(Timestamp::as_second).collect()
            }
        };
        match candidates.iter().filter(|at| **at <= now).max() {
            Some(at) => u64::try_from(*at).map_err(|_| INVALID_TIME),
            None if candidates.is_empty() => Err(SKIPPED_TIME),
            None => Err(FUTURE_TIME),
        }
        .map_err(str::to_owned)
    }
}

/// Returns the zone for an abbreviation such as `CET`, or a name such as `Europe/Berlin`.
fn named_zone(name: &str, now: u64, local: &TimeZone) -> Result<TimeZone, String> {
    // Prefer the local zone's own abbreviations. Sample four times of the year, to find both its
    // standard time and its daylight saving time.
    let seasons = (0..4).map(|quarter| timestamp(now.cast_signed() - quarter * 91 * DAY));
    let mut infos = seasons.map(|at| local.to_offset_info(at));
    let local_offset =
        infos.find(|info| info.abbreviation().eq_ignore_ascii_case(name)).map(|info| info.offset());
    let common_offset = ABBREVIATIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let common_offset =
        common_offset.and_then(|&(_, minutes)| Offset::from_seconds(minutes * 60).ok());
    match local_offset.or(common_offset) {
        Some(offset) => Ok(TimeZone::fixed(offset)),
        None => TimeZone::get(name).map_err(|_| {
            format!(
                "the time zone \"{name}\" is unknown or ambiguous; write an offset such as +0530"
            )
        }),
    }
}

/// Parses a Unix time in seconds, or in milliseconds as in Grafana's URLs, or in smaller units.
fn parse_unix(words: &[&str]) -> Option<TimeArg> {
    let [word] = words else { return None };
    let whole = strip_fraction(word.strip_prefix('@').unwrap_or(word))?;
    let seconds = match whole.len() {
        9..=12 => whole,
        13 | 16 | 19 if whole.bytes().all(|byte| byte.is_ascii_digit()) => whole.get(..10)?,
        _ => return None,
    };
    number(seconds).map(TimeArg::Unix)
}

/// Parses `now`, Grafana's `now-2h`, and journalctl's `10 min ago`.
fn parse_relative(words: &[&str]) -> Option<TimeArg> {
    let text = words.concat();
    if text == "now" {
        return Some(TimeArg::SecondsAgo(0));
    }
    let amount = text.strip_prefix("now-").or_else(|| text.strip_suffix("ago"))?;
    let (count, unit) = amount.split_at(amount.find(|c: char| !c.is_ascii_digit())?);
    let unit = match unit {
        "s" | "sec" | "second" | "seconds" => 1,
        "m" | "min" | "minute" | "minutes" => 60,
        "h" | "hour" | "hours" => 3600,
        "d" | "day" | "days" => DAY,
        _ => return None,
    };
    Some(TimeArg::SecondsAgo(i64::from(number::<u32>(count)?) * unit))
}

/// The fields of a date and time, which tools print in many orders.
#[derive(Default)]
struct Fields<'a> {
    days_ago: Option<i8>,
    weekday: Option<()>,
    year: Option<i16>,
    month: Option<i8>,
    day: Option<i8>,
    clock: Option<Clock>,
    is_pm: Option<bool>,
    offset: Option<Offset>,
    zone_name: Option<&'a str>,
}

/// A time of day as it was written, not yet validated.
struct Clock {
    hour: i8,
    minute: i8,
    second: Option<i8>,
}

impl<'a> Fields<'a> {
    /// Parses a word into its field. Returns `None` if the word is invalid, or the field is already
    /// set.
    fn add(&mut self, word: &'a str) -> Option<()> {
        let lower = word.to_ascii_lowercase();
        let position = |names: &str| {
            let abbreviation =
                Some(lower.trim_end_matches('.')).filter(|prefix| prefix.len() >= 3)?;
            names.split(' ').position(|name| name.starts_with(abbreviation))
        };
        if word.starts_with(|c: char| c.is_ascii_digit()) {
            return self.add_numeric(word);
        }
        if let Some(offset) = parse_offset(&lower) {
            // Accept the same offset twice: Go prints `-0300 -03` for a zone without a name.
            return (*self.offset.get_or_insert(offset) == offset).then_some(());
        }
        match (lower.as_str(), position(MONTHS)) {
            (_, Some(month)) => set(&mut self.month, i8::try_from(month).ok()? + 1),
            ("today", _) => set(&mut self.days_ago, 0),
            ("yesterday", _) => set(&mut self.days_ago, 1),
            ("am" | "pm", _) => set(&mut self.is_pm, lower == "pm"),
            ("at", _) => Some(()),
            _ if position(WEEKDAYS).is_some() => set(&mut self.weekday, ()),
            _ if word.starts_with(|c: char| c.is_ascii_alphabetic()) => {
                set(&mut self.zone_name, word)
            }
            _ => None,
        }
    }

    fn add_numeric(&mut self, word: &'a str) -> Option<()> {
        let end = word.find(|c: char| !c.is_ascii_digit() && !":.".contains(c));
        let (clock, suffix) = word.split_at(end.unwrap_or(word.len()));
        if clock.contains(':') {
            let parts: Option<Vec<_>> = strip_fraction(clock)?.split(':').map(number).collect();
            let clock = match parts?[..] {
                [hour, minute] => Clock { hour, minute, second: None },
                [hour, minute, second] => Clock { hour, minute, second: Some(second) },
                _ => return None,
            };
            set(&mut self.clock, clock)?;
            return if suffix.is_empty() { Some(()) } else { self.add(suffix) };
        }
        if let Some((date, time)) = word.split_once(['T', 't']) {
            return self.add_numeric(date).and_then(|()| self.add_numeric(time));
        }
        let (year, month, day) = match word.split(['-', '/', '.']).collect::<Vec<_>>()[..] {
            [year] if year.len() == 4 => return set(&mut self.year, number(year)?),
            [day] | [day, ""] => return set(&mut self.day, number(day)?),
            [year, month, day] if year.len() == 4 => (year, month, day),
            _ if is_ambiguous_date(word) => return None,
            [month, day, year] if year.len() == 4 && number::<i8>(day)? > 12 => (year, month, day),
            [day, month, year] if year.len() == 4 => (year, month, day),
            _ => return None,
        };
        set(&mut self.year, number(year)?)?;
        set(&mut self.month, number(month)?)?;
        set(&mut self.day, number(day)?)
    }

    fn finish(self) -> Option<TimeArg> {
        let day = match (self.days_ago, self.year, self.month, self.day) {
            // A weekday is accepted only beside a full date, and is then ignored.
            (_, _, None, _) if self.weekday.is_some() => return None,
            (None, None, None, None) => Day::Latest,
            (Some(days), None, None, None) => Day::DaysAgo(days),
            (None, Some(year), Some(month), Some(day)) => {
                Day::On(Date::new(year, month, day).ok()?)
            }
            (None, None, Some(month), Some(day)) => {
                // Validate the day against a leap year, so that 29 February is accepted.
                Date::new(2000, month, day).ok().map(|_| Day::OfYear(month, day))?
            }
            _ => return None,
        };
        let Clock { hour, minute, second } = self.clock?;
        let hour = match self.is_pm {
            Some(is_pm) => (1..=12).contains(&hour).then(|| hour % 12 + 12 * i8::from(is_pm))?,
            None => hour,
        };
        let time = Time::new(hour, minute, second.unwrap_or_default(), 0).ok()?;
        Some(TimeArg::Civil { day, time, has_seconds: second.is_some(), offset: self.offset })
    }
}

/// Sets a field. Returns `None` if the field already had a value.
fn set<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

/// Returns true for a date such as `03/04/2026`, which is in March or in April.
fn is_ambiguous_date(word: &str) -> bool {
    let parts: Option<Vec<u16>> = word.split(['/', '-']).map(number).collect();
    matches!(parts.as_deref(), Some([first @ 1..=12, second @ 1..=12, _]) if first != second)
}

/// Parses `z`, `utc`, `+01`, `-0500`, `+05:30` or `gmt+1`, in lower case.
fn parse_offset(word: &str) -> Option<Offset> {
    let after_name = ["utc", "gmt", "z"].iter().find_map(|name| word.strip_prefix(name));
    if after_name == Some("") {
        return Some(Offset::UTC);
    }
    let (sign, digits) = after_name.unwrap_or(word).split_at_checked(1)?;
    let sign = match sign {
        "+" => 1,
        "-" => -1,
        _ => return None,
    };
    let (hours, minutes) = match digits.len() {
        4 if !digits.contains(':') => digits.split_at_checked(2)?,
        _ => digits.split_once(':').unwrap_or((digits, "00")),
    };
    let is_valid = (hours.len() == 2 || after_name.is_some()) && minutes.len() == 2;
    let (hours, minutes): (i32, i32) = (number(hours)?, number(minutes)?);
    let seconds = (is_valid && hours < 24 && minutes < 60).then(|| (hours * 60 + minutes) * 60)?;
    Offset::from_seconds(sign * seconds).ok()
}

/// Returns a number or a time of day without its fraction of a second.
fn strip_fraction(text: &str) -> Option<&str> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    fraction.bytes().all(|byte| byte.is_ascii_digit()).then_some(whole)
}

fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-23 22:30:00 UTC.
    const NOW: u64 = 1_798_065_000;

    /// In 2026, daylight saving time lasts from 29 March to 25 October, and changes at 01:00 UTC.
    fn berlin() -> TimeZone {
        TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()
    }

    /// Parses a time with Berlin as the local zone. Returns it in UTC, or the error.
    fn read(text: &str, now: u64) -> String {
        let at = parse(text, now, &berlin());
        at.map_or_else(|error| error, |at| format(*at.start(), 0, &TimeZone::UTC))
    }

    #[test]
    fn times_are_parsed_as_programs_print_them() {
        let same_time = [
            // Alertmanager's log, API and notifications.
            "ts=2026-12-22T03:12:31.123Z",
            "time=2026-12-22T04:12:31.123+01:00",
            "\"2026-12-22T08:42:31.123+05:30\"",
            "2026-12-22 03:12:31.123456789 +0000 UTC m=+0.001",
            "2026-12-21 22:12:31.123 -0500 EST",
            "2026-12-22 00:12:31 -0300 -03",
            "2026/12/22 04:12:31",
            // amtool.
            "2026-12-22 03:12:31 UTC",
            "2026-12-22 04:12:31 CET",
            "2026-12-21 19:12:31 PST",
            "2026-12-22 08:57:31 +0545",
            // journalctl and date.
            "Dec 22 04:12:31",
            "Dec 22 04:12:31.123456",
            "2026-12-22T04:12:31+0100",
            "Tue 2026-12-22 04:12:31 CET",
            "Tue Dec 22 04:12:31 AM CET 2026",
            "Tue, 22 Dec 2026 03:12:31 GMT",
            "1797909151.123456",
            "@1797909151",
            "1797909151123456",
            // Times as Grafana displays them.
            "2026-12-22 04:12:31.123",
            "from=1797909151123",
            "12/22/2026, 4:12:31\u{202f}AM",
            "22/12/2026, 04:12:31",
            "22.12.2026, 04:12:31",
            "December 21, 2026 at 10:12:31 PM GMT-5",
        ];
        for text in same_time {
            assert_eq!(read(text, NOW), "2026-12-22 03:12:31", "{text}");
        }
    }

    #[test]
    fn incomplete_time_is_the_latest_that_has_passed() {
        let cases = [
            ("03:12", "2026-12-23 02:12:00"),
            ("3:12:30", "2026-12-23 02:12:30"),
            ("12:05am", "2026-12-22 23:05:00"),
            // It is 23:30 in Berlin.
            ("23:29", "2026-12-23 22:29:00"),
            ("23:31", "2026-12-22 22:31:00"),
            ("yesterday 03:12", "2026-12-22 02:12:00"),
            ("today 03:12", "2026-12-23 02:12:00"),
            ("03:12Z", "2026-12-23 03:12:00"),
            ("Jul  1 03:12", "2026-07-01 01:12:00"),
            ("Dec 31 03:12", "2025-12-31 02:12:00"),
            ("2026-12-22T03:12", "2026-12-22 02:12:00"),
            ("2024-02-29 12:00", "2024-02-29 11:00:00"),
            ("now", "2026-12-23 22:30:00"),
            ("now-2h", "2026-12-23 20:30:00"),
            ("10 min ago", "2026-12-23 22:20:00"),
        ];
        for (text, expected) in cases {
            assert_eq!(read(text, NOW), expected, "{text}");
        }
        let length = |text| parse(text, NOW, &berlin()).unwrap().count();
        assert_eq!((length("03:12"), length("03:12:00")), (60, 1));
    }

    #[test]
    fn invalid_and_ambiguous_times_are_refused() {
        #[rustfmt::skip]
        let invalid = [
            "", "3", "never", "24:00", "03:60", "03:12:61", "13:12 pm", "2026-12-22", "é", "03:12é",
            "2026-02-30 03:12", "12/22 03:12", "-1:00", "03:12+1", "1:2:3:4", "03:12 04:12",
            "Mon 03:12", "yesterday Dec 22 03:12", "03:12 +0100 +0200", "Feb 30 03:12",
            "1969-12-31 03:12", "now-99999d",
        ];
        for text in invalid {
            assert_eq!(read(text, NOW), INVALID_TIME, "{text}");
        }
        assert_eq!(read("03/04/2026 03:12", NOW), AMBIGUOUS_DATE);
        assert_eq!(read("today 23:31", NOW), FUTURE_TIME);
        assert_eq!(read("2027-01-01 00:00", NOW), FUTURE_TIME);
        assert!(read("03:12 IST", NOW).contains("\"IST\" is unknown or ambiguous"));
        let india = TimeZone::posix("IST-5:30").unwrap();
        assert_eq!(
            parse("2026-12-22 08:42:31 IST", NOW, &india),
            Ok(1_797_909_151..=1_797_909_151)
        );
    }

    #[test]
    fn daylight_saving_time_skips_an_hour_or_repeats_it() {
        assert_eq!(read("2026-03-29 02:30", NOW), SKIPPED_TIME);
        // On the evening of the day that skipped 02:30, the most recent 02:30 was a day earlier.
        assert_eq!(read("02:30", 1_774_810_000), "2026-03-28 01:30:00");
        assert_eq!(read("03:12", 1_774_810_000), "2026-03-29 01:12:00");
        assert_eq!(read("2026-10-25 02:30", NOW), "2026-10-25 01:30:00");
        assert_eq!(read("2026-10-25 02:30 CEST", NOW), "2026-10-25 00:30:00");
        // Between the two occurrences of 02:30, only the first is in the past.
        assert_eq!(read("02:30", 1_792_890_600), "2026-10-25 00:30:00");
    }

    #[test]
    fn date_and_zone_are_printed_where_they_differ() {
        let (zone, change) = (berlin(), 1_792_890_000);
        assert_eq!(format(NOW, NOW, &zone), "23:30:00");
        assert_eq!(format(NOW + 1800, NOW, &zone), "2026-12-24 00:00:00");
        assert_eq!(format(change, change - 1, &zone), "02:00:00 CET");
        let range = |from, zone: &TimeZone| format_range(from, from + 1800, zone);
        assert_eq!(range(NOW, &TimeZone::UTC), "2026-12-23 22:30:00 to 23:00:00 UTC");
        assert_eq!(range(NOW, &zone), "2026-12-23 23:30:00 to 2026-12-24 00:00:00 CET (UTC+01:00)");
        let expected = "2026-10-25 02:50:00 CEST (UTC+02:00) to 02:20:00 CET (UTC+01:00)";
        assert_eq!(range(change - 600, &zone), expected);
        let unnamed = TimeZone::posix("<-0330>3:30").unwrap();
        assert_eq!(range(NOW, &unnamed), "2026-12-23 19:00:00 to 19:30:00 UTC-03:30");
    }
}
