//! The result of one check, and its form in `hushwire doctor --json`.

use serde::Serialize;

use crate::cause::{Cause, Context};

/// The name of this machine in headings and messages.
pub(super) const THIS_MACHINE: &str = "this machine";

/// The heading under which a check is listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    ThisMachine,
    /// A peer, or two other machines such as `machine2 and machine3`.
    Machines(String),
    Alertmanager,
    /// The cluster of another program, such as Grafana.
    GossipPort(u16),
}

/// The result of one check. Only a failure and a warning have a cause.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(super) subject: Subject,
    outcome: Outcome,
    pub(super) cause: Option<Cause>,
    pub(super) message: String,
    pub(super) fix: Option<String>,
}

impl Check {
    pub(super) fn passed(message: impl Into<String>) -> Self {
        let (subject, outcome) = (Subject::ThisMachine, Outcome::Good);
        Self { subject, outcome, cause: None, message: message.into(), fix: None }
    }

    /// Returns a check that could not run, or an observation that proves no failure.
    pub(super) fn skipped(message: impl Into<String>) -> Self {
        Self { outcome: Outcome::NotChecked, ..Self::passed(message) }
    }

    pub(super) fn failed(cause: Cause, context: Context<'_>) -> Self {
        Self::diagnosed(cause, cause.message(context), cause.fix(context))
    }

    /// Returns a failure of this machine that concerns no particular peer.
    pub(super) fn failed_here(cause: Cause, detail: &str) -> Self {
        Self::failed(cause, Context { machine: THIS_MACHINE, peer: "", detail })
    }

    /// Returns advice about what can delay or repeat pages, which does not change the exit code.
    pub(super) fn warning(cause: Cause, detail: &str) -> Self {
        Self { outcome: Outcome::Good, ..Self::failed_here(cause, detail) }
    }

    pub(super) fn diagnosed(cause: Cause, message: String, fix: String) -> Self {
        Self {
            outcome: Outcome::Failed,
            cause: Some(cause),
            fix: Some(fix),
            ..Self::passed(message)
        }
    }

    /// Replaces the general fix with one for this machine, or adds advice to a check that passed.
    pub(super) fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..self }
    }

    /// Adds a line below the fix, if there is one.
    pub(super) fn with_further_advice(self, line: &str) -> Self {
        Self { fix: self.fix.map(|fix| format!("{fix}\n{line}")), ..self }
    }

    /// Adds another effect of the same cause to the message.
    pub(super) fn add_observation(&mut self, observation: &str) {
        self.message += &format!("; {observation}");
    }

    pub(super) fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }

    pub(super) fn is_failure(&self) -> bool {
        self.outcome == Outcome::Failed
    }
}

/// One check as it is printed. Scripts read the field names in `doctor --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// `this machine`, a peer, two other machines such as `machine2 and machine3`, or `Alertmanager`.
    pub about: String,
    pub result: Outcome,
    /// What was observed.
    pub found: String,
    /// The fix for a failure, or advice. Lines to copy stand on lines of their own.
    pub cure: Option<String>,
    /// The paragraph of hushwire(8) that explains a failure or a warning.
    pub manual: Option<&'static str>,
}

impl Finding {
    /// Returns true for a warning. It has the result `good`, because [`Outcome`] cannot gain a variant.
    pub(crate) fn is_warning(&self) -> bool {
        self.result == Outcome::Good && self.manual.is_some()
    }
}

/// The verdict of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Good,
    Failed,
    /// This user cannot check it, a process does not respond, or the evidence is inconclusive.
    NotChecked,
}

impl From<Check> for Finding {
    fn from(check: Check) -> Self {
        Self {
            about: match check.subject {
                Subject::ThisMachine => THIS_MACHINE.to_owned(),
                Subject::Machines(names) => names,
                Subject::Alertmanager => "Alertmanager".to_owned(),
                Subject::GossipPort(port) => format!("gossip port {port}"),
            },
            result: check.outcome,
            found: check.message,
            cure: check.fix,
            manual: check.cause.map(Cause::section),
        }
    }
}
