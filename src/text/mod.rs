//! Human-readable text: line wrapping, durations and timestamps.

pub(crate) mod time;
pub mod wrap;
