//! Times of day: reads them as people and monitoring programs write them, and prints them in local time.

use std::str::FromStr;

const DAY: i64 = 86_400;
const EXAMPLES: &str = "this is no time; write one such as
  03:12, yesterday 03:12, 2026-12-22 03:12 or 2026-12-22T03:12:31Z";

/// A time in the past, as a user has written it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    date: Date,
    /// Seconds since midnight.
    time: i64,
    /// Seconds ahead of UTC; `None` for the time zone of this machine.
    offset: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Date {
    /// The last day on which this time has been.
    Last,
    DaysAgo(i64),
    /// Days since 1970.
    On(i64),
}

impl FromStr for Moment {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse(text).ok_or_else(|| EXAMPLES.to_owned())
    }
}

/// Reads `[DATE] TIME [OFFSET]`, also with a `T` after the date and the name of a zone after its offset, as Go prints it.
fn parse(text: &str) -> Option<Moment> {
    let text = text.trim();
    // Prometheus shows Unix times in places.
    let seconds = text.split('.').next().unwrap_or_default();
    if let (9.., Some(unix)) = (seconds.len(), number(seconds)) {
        return Some(Moment { date: Date::On(unix / DAY), time: unix % DAY, offset: Some(0) });
    }
    let is_date = |(date, _): &(&str, &str)| parse_date(date).is_some();
    let (date, rest) = match text.split_once('T').filter(is_date).or(text.split_once(' ')) {
        Some(("yesterday", rest)) => (Date::DaysAgo(1), rest),
        Some(("today", rest)) => (Date::DaysAgo(0), rest),
        Some((date, rest)) => match parse_date(date) {
            Some(day) => (Date::On(day), rest),
            None => (Date::Last, text),
        },
        None => (Date::Last, text),
    };
    let rest = rest.trim();
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != ':' && c != '.');
    let (time, zone) = rest.split_at(end.unwrap_or(rest.len()));
    Some(Moment { date, time: parse_time(time)?, offset: parse_zone(zone.trim())? })
}

fn parse_date(text: &str) -> Option<i64> {
    let (year, rest) = text.split_once('-')?;
    let (month, day) = rest.split_once('-')?;
    let date = (number(year)?, number(month)?, number(day)?);
    let days = days_since_1970(date);
    // A day such as 30 February is one of the next month.
    (date.0 >= 1970 && date.0 < 10_000 && civil(days) == date).then_some(days)
}

fn parse_time(text: &str) -> Option<i64> {
    let mut parts = text.split(':');
    let (hour, minute) = (number(parts.next()?)?, number(parts.next()?)?);
    // The fraction does not matter.
    let second = parts.next().map_or(Some(0), |it| number(it.split('.').next()?))?;
    let is_time = hour < 24 && minute < 60 && second < 60 && parts.next().is_none();
    is_time.then_some(hour * 3600 + minute * 60 + second)
}

/// Reads an offset from UTC; `None` inside for an empty text.
fn parse_zone(text: &str) -> Option<Option<i64>> {
    let sign = match text.chars().next() {
        None => return Some(None),
        Some('+') => 1,
        Some('-') => -1,
        Some(_) => return ["Z", "z", "UTC", "GMT"].contains(&text).then_some(Some(0)),
    };
    let digits = text.get(1..)?.split(' ').next()?.replace(':', "");
    let (hours, minutes) = match digits.len() {
        2 => (number(&digits)?, 0),
        4 => (number(digits.get(..2)?)?, number(digits.get(2..)?)?),
        _ => return None,
    };
    (hours < 24 && minutes < 60).then_some(Some(sign * (hours * 3600 + minutes * 60)))
}

