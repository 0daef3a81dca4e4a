//! The result of one check as it is printed, and its form in `hushwire doctor --json`.

use serde::Serialize;

use crate::cause::Cause;

/// What a check has concluded. Only a failure changes the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Passed,
    /// The check could not run.
    Skipped,
    /// An observation that proves no failure.
    Note,
    /// Gossip works, but pages can be late, repeated or lost; or a fault that is normal for now.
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

/// A finding with its verdict, which the public [`Outcome`] cannot express.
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
    /// The fix for a failure, or advice. Lines to copy stand on lines of their own.
    pub cure: Option<String>,
    /// The paragraph of hushwire(8) that explains a failure or a warning.
    pub manual: Option<&'static str>,
}

/// The `result` in `doctor --json`. A warning counts as good, and a note as not checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Good,
    Failed,
    /// This user cannot check it, a process does not respond, or the evidence is inconclusive.
    NotChecked,
}
