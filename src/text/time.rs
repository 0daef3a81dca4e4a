//! Parses times as people and monitoring tools write them, and formats them in local time.
//!
//! An ambiguous time is refused: a report about the wrong hour is worse than none. No part of a
//! text is ignored, unless it cannot change the time.
//!
//! The crate parse_datetime refuses a third of the spellings that we accept, and misreads some.

use std::ops::RangeInclusive;

use jiff::civil::{Date, Time, Weekday};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp};

const DAY: i64 = 86_400;
/// The formats of a date, without the time of day and the zone. A weekday may precede each.
#[rustfmt::skip]
const DATES: &[&str] = &[
    "%Y-%m-%d", "%Y/%m/%d", "%Y.%m.%d", "%d.%m.%Y", "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y",
    "%b %d", "%B %d", "%d %b", "%d %B", "%b %d %Y", "%B %d %Y", "%d %b %Y", "%d %B %Y", "%Y %b %d",
];
const WEEKDAYS: [&str; 3] = ["", "%a ", "%A "];
/// The formats of a time of day.
const CLOCKS: [&str; 4] = ["%H:%M", "%H:%M:%S%.f", "%I:%M %p", "%I:%M:%S%.f %p"];
/// The keys that may precede a time, as in `ts=…`, in lower case.
const KEYS: &str = "t ts time timestamp date tz from to since until start end startsat endsat \
    updatedat activeat";
/// Common time zone abbreviations, with their UTC offsets in minutes.
#[rustfmt::skip]
const ABBREVIATIONS: &[(&str, i32)] = &[
    ("WET", 0), ("WEST", 60), ("BST", 60), ("CET", 60), ("CEST", 120), ("EET", 120), ("EEST", 180),
    ("MSK", 180), ("WAT", 60), ("CAT", 120), ("SAST", 120), ("EAT", 180), ("IDT", 180), ("PKT", 300),
    ("WIB", 420), ("HKT", 480), ("AWST", 480), ("JST", 540), ("KST", 540), ("ACST", 570),
    ("ACDT", 630), ("AEST", 600), ("AEDT", 660), ("NZST", 720), ("NZDT", 780), ("NDT", -150),
    ("NST", -210), ("ADT", -180), ("AST", -240), ("EDT", -240), ("EST", -300), ("CDT", -300),
    ("MDT", -360), ("MST", -420), ("PDT", -420), ("PST", -480), ("AKDT", -480), ("AKST", -540),
    ("HST", -600), ("HDT", -540), ("MET", 60), ("MEST", 120), ("WITA", 480), ("WIT", 540),
    ("ChST", 600),
];
/// Abbreviations that stand for several zones. Each of these meanings needs its offset beside it.
#[rustfmt::skip]
const AMBIGUOUS_ABBREVIATIONS: &[(&str, i32)] = &[
    ("CST", -360), ("CST", -300), ("CST", 480), ("IST", 60), ("IST", 120), ("IST", 330),
    ("SST", -660), ("SST", 480), ("CDT", -240), ("PST", 480),
];

const EXAMPLES: &str = "write a time such as
  03:12, yesterday 03:12, Dec 22 03:12:31, 2026-12-22 03:12:31 CET,
  2026-12-22T03:12:31Z, 1797909151 or now-2h";
const AMBIGUOUS_DATE: &str = "the order of day and month is ambiguous; write 2026-12-22";
const FUTURE_TIME: &str = "that time is in the future";
const SKIPPED_TIME: &str = "that time was skipped by a change to daylight saving time";
const TIME_RANGE: &str = "this looks like a range of times;
  give a single time, and write a UTC offset as in 03:12 -0500";
const WRONG_WEEKDAY: &str = "the weekday does not match the date";

