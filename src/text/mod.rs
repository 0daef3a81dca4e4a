//! Human-readable text: line wrapping, shell quoting, durations and timestamps.

pub(crate) mod fnv;
pub(crate) mod shell;
pub(crate) mod time;
pub mod wrap;
