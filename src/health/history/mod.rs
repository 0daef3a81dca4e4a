//! The outage history behind `hushwire doctor --at`: its records, its file, and the report that joins all machines.

pub(crate) mod outage_log;
pub mod outages;
pub mod report;
pub(crate) mod slots;