/// A time as a user has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TimeArg {
    Unix(i64),
    SecondsAgo(i64),
    Civil {
        day: Day,
        weekday: Option<Weekday>,
        time: Time,
        has_seconds: bool,
        offset: Option<Offset>,
    },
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
    if let (TimeArg::Civil { offset: Some(offset), .. }, Some(zone)) = (time, given_zone)
        && zone.to_offset(timestamp(at.cast_signed())) != offset
    {
        let name = zone_name.unwrap_or_default();
        return Err(format!("the UTC offset does not match the time zone {name}; leave one out"));
    }
    // In summer, `12:00 CET` can be meant literally, or as local time.
    let local_name = local.to_offset_info(timestamp(at.cast_signed()));
    if let (TimeArg::Civil { offset: None, .. }, Some(name)) = (time, zone_name)
        && local_offset(name, now, local).is_some()
        && !local_name.abbreviation().eq_ignore_ascii_case(name)
    {
        return Err(format!(
            "this machine had {} then, and not {name};\n  \
             leave the zone out for local time, or write an offset such as +0100",
            local_name.abbreviation()
        ));
    }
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
        let offset = format_offset(info.offset());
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

/// Formats an offset as in `UTC+01:00`.
fn format_offset(offset: Offset) -> String {
    let minutes = offset.seconds() / 60;
    let sign = if minutes < 0 { '-' } else { '+' };
    format!("UTC{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
}

/// Converts a Unix time. A time outside the years -9999 to 9999 becomes 1970.
pub(crate) fn timestamp(unix: i64) -> Timestamp {
    Timestamp::from_second(unix).unwrap_or_default()
}

impl TimeArg {
    /// Parses a time. Also returns the word that may name a zone, unless that word is a known
    /// abbreviation of the text's UTC offset. The caller must not ignore the word.
    pub(crate) fn parse(text: &str) -> Result<(Self, Option<&str>), String> {
        let words = text.split(|c: char| c.is_whitespace() || "\"'[]()".contains(c));
        let words = words.flat_map(|word| {
            let is_whole = has_decimal_comma(word);
            word.split(move |c| c == ',' && !is_whole)
        });
        let words = words.filter(|word| !is_monotonic_clock(word)).map(strip_key);
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        if let Some(time) = parse_unix(&words).or_else(|| parse_relative(&words)) {
            return Ok((time, None));
        }
        parse_civil(&words)
    }

    /// Returns the Unix time. A time without an offset is interpreted in `zone`.
    pub(crate) fn resolve(self, now: u64, zone: &TimeZone) -> Result<u64, String> {
        let now = now.cast_signed();
        let at = match self {
            Self::Unix(at) => at,
            Self::SecondsAgo(seconds) => now - seconds,
            Self::Civil { day, weekday, time, offset, .. } => {
                let zone = offset.map_or_else(|| zone.clone(), TimeZone::fixed);
                let at = latest_occurrence(day, time, timestamp(now), &zone)?;
                if weekday.is_some_and(|weekday| weekday != zone.to_datetime(at).weekday()) {
                    return Err(WRONG_WEEKDAY.to_owned());
                }
                at.as_second()
            }
        };
        if at > now {
            return Err(FUTURE_TIME.to_owned());
        }
        u64::try_from(at).map_err(|_| "that time is before 1970".to_owned())
    }
}

/// Returns the last instant up to `now` at which a zone had this day and time.
fn latest_occurrence(
    day: Day,
    time: Time,
    now: Timestamp,
    zone: &TimeZone,
) -> Result<Timestamp, String> {
    let today = zone.to_datetime(now).date();
    let ago = |days: i8| today.checked_sub(Span::new().days(days)).ok();
    let dates = match day {
        Day::Latest => [ago(0), ago(1), ago(2)],
        Day::DaysAgo(days) => [ago(days), None, None],
        Day::OfYear(month, day) => {
            let of_year = |years_ago| Date::new(today.year() - years_ago, month, day).ok();
            [of_year(0), of_year(1), None]
        }
        Day::On(date) => [Some(date), None, None],
    };

    // Only 29 February can be missing from both years.
    let mut error = "that date needs its year";
    for civil in dates.into_iter().flatten().map(|date| date.to_datetime(time)) {
        // When daylight saving time ends, an hour occurs twice. When it begins, an hour is skipped.
        // So a local time matches zero, one or two instants.
        let ambiguous = zone.to_ambiguous_timestamp(civil);
        let (Ok(first), Ok(last)) = (ambiguous.earlier(), ambiguous.later()) else {
            return Err(FUTURE_TIME.to_owned());
        };
        if zone.to_datetime(first) != civil {
            error = SKIPPED_TIME;
        } else if first > now {
            error = FUTURE_TIME;
        } else if first == last || last > now {
            return Ok(first);
        } else {
            let [first, last] = [first, last].map(|at| format_offset(zone.to_offset(at)));
            return Err(format!(
                "that time happened twice;\n  add {first} for the first, or {last} for the second"
            ));
        }
    }
    Err(error.to_owned())
}

/// Returns the zone for an abbreviation such as `CET`, or a name such as `Europe/Berlin`.
fn named_zone(name: &str, now: u64, local: &TimeZone) -> Result<TimeZone, String> {
    let common_offset = ABBREVIATIONS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
    let common_offset =
        common_offset.and_then(|&(_, minutes)| Offset::from_seconds(minutes * 60).ok());
    match local_offset(name, now, local).or(common_offset) {
        Some(offset) => Ok(TimeZone::fixed(offset)),
        None => TimeZone::get(name).map_err(|_| {
            format!(
                "\"{name}\" is unknown or ambiguous;\n  \
                 write months in English, and a time zone as an offset such as +0530"
            )
        }),
    }
}

/// Returns the offset of one of the local zone's own abbreviations.
fn local_offset(name: &str, now: u64, local: &TimeZone) -> Option<Offset> {
    // Sample four times of the year, to find both its standard time and its daylight saving time.
    let seasons = (0..4).map(|quarter| timestamp(now.cast_signed() - quarter * 91 * DAY));
    let mut infos = seasons.map(|at| local.to_offset_info(at));
    infos.find(|info| info.abbreviation().eq_ignore_ascii_case(name)).map(|info| info.offset())
}

/// Returns each offset for which an abbreviation can stand.
fn meanings(name: &str) -> impl Iterator<Item = Offset> {
    let all = ABBREVIATIONS.iter().chain(AMBIGUOUS_ABBREVIATIONS);
    all.filter(move |(known, _)| known.eq_ignore_ascii_case(name))
        .filter_map(|(_, minutes)| Offset::from_seconds(minutes * 60).ok())
}

/// Returns true for `2026-12-22T03:12:31,123+01:00`, as `date -Ins` prints it.
fn has_decimal_comma(word: &str) -> bool {
    let Some((time, fraction)) = word.split_once(',') else { return false };
    let has_seconds = time.split_once('T').is_some_and(|(date, clock)| {
        date.len() == "2026-12-22".len() && clock.len() == "03:12:31".len()
    });
    has_seconds && fraction.starts_with(|c: char| c.is_ascii_digit())
}

/// Returns true for the monotonic clock that Go appends to a time, such as `m=+1.5`.
fn is_monotonic_clock(word: &str) -> bool {
    let seconds = word.strip_prefix("m=+").or_else(|| word.strip_prefix("m=-"));
    seconds.and_then(strip_fraction).and_then(number::<u64>).is_some()
}

/// Returns a word without the key that precedes a time in a log line or a URL, such as `ts=`.
fn strip_key(word: &str) -> &str {
    let Some((key, value)) = word.split_once('=') else { return word };
    let key = key.to_ascii_lowercase();
    // systemd has many such keys, as in `ActiveEnterTimestamp` and `__REALTIME_TIMESTAMP`.
    let is_systemds = key.strip_suffix("timestamp").is_some_and(|rest| {
        rest.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_')
            && !rest.contains("monotonic")
    });
    if is_systemds || KEYS.split(' ').any(|known| known == key) { value } else { word }
}

/// Parses a Unix time in seconds, or in milliseconds as in Grafana's URLs, or in smaller units.
fn parse_unix(words: &[&str]) -> Option<TimeArg> {
    let [word] = words else { return None };
    let whole = strip_fraction(word.trim_prefix('@'))?;
    let seconds = match whole.len() {
        9..=12 => whole,
        13 | 16 | 19 if whole.bytes().all(|byte| byte.is_ascii_digit()) => whole.get(..10)?,
        _ => return None,
    };
    number(seconds).map(TimeArg::Unix)
}

/// Parses `now`, Grafana's `now-2h`, and journalctl's `10 min ago`.
fn parse_relative(words: &[&str]) -> Option<TimeArg> {
    let text = words.join(" ");
    let amount = match text.strip_prefix("now") {
        Some("") => "0s",
        Some(rest) => rest.trim_start().strip_prefix('-')?,
        None => text.strip_suffix("ago")?,
    };
    let span: Span = amount.trim().parse().ok()?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    Some(TimeArg::SecondsAgo(duration.as_secs()))
}

/// Parses a time of day, with its date, offset and zone name in any order.
fn parse_civil<'a>(words: &[&'a str]) -> Result<(TimeArg, Option<&'a str>), String> {
    let has_clock = |word: &&str| word.starts_with(char::is_numeric) && word.contains(':');
    let (clocks, mut rest): (Vec<&str>, Vec<&str>) = words.iter().copied().partition(has_clock);
    let (iso_date, clock, suffix) = match clocks[..] {
        [] => return Err(cannot_parse(words)),
        [word] => split_clock(word),
        _ => return Err(TIME_RANGE.to_owned()),
    };
    rest.extend([iso_date, suffix]);
    rest.retain(|word| !word.is_empty() && !word.eq_ignore_ascii_case("at"));

    let (time, has_seconds) = take_clock(clock, &mut rest)?;
    let offset = take_offset(&mut rest);
    let zone_name = take_zone_name(&mut rest);
    let date = parse_date(&rest);

    // `03:00-04:00` can be a range, or a time with an offset. Programs print such an offset only
    // after a full date, and then after a `T` or after seconds.
    let may_be_range =
        suffix.starts_with(['-', '–', '/']) && (suffix.contains(':') || suffix.len() <= 3);
    let is_timestamp =
        matches!(date, Some(Ok((Day::On(_), _)))) && (!iso_date.is_empty() || has_seconds);
    if may_be_range && !is_timestamp {
        return Err(TIME_RANGE.to_owned());
    }

    let (day, weekday) = date.ok_or_else(|| cannot_parse(words))??;
    let repeats_offset = |name| meanings(name).any(|meaning| Some(meaning) == offset);
    let time = TimeArg::Civil { day, weekday, time, has_seconds, offset };
    Ok((time, zone_name.filter(|name| !repeats_offset(name))))
}

