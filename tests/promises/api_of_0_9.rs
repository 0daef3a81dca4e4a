//! What version 0.9 (3abd4172) added to the public Rust items: only the binary's entry point. This
//! file must compile unchanged.
#![allow(dead_code, reason = "compiling is the test")]

const MAIN: fn() -> std::process::ExitCode = hushwire::cli::main;
