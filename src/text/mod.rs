//! Human-readable text: line wrapping, durations and timestamps.

pub(crate) mod fnv;
pub(crate) mod time;
pub mod wrap;
