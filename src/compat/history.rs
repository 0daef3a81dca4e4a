//! The types of version 0.3 for times and outage reports, which forward to the current types.
//! Nothing in hushwire uses them.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::health::outages::record::MachineRecord;
use crate::health::outages::report::{OutageReport, ReportedOutage, Window};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Past {
    pub from: u64,
    pub to: u64,
    pub whole: bool,
    pub outages: Vec<PastOutage>,
    pub missing: Vec<String>,
    pub more: BTreeMap<String, usize>,
    pub begins: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PastOutage {
    pub machines: Vec<String>,
    pub from: u64,
    pub to: Option<u64>,
    pub times: u32,
    pub reason: String,
}

impl Past {
    pub fn join(records: &[MachineRecord], from: u64, to: u64) -> Self {
        let window = Window { from, to, at: to, is_current: true };
        let OutageReport { from, to, is_healthy, outages, missing, more, begins, .. } =
            OutageReport::join(records, from..to, window);
        let convert = |ReportedOutage { machines, from, to, times, reason, .. }| PastOutage {
            machines,
            from,
            to,
            times,
            reason,
        };
        let outages = outages.into_iter().map(convert).collect();
        Self { from, to, whole: is_healthy, outages, missing, more, begins }
    }
}

/// Parses and formats times. A `zone` is a function from a Unix time to the UTC offset in seconds.
pub mod moment {
    use jiff::tz::{Offset, TimeZone};

    use crate::text::time::{self, TimeArg};

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Moment(TimeArg);

    impl std::str::FromStr for Moment {
        type Err = String;

        fn from_str(text: &str) -> Result<Self, String> {
            match TimeArg::parse(text)? {
                (time, None) => Ok(Self(time)),
                // Beside an offset, a name such as `Europe/Berlin` cannot change the time.
                (time @ TimeArg::Civil { offset: Some(_), .. }, Some(name))
                    if name.contains('/') =>
                {
                    Ok(Self(time))
                }
                (_, Some(name)) => Err(format!("write an offset instead of \"{name}\"")),
            }
        }
    }

    impl Moment {
        pub fn unix(&self, now: u64, zone: impl Fn(i64) -> i64) -> Result<u64, String> {
            let resolve = |offset| {
                let offset =
                    Offset::from_seconds(offset as i32).map_err(|error| error.to_string())?;
                self.0.resolve(now, &TimeZone::fixed(offset))
            };
            // Resolve twice: first with today's UTC offset, then with the offset at the resulting
            // time, which daylight saving time can change.
            resolve(zone(resolve(zone(now.cast_signed()))?.cast_signed()))
        }
    }

    pub fn local(unix: u64, near: u64, zone: impl Fn(i64) -> i64) -> String {
        let shift = |time: u64| time.saturating_add_signed(zone(time.cast_signed()));
        time::format(shift(unix), shift(near), &TimeZone::UTC)
    }
}

/// The contents of the former module `health::history`.
pub mod in_health {
    pub use crate::health::outages::record as outages;
}

pub mod zone {
    pub fn utc_offset(unix: i64) -> i64 {
        jiff::tz::TimeZone::system().to_offset(crate::text::time::timestamp(unix)).seconds().into()
    }
}
