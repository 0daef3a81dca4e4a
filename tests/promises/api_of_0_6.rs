//! The public Rust items that version 0.6 (b129cf7) added: only this variant. This file must
//! compile unchanged.
#![allow(dead_code, reason = "compiling is the test")]

use hushwire::cause::Cause;

const CAUSE: Cause = Cause::NoSocketList;
