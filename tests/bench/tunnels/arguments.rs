//! The command line: what to measure, and for how long.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::support::{millis, seconds};
use crate::{growth, measures};

/// The parsed command line.
pub(crate) struct Arguments {
    /// Names of measures and curves; empty for all.
    only: Vec<String>,
    /// File with earlier samples to show, in place of a new run.
    pub(crate) from: Option<PathBuf>,
    /// Writes table and picture to the folder of README.md as well.
    pub(crate) readme: bool,
    pub(crate) pace: Pace,
}

/// Length and number of the measurements.
#[derive(Clone, Copy)]
pub(crate) struct Pace {
    /// Number of repetitions of all measures.
    pub(crate) rounds: usize,
    /// Duration of a TCP transfer.
    pub(crate) load_seconds: u64,
    /// Duration of a stream of UDP datagrams.
    pub(crate) flood: Duration,
    /// Duration of imitated gossip without other traffic.
    pub(crate) idle: Duration,
    /// How long a new cluster of Alertmanagers settles before it is measured.
    pub(crate) cluster_settle: Duration,
    /// How long it is measured. Its probes every 6 s and its exchanges every 5 s repeat after 30 s.
    pub(crate) cluster_idle: Duration,
    /// Number of echo requests.
    pub(crate) pings: usize,
    /// Longest time to wait for a tunnel that was killed.
    pub(crate) recovery_limit: Duration,
    /// Measures all points of each curve, or only the first and the last.
    pub(crate) whole_curves: bool,
}

const FULL: Pace = Pace {
    rounds: 3,
    load_seconds: 4,
    flood: seconds(3),
    idle: seconds(10),
    cluster_settle: seconds(12),
    cluster_idle: seconds(30),
    pings: 2000,
    recovery_limit: seconds(20),
    whole_curves: true,
};
const QUICK: Pace = Pace {
    rounds: 1,
    load_seconds: 1,
    flood: millis(300),
    idle: millis(1000),
    cluster_settle: seconds(1),
    cluster_idle: seconds(2),
    pings: 100,
    recovery_limit: millis(500),
    whole_curves: false,
};

impl Arguments {
    /// Reads the command line.
    ///
    /// Returns an error text with the usage if an argument is wrong.
    pub(crate) fn read(words: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut arguments = Self { only: Vec::new(), from: None, readme: false, pace: FULL };
        let mut words = words;
        while let Some(word) = words.next() {
            match word.as_str() {
                // Cargo passes this to each bench.
                "--bench" => {}
                "--quick" => arguments.pace = QUICK,
                "--readme" => arguments.readme = true,
                "--rounds" => arguments.pace.rounds = number(words.next())?,
                "--from" => {
                    // Cargo runs the bench in the directory of its package.
                    let file = words.next().ok_or_else(usage)?;
                    arguments.from = Some(Path::new(crate::ROOT).join(file));
                }
                name if known().any(|known| known == name) => arguments.only.push(word),
                _ => return Err(format!("unknown argument {word}\n{}", usage())),
            }
        }
        if arguments.readme && !arguments.only.is_empty() {
            return Err(format!("--readme needs all measures\n{}", usage()));
        }
        Ok(arguments)
    }

    /// Returns true if this measure or curve is selected.
    pub(crate) fn wants(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }
}

fn number(word: Option<String>) -> Result<usize, String> {
    word.and_then(|word| word.parse().ok()).filter(|&rounds| rounds > 0).ok_or_else(usage)
}

fn known() -> impl Iterator<Item = &'static str> {
    let measures = measures::ALL.iter().map(|measure| measure.name);
    measures.chain(growth::ALL.iter().map(|curve| curve.name))
}

fn usage() -> String {
    let names: Vec<_> = known().collect();
    format!(
        "usage: scripts/bench.sh [--quick] [--rounds N] [--readme] [--from FILE] [MEASURE...]\n\
         measures: {}",
        names.join(" ")
    )
}
