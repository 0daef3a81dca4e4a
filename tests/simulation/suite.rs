//! The device in virtual time: handshake schedule, lost and late messages, outages, a whole day.
//!
//! The suite is a package of its own, so that the program does not get boringtun's `mock-instant`.
//! `net.rs` joins two devices by a path whose delays, losses and duplicates depend on a seed.
//! Randomised tests print their seed, and `HUSHWIRE_SEED=n` sets it for all of them. Runs with the
//! same seed have the same sizes, kinds and times, but other keys.

#[path = "../support/wire.rs"]
mod wire;

mod copied_key;
mod day;
mod faults;
mod gossip;
mod handshakes;
mod health;
mod mesh;
mod net;
mod outages;
mod resend;
mod resets;
mod schedule;
mod slow;
mod standby;
mod tcp_fallback;
