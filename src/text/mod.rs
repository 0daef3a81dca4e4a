//! Text for people: line wrapping, durations and timestamps.

pub mod time;
pub mod wrap;