fn cannot_parse(words: &[&str]) -> String {
    format!("cannot parse \"{}\"; {EXAMPLES}", words.join(" "))
}

/// Splits a word into ISO 8601's date, the time of day, and a suffix such as an offset or `am`.
fn split_clock(word: &str) -> (&str, &str, &str) {
    let iso = word.split_once(['T', 't']).filter(|(date, _)| !date.contains(':'));
    let (date, rest) = iso.unwrap_or(("", word));
    let end = rest.find(|c: char| !c.is_ascii_digit() && !":.,".contains(c));
    let (clock, suffix) = rest.split_at(end.unwrap_or(rest.len()));
    (date, clock, suffix)
}

/// Parses a time of day, with the `am` or `pm` among the words. Also returns if it has seconds.
fn take_clock(clock: &str, words: &mut Vec<&str>) -> Result<(Time, bool), String> {
    let plain = |word: &str| word.to_ascii_lowercase().replace('.', "");
    let meridiem = words.extract_if(.., |word| ["am", "pm"].contains(&plain(word).as_str()));
    let text = meridiem.fold(clock.replace(',', "."), |text, word| text + " " + &plain(word));

    let parsed = CLOCKS.iter().find_map(|format| BrokenDownTime::parse(format, &text).ok());
    let time = parsed.and_then(|parsed| Some((parsed.to_time().ok()?, parsed.second().is_some())));
    time.ok_or_else(|| cannot_parse(&[&text]))
}

