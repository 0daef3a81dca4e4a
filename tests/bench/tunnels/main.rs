//! Compares `hushwire up` with wireguard-go, boringtun-cli, gotatun, and a veth pair without a
//! tunnel.
//!
//! ```text
//!          left                                              right
//!  +---------------------+                           +---------------------+
//!  |  generator          |                           |       sink, echo    |
//!  |    wg0 10.99.0.1/24 |                           | 10.99.0.2/24 wg0    |  overlay, MTU 1440
//!  |     |               |                           |               |     |
//!  |   tunnel            |                           |            tunnel   |
//!  |     |               |                           |               |     |
//!  |   eth0 192.0.2.1/24 |----------- veth ----------| 192.0.2.2/24 eth0   |  underlay, MTU 1500
//!  +---------------------+                           +---------------------+
//! ```
//!
//! - [`implementation`]: the compared programs; [`end`]: their configuration and start
//! - [`link`]: the topology above; [`traffic`]: the traffic through it
//! - [`measures`]: the comparison; [`cluster`]: its part with real Alertmanagers
//! - [`growth`]: curves of hushwire alone
//! - [`results`]: samples and medians; [`table`] and [`picture`]: their presentation
//!
//! In each round, every measure runs for all programs before the next measure begins, so that other
//! load on the machine affects all alike. The order changes each round. Each measure gets new
//! machines, because hushwire's firewall outlives it. `scripts/bench.sh` builds and starts
//! everything. No result is asserted.
#![allow(clippy::disallowed_methods, reason = "a bench reads the clock and the environment")]

mod arguments;
mod cluster;
mod end;
mod growth;
mod haproxy;
mod implementation;
mod link;
mod measures;
mod picture;
mod results;
#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../../support/mod.rs"]
mod support;
mod table;
mod traffic;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::ExitCode;

use arguments::{Arguments, Pace};
use implementation::Implementation;
use measures::Run;
use results::Results;

/// The root of the repository.
const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Directory for samples and picture, below the root.
const OUTPUT: &str = "target/bench";
/// Directory for `--readme`, below the root.
const RESULTS_DIRECTORY: &str = "tests/bench";

fn main() -> ExitCode {
    let arguments = match Arguments::read(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    let results = match &arguments.from {
        Some(file) => Results::load(file),
        None => measure(&arguments),
    };
    print!("{}", table::of(&results));
    let output = Path::new(ROOT).join(OUTPUT);
    show_in(&output, &results);
    println!("\nsamples and picture: {OUTPUT}/measured.json, measured.svg");
    if arguments.readme {
        let stored = Path::new(ROOT).join(RESULTS_DIRECTORY);
        picture::draw(&stored.join("measured.svg"), &results);
        table::into_readme(&stored.join("README.md"), &results);
        println!("table and picture are also in {RESULTS_DIRECTORY}/");
    }
    for failure in &results.failures {
        eprintln!("failed: {failure}");
    }
    if results.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn show_in(directory: &Path, results: &Results) {
    std::fs::create_dir_all(directory).expect("cannot make a directory for the samples");
    results.save(&directory.join("measured.json"));
    picture::draw(&directory.join("measured.svg"), results);
}

fn measure(arguments: &Arguments) -> Results {
    let present = Implementation::present();
    let mut results = Results::new(arguments.pace, &present);
    for round in 0..arguments.pace.rounds {
        for measure in measures::ALL.iter().filter(|measure| arguments.wants(measure.name)) {
            let mut order = present.clone();
            order.rotate_left(round % present.len());
            order.retain(|one| measure.of.contains(one));
            let what = format!("round {}: {}", round + 1, measure.name);
            compare(&what, measure.run, &order, &arguments.pace, &mut results);
        }
        for curve in growth::ALL.iter().filter(|curve| arguments.wants(curve.name)) {
            for size in curve.sizes_for(&arguments.pace) {
                let what = format!("round {}: hushwire, {size} {}", round + 1, curve.name);
                let samples = attempt(&what, &mut results, || (curve.run)(size, &arguments.pace));
                for (metric, value) in samples.into_iter().flatten() {
                    results.add_growth(metric, size, value);
                }
            }
        }
    }
    results
}

/// Runs one measure for these programs, and records their samples.
fn compare(what: &str, run: Run, programs: &[Implementation], pace: &Pace, results: &mut Results) {
    let samples = match run {
        Run::InTurn(run) => {
            let one = |&one: &Implementation| {
                attempt(&format!("{what}, {}", one.name()), results, || run(one, pace))
            };
            programs.iter().map(one).map(Option::unwrap_or_default).collect()
        }
        Run::Together(run) => attempt(what, results, || run(programs, pace)).unwrap_or_default(),
    };
    for (&implementation, samples) in programs.iter().zip(samples) {
        for (metric, value) in samples {
            results.add(metric, implementation, value);
        }
    }
}

/// Runs a measurement. A panic is recorded as a failure, and does not stop the others.
fn attempt<T>(what: &str, results: &mut Results, run: impl FnOnce() -> T) -> Option<T> {
    eprintln!("{what}");
    let result = catch_unwind(AssertUnwindSafe(run));
    if result.is_err() {
        results.failures.push(what.to_owned());
    }
    result.ok()
}
