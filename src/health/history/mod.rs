//! The outage history behind `hushwire doctor --at`: each machine's log, its file, and the report that joins all logs.

mod entry;
pub(crate) mod outage_log;
pub mod outages;
pub(crate) mod report;
pub(crate) mod slots;