/// Removes the first offset, and its repetitions: Go prints `-0300 -03` for a zone without a name.
fn take_offset(words: &mut Vec<&str>) -> Option<Offset> {
    let offset_of = |word: &str| parse_offset(&word.to_ascii_lowercase());
    let offset = words.iter().find_map(|word| offset_of(word))?;
    words.retain(|word| offset_of(word) != Some(offset));
    Some(offset)
}

/// Removes the last word that can be no part of a date, and so can only be the name of a zone.
fn take_zone_name<'a>(words: &mut Vec<&'a str>) -> Option<&'a str> {
    let is_zone = |word: &&str| {
        let is_name = |format| BrokenDownTime::parse(format, word.trim_end_matches('.')).is_ok();
        word.starts_with(|c: char| c.is_ascii_alphabetic())
            && !["%a", "%A", "%b", "%B"].into_iter().any(is_name)
            && parse_date(&[word]).is_none()
    };
    Some(words.remove(words.iter().rposition(is_zone)?))
}

/// Parses a date. Returns `None` if no format fits, and an error if two formats disagree.
fn parse_date(words: &[&str]) -> Option<Result<(Day, Option<Weekday>), String>> {
    let words: Vec<_> = words.iter().map(|word| word.trim_end_matches('.')).collect();
    let text = words.join(" ").to_ascii_lowercase();
    let relative = [("", Day::Latest), ("today", Day::DaysAgo(0)), ("yesterday", Day::DaysAgo(1))];
    if let Some((_, day)) = relative.into_iter().find(|(name, _)| *name == text) {
        return Some(Ok((day, None)));
    }

    let formats =
        WEEKDAYS.iter().flat_map(|weekday| DATES.iter().map(move |date| [*weekday, date].concat()));
    let mut readings = formats.filter_map(|format| {
        let parsed = BrokenDownTime::parse(format, &text).ok()?;
        let (month, day) = (parsed.month()?, parsed.day()?);
        let day = match parsed.year() {
            // Validate the day against a leap year, so that 29 February is accepted.
            None => Date::new(2000, month, day).ok().map(|_| Day::OfYear(month, day))?,
            Some(year @ 1000..) => Day::On(Date::new(year, month, day).ok()?),
            Some(_) => return None,
        };
        Some((day, parsed.weekday()))
    });
    let first = readings.next()?;
    Some(if readings.all(|other| other == first) {
        Ok(first)
    } else {
        Err(AMBIGUOUS_DATE.to_owned())
    })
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
    // Refuse an offset that no zone has. After a minus sign, it is more likely the end of a range.
    let exists = match sign {
        1 => hours <= 14 && minutes < 60,
        _ => matches!((hours, minutes), (0..=12, 0) | (2..=4 | 9, 30)),
    };
    let seconds = (is_valid && exists).then(|| (hours * 60 + minutes) * 60)?;
    Offset::from_seconds(sign * seconds).ok()
}

