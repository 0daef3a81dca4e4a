//! The results of `doctor` as they are printed, and the schema of a check in
//! `hushwire doctor --json`.

use serde::Serialize;

use crate::cause::Cause;

/// The result of a check. Only a failure changes the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    /// The check could not run.
    Skipped,
    /// An observation that proves no failure.
    Note,
    /// Either gossip works but pages can be late, repeated or lost, or a failure is expected at
    /// this stage of a migration.
    Warning(Cause),
    Failed(Cause),
}

impl Verdict {
    pub(crate) fn cause(self) -> Option<Cause> {
        match self {
            Self::Warning(cause) | Self::Failed(cause) => Some(cause),
            Self::Passed | Self::Skipped | Self::Note => None,
        }
    }
}

/// The findings of one run, and their summary.
pub(crate) struct Report {
    pub(crate) entries: Vec<Entry>,
    pub(crate) summary: Summary,
}

/// The answers to the three main questions: is gossip encrypted, are all members there, and will
/// the local member start again?
pub(crate) struct Summary {
    /// Begins with `yes`, `no` or `unknown`.
    pub(crate) encrypted: String,
    pub(crate) members: String,
    pub(crate) next_start: String,
}

impl Summary {
    /// Returns the summary of a run that could check nothing.
    pub(crate) fn unknown(reason: &str) -> Self {
        let answer = format!("unknown; {reason}");
        Self { encrypted: answer.clone(), members: answer.clone(), next_start: answer }
    }
}

/// A finding with its full verdict. The public [`Outcome`] has no variants for warnings and notes.
pub(crate) struct Entry {
    pub(crate) verdict: Verdict,
    pub(crate) finding: Finding,
}

/// One check as it is printed. Scripts read the field names in `doctor --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// `this machine`, a peer, two other machines such as `machine2 and machine3`, or
    /// `Alertmanager`.
    pub about: String,
    pub result: Outcome,
    /// What was observed.
    pub found: String,
    /// The fix for a failure, or advice. Each command or setting to copy is on its own line.
    pub cure: Option<String>,
    /// The paragraph of hushwire(8) that explains a failure or a warning.
    pub manual: Option<&'static str>,
}

/// The `result` in `doctor --json`. A warning is reported as `Good`, and a note as `NotChecked`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Good,
    Failed,
    /// This user cannot check it, a process does not respond, or the evidence is inconclusive.
    NotChecked,
}
