//! The samples of a run, which are stored in a file, and their medians.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::arguments::Pace;
use crate::implementation::Implementation;
use crate::support::process::succeed;
use crate::traffic::CONGESTION_CONTROL;

/// The results of one run.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Results {
    pub(crate) conditions: Conditions,
    /// Samples by metric and program.
    measures: BTreeMap<String, BTreeMap<String, Vec<f64>>>,
    /// Samples of hushwire by metric and size.
    growth: BTreeMap<String, BTreeMap<u32, Vec<f64>>>,
    /// Measurements that failed.
    pub(crate) failures: Vec<String>,
}

/// The machine and the settings of a run.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Conditions {
    /// Date in UTC.
    pub(crate) date: String,
    pub(crate) processor: String,
    pub(crate) processors: usize,
    pub(crate) kernel: String,
    pub(crate) congestion_control: String,
    pub(crate) rounds: usize,
    pub(crate) load_seconds: u64,
    /// Longest time to wait for a tunnel that was killed.
    #[serde(alias = "patience_ms")]
    pub(crate) recovery_limit_ms: f64,
    /// Versions by program.
    pub(crate) versions: BTreeMap<String, String>,
}

impl Results {
    /// Returns empty results with the conditions of this run.
    pub(crate) fn new(pace: Pace, present: &[Implementation]) -> Self {
        let shell =
            |script: &str| succeed(Command::new("sh").args(["-c", script])).trim().to_owned();
        let version = |implementation: &Implementation| {
            Some((implementation.name().to_owned(), implementation.version()?))
        };
        let conditions = Conditions {
            date: shell("date --utc +%F"),
            processor: shell("sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -n 1"),
            processors: std::thread::available_parallelism().map_or(1, usize::from),
            kernel: shell("uname --kernel-release"),
            congestion_control: CONGESTION_CONTROL.to_owned(),
            rounds: pace.rounds,
            load_seconds: pace.load_seconds,
            recovery_limit_ms: pace.recovery_limit.as_secs_f64() * 1000.0,
            versions: present.iter().filter_map(version).collect(),
        };
        Self { conditions, ..Self::default() }
    }

    /// Reads a file that [`Results::save`] has written.
    pub(crate) fn load(file: &Path) -> Self {
        let text = std::fs::read_to_string(file)
            .unwrap_or_else(|error| panic!("cannot read {}: {error}", file.display()));
        serde_json::from_str(&text).unwrap_or_else(|error| {
            panic!("{} has no samples of this bench: {error}", file.display())
        })
    }

    /// Writes all samples.
    pub(crate) fn save(&self, file: &Path) {
        let text = serde_json::to_string_pretty(self).expect("results can be JSON");
        std::fs::write(file, text + "\n")
            .unwrap_or_else(|error| panic!("cannot write {}: {error}", file.display()));
    }

    /// Adds a sample of the comparison.
    pub(crate) fn add(&mut self, metric: &str, implementation: Implementation, value: f64) {
        let samples = self.measures.entry(metric.to_owned()).or_default();
        samples.entry(implementation.name().to_owned()).or_default().push(value);
    }

    /// Adds a sample of a curve.
    pub(crate) fn add_growth(&mut self, metric: &str, size: u32, value: f64) {
        let samples = self.growth.entry(metric.to_owned()).or_default();
        samples.entry(size).or_default().push(value);
    }

    /// Returns the median of a metric of one program.
    pub(crate) fn median(&self, metric: &str, implementation: Implementation) -> Option<f64> {
        median(self.measures.get(metric)?.get(implementation.name())?)
    }

    /// Returns the median of a metric at one size.
    pub(crate) fn growth(&self, metric: &str, size: u32) -> Option<f64> {
        median(self.growth.get(metric)?.get(&size)?)
    }
}

/// Returns the median; of an even number of samples, the mean of the middle two.
fn median(samples: &[f64]) -> Option<f64> {
    let mut sorted = samples.to_vec();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    let lower = *sorted.get((sorted.len() - 1) / 2)?;
    Some((lower + upper) / 2.0)
}