fn number(text: &str) -> Option<i64> {
    let is_number = text.len() <= 12 && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

impl Moment {
    /// Returns the Unix time. `zone` returns the offset of local time at a Unix time.
    ///
    /// # Errors
    /// The moment is not over yet, or the clocks were set ahead over it.
    pub fn unix(&self, now: u64, zone: impl Fn(i64) -> i64) -> Result<u64, String> {
        let now = now.cast_signed();
        let today = (now + self.offset.unwrap_or_else(|| zone(now))).div_euclid(DAY);
        let on = |day: i64| {
            let utc = day * DAY + self.time;
            // With daylight saving, a time can be there twice in a night, or not at all.
            let offsets = match self.offset {
                Some(offset) => [offset; 2],
                None => [zone(utc - DAY), zone(utc + DAY)],
            };
            let times = offsets.map(|offset| (utc - offset, offset));
            let is_there =
                |(at, offset): &(i64, i64)| self.offset.is_some() || zone(*at) == *offset;
            times.into_iter().filter(is_there).map(|(at, _)| at)
        };
        let past = |day| on(day).filter(|at| *at <= now).max();
        let (found, day) = match self.date {
            Date::Last => ((0..3).find_map(|ago| past(today - ago)), today),
            Date::DaysAgo(ago) => (past(today - ago), today - ago),
            Date::On(day) => (past(day), day),
        };
        match found.and_then(|at| at.try_into().ok()) {
            Some(at) => Ok(at),
            None if on(day).next().is_some() => Err("that time is still to come".to_owned()),
            None => Err("the clocks were set ahead over that time".to_owned()),
        }
    }
}

/// Returns a Unix time as local time of day, after its date if that is another one than at `near`.
pub fn local(unix: u64, near: u64, zone: impl Fn(i64) -> i64) -> String {
    let local = |unix: u64| unix.cast_signed() + zone(unix.cast_signed());
    let (at, near) = (local(unix), local(near));
    let time = at.rem_euclid(DAY);
    let time = format!("{:02}:{:02}:{:02}", time / 3600, time / 60 % 60, time % 60);
    if at.div_euclid(DAY) == near.div_euclid(DAY) {
        return time;
    }
    let (year, month, day) = civil(at.div_euclid(DAY));
    format!("{year}-{month:02}-{day:02} {time}")
}

/// Returns the number of days between 1970 and a date of the Gregorian calendar.
fn days_since_1970((year, month, day): (i64, i64, i64)) -> i64 {
    // A year that begins in March has its leap day at the end.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year / 4 - year / 100 + year / 400;
    year * 365 + leap_days + (153 * month + 2) / 5 + day - 1 - 719_468
}

/// Returns the year, month and day that is this number of days after 1970.
fn civil(days: i64) -> (i64, i64, i64) {
    let mut year = 1970 + days / 366;
    while days_since_1970((year + 1, 1, 1)) <= days {
        year += 1;
    }
    let is_before = |month: &i64| days_since_1970((year, *month, 1)) <= days;
    let month = (1..=12).rev().find(is_before).unwrap_or(1);
    (year, month, days - days_since_1970((year, month, 1)) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-12-23 22:30:00 UTC.
    const NOW: u64 = 1_798_065_000;

    /// Central European time in 2026: clocks were set ahead on 29 March, and back on 25 October, both at 01:00 UTC.
    fn berlin(unix: i64) -> i64 {
        if (1_774_746_000..1_792_890_000).contains(&unix) { 7200 } else { 3600 }
    }

    /// Returns the moment in UTC.
    fn read(text: &str, now: u64) -> String {
        let moment = text.parse::<Moment>().and_then(|moment| moment.unix(now, berlin));
        moment.map_or_else(|error| error, |unix| local(unix, 0, |_| 0))
    }

    #[test]
    fn times_are_read_as_people_and_monitoring_programs_write_them() {
        let cases = [
            ("03:12", "2026-12-23 02:12:00"),
            ("3:12:30", "2026-12-23 02:12:30"),
            // It is 23:30 here.
            ("23:29", "2026-12-23 22:29:00"),
            ("23:31", "2026-12-22 22:31:00"),
            ("yesterday 03:12", "2026-12-22 02:12:00"),
            ("today 03:12", "2026-12-23 02:12:00"),
            ("today 23:31", "that time is still to come"),
            ("2026-12-22 03:12", "2026-12-22 02:12:00"),
            ("2026-07-01 03:12", "2026-07-01 01:12:00"),
            ("2026-12-22T03:12", "2026-12-22 02:12:00"),
            ("2026-12-22T03:12:31.123Z", "2026-12-22 03:12:31"),
            ("2026-12-22T03:12:31.123+05:30", "2026-12-21 21:42:31"),
            ("2026-12-22 03:12:31 UTC", "2026-12-22 03:12:31"),
            ("2026-12-22 03:12:31.123456789 -0500 EST", "2026-12-22 08:12:31"),
            ("03:12Z", "2026-12-23 03:12:00"),
            ("1797909151.123", "2026-12-22 03:12:31"),
            ("2027-01-01 00:00", "that time is still to come"),
            ("2024-02-29 12:00", "2024-02-29 11:00:00"),
        ];
        for (text, expected) in cases {
            assert_eq!(read(text, NOW), expected, "{text}");
        }
        let wrong =
            ["", "3", "24:00", "03:60", "03:12:61", "2026-12-22", "2026-02-30 03:12", "3:12 pm"];
        for text in
            wrong.iter().chain(&["12/22 03:12", "03:12 CET", "é", "-1:00", "03:12+1", "1:2:3:4"])
        {
            assert_eq!(read(text, NOW), EXAMPLES, "{text}");
        }
    }

    #[test]
    fn daylight_saving_skips_a_time_or_repeats_it() {
        let skipped = "the clocks were set ahead over that time";
        assert_eq!(read("2026-03-29 02:30", NOW), skipped);
        // On the evening of that day, the last one was the day before.
        assert_eq!(read("02:30", 1_774_810_000), "2026-03-28 01:30:00");
        assert_eq!(read("03:12", 1_774_810_000), "2026-03-29 01:12:00");
        assert_eq!(read("2026-10-25 02:30", NOW), "2026-10-25 01:30:00");
        assert_eq!(read("2026-10-25 02:30+02:00", NOW), "2026-10-25 00:30:00");
        // Between the two, the first one.
        assert_eq!(read("02:30", 1_792_890_600), "2026-10-25 00:30:00");
    }

    #[test]
    fn dates_are_shown_where_the_day_differs() {
        assert_eq!(local(NOW, NOW, berlin), "23:30:00");
        assert_eq!(local(NOW + 1800, NOW, berlin), "2026-12-24 00:00:00");
        for days in (0..40_000).step_by(13) {
            assert_eq!(days_since_1970(civil(days)), days);
        }
        assert_eq!(civil(days_since_1970((2000, 2, 29))), (2000, 2, 29));
    }
}
