//! What version 0.7 (8dd9883) added to the public Rust items: only these traits. Version 0.8
//! (3ea073e1) added nothing. This file must compile unchanged.
#![allow(dead_code, reason = "compiling is the test")]

use std::error::Error;

use hushwire::cli::{ConfigFile, Running};

fn defaults() -> (ConfigFile, Running) {
    Default::default()
}

fn errors(
    first: hushwire::container::engine::Absent,
    second: hushwire::containers::Absent,
) -> [Box<dyn Error>; 2] {
    [first.into(), second.into()]
}
