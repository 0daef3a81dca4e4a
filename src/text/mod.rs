//! Text for people: line wrapping, durations and timestamps.

pub(crate) mod time;
pub mod wrap;