/// Returns a number or a time of day without its fraction of a second.
fn strip_fraction(text: &str) -> Option<&str> {
    let (whole, fraction) = text.split_once(['.', ',']).unwrap_or((text, ""));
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

    #[track_caller]
    fn refusal(text: &str) -> String {
        parse(text, NOW, &berlin()).expect_err(text)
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
            "2026-12-22 08:42:31 +0530 IST",
            "2026-12-22 11:12:31 +0800 CST",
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
            "2026-12-22T04:12:31,123456789+01:00",
            "Tue 2026-12-22 04:12:31 CET",
            "Tue Dec 22 04:12:31 AM CET 2026",
            "Tue, 22 Dec 2026 03:12:31 GMT",
            "1797909151.123456",
            "@1797909151",
            "__REALTIME_TIMESTAMP=1797909151123456",
            // Times as Grafana displays them.
            "2026-12-22 04:12:31.123",
            "from=1797909151123",
            "12/22/2026, 4:12:31\u{202f}AM",
            "22/12/2026, 04:12:31",
            "22.12.2026, 04:12:31",
            "December 21, 2026 at 10:12:31 PM GMT-5",
            // Times as people write them.
            "Dec. 21, 2026, 10:12:31 p.m. EST",
            "Dec. 22, 2026, 3:12:31a.m. UTC",
            "2026-12-22 04:12:31 CET (UTC+01:00)",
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
            ("2026-12-22T03:12-05:00", "2026-12-22 08:12:00"),
            ("03:12 -05:00", "2026-12-23 08:12:00"),
            ("03:12-0500", "2026-12-23 08:12:00"),
            ("7:30 p.m. UTC", "2026-12-23 19:30:00"),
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
            "2026-02-30 03:12", "12/22 03:12", "-1:00", "03:12+1", "1:2:3:4",
            "Mon 03:12", "yesterday Dec 22 03:12", "03:12 +0100 +0200", "Feb 30 03:12",
        ];
        for text in invalid {
            assert!(refusal(text).starts_with("cannot parse "), "{text}");
        }
        assert_eq!(refusal("1969-12-31 03:12"), "that time is before 1970");
        assert_eq!(refusal("now-99999d"), "that time is before 1970");
        assert_eq!(refusal("Feb 29 03:12"), "that date needs its year");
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
    fn range_is_not_mistaken_for_an_offset() {
        #[rustfmt::skip]
        let ranges = [
            "19:25-19:35", "2025-12-23 19:25-19:35", "2025-12-23T19:25-19:35", "03:00-04:00",
            "23:30-00:00", "9:00-10", "09:25:00-09:35", "19:25:00-19:35:00", "19:25–19:35",
            "19:25 to 19:35", "03:12 04:12", "03:00-04:00 UTC", "09:25:00-09:30", "09:25:00-10:00",
        ];
        for text in ranges {
            assert_eq!(refusal(text), TIME_RANGE, "{text}");
        }
    }

    #[test]
    fn nothing_that_could_change_the_time_is_ignored() {
        for (text, cause) in [
            ("mar 23 dic 2025 19:30:00 UTC", "\"dic\" is unknown"),
            ("mar 23 dic 2025 19:30:00 CET", "cannot parse \"mar 23 dic"),
            ("23 dic 2025 19:30", "cannot parse \"23 dic"),
            ("7:30 evening +0100", "\"evening\" is unknown"),
            ("gestern 19:30Z", "\"gestern\" is unknown"),
            ("19:30 UTC PST", "does not match the time zone PST"),
            ("19:30 +0100 EST", "does not match the time zone EST"),
            ("19:30 +0300 IST", "\"IST\" is unknown or ambiguous"),
            ("19:30 -19:35", "cannot parse \"19:30 -19:35\""),
            ("19:30 +1935", "cannot parse \"19:30 +1935\""),
            ("2026-07-01 12:00 CET", "had CEST then, and not CET"),
            ("Dec 22 12:00 cest", "had CET then, and not cest"),
            ("Mon 2026-12-22 03:12", WRONG_WEEKDAY),
            ("Mon Dec 22 03:12", WRONG_WEEKDAY),
            ("1,5 h ago", "cannot parse"),
            ("from=1797909151123&to=1797999151123", "cannot parse \"1797909151123&to="),
            ("yesterday=03:12", "cannot parse \"yesterday=03:12\""),
            ("03:12 m=pm", "\"m=pm\" is unknown"),
            ("__MONOTONIC_TIMESTAMP=1797909151", "cannot parse"),
        ] {
            assert!(refusal(text).contains(cause), "{text}: {}", refusal(text));
        }
    }

    #[test]
    fn random_times_are_read_back_in_each_spelling() {
        // Each spelling has a zone or is a Unix time, so it is also exact in a repeated hour.
        let exact = [
            "ts=%Y-%m-%dT%H:%M:%S.123%:z",
            "time=\"%Y-%m-%dT%H:%M:%S%:z\"",
            "%Y-%m-%dT%H:%M%:z",
            "%Y-%m-%dT%H:%M:%S%z",
            "%Y-%m-%d %H:%M:%S%:z",
            "%Y-%m-%d %H:%M:%S.123456789 %z %Z m=+12.5",
            "%Y-%m-%d %H:%M:%S %Z",
            "%a %Y-%m-%d %H:%M:%S %Z",
            "%a %b %e %H:%M:%S %Z %Y",
            "%a %b %e %I:%M:%S %p %Z %Y",
            "%a, %d %b %Y %H:%M:%S %z",
            "%A, %B %-d, %Y at %-I:%M %P GMT%:z",
            "@%s",
            "%s.123456",
            "from=%s123",
        ];
        let local = ["%b %d %H:%M:%S", "%Y-%m-%d %H:%M", "%Y/%m/%d %H:%M:%S", "%d.%m.%Y, %H:%M:%S"];
        let zones = [
            "UTC0",
            "CET-1CEST,M3.5.0,M10.5.0/3",
            "EST5EDT,M3.2.0,M11.1.0",
            "NST3:30NDT,M3.2.0,M11.1.0",
            "NZST-12NZDT,M9.5.0,M4.1.0/3",
            "IST-5:30",
            "CST-8",
            "<-03>3",
            "<+0545>-5:45",
        ];

        let mut random = fastrand::Rng::with_seed(1);
        for zone in zones.map(|zone| TimeZone::posix(zone).unwrap()) {
            for round in 0..100 {
                // Every other time is close to the end of daylight saving time in Berlin.
                let at = match round % 2 {
                    0 => NOW - random.u64(..360 * 86_400),
                    _ => 1_792_890_000 - 7200 + random.u64(..4 * 3600),
                };
                let zoned = timestamp(at.cast_signed()).to_zoned_datetime(zone.clone());
                let is_repeated = zone.to_ambiguous_timestamp(zoned.datetime()).is_ambiguous();
                for spelling in exact.iter().chain(&local) {
                    let text = zoned.strftime(spelling).to_string();
                    let result = parse(&text, NOW, &zone);
                    if is_repeated && local.contains(spelling) {
                        assert!(result.expect_err(&text).contains("happened twice"), "{text}");
                    } else if spelling.contains("%S") || spelling.contains("%s") {
                        assert_eq!(result, Ok(at..=at), "{text}");
                    } else {
                        assert_eq!(result, Ok(at / 60 * 60..=at / 60 * 60 + 59), "{text}");
                    }
                }
            }
        }
    }

    #[test]
    fn daylight_saving_time_skips_an_hour_or_repeats_it() {
        assert_eq!(read("2026-03-29 02:30", NOW), SKIPPED_TIME);
        // On the evening of the day that skipped 02:30, the most recent 02:30 was a day earlier.
        assert_eq!(read("02:30", 1_774_810_000), "2026-03-28 01:30:00");
        assert_eq!(read("03:12", 1_774_810_000), "2026-03-29 01:12:00");
        let twice =
            "that time happened twice;\n  add UTC+02:00 for the first, or UTC+01:00 for the second";
        assert_eq!(read("2026-10-25 02:30", NOW), twice);
        assert_eq!(read("02:30", 1_792_900_000), twice);
        assert_eq!(read("2026-10-25 02:30 UTC+01:00", NOW), "2026-10-25 01:30:00");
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
