//! The result of one check, and its form in `hushwire doctor --json`.

use std::fmt;

use serde::Serialize;

use crate::cause::{Cause, Context};
use crate::deployment::{Advice, Deployment, Machine};

/// The name of this machine in headings and messages.
pub(super) const THIS_MACHINE: &str = "this machine";

/// The heading under which a check is listed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    ThisMachine,
    Peer(String),
    /// The path between other machines.
    Between(Vec<String>),
    Alertmanager,
    /// The cluster of another program, such as Grafana.
    GossipPort(u16),
}

impl Subject {
    pub(super) fn is_on_this_machine(&self) -> bool {
        !matches!(self, Self::Peer(_) | Self::Between(_))
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ThisMachine => f.write_str(THIS_MACHINE),
            Self::Peer(name) => f.write_str(name),
            Self::Between(names) => f.write_str(&names.join(" and ")),
            Self::Alertmanager => f.write_str("Alertmanager"),
            Self::GossipPort(port) => write!(f, "gossip port {port}"),
        }
    }
}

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

/// The result of one check.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    pub(super) subject: Subject,
    pub(super) verdict: Verdict,
    pub(super) message: String,
    /// The general fix, until [`Self::advise`] has replaced it.
    pub(super) fix: Option<String>,
    /// The kind of that fix, if another deployment may need other words.
    pub(super) advice: Option<Advice<'static>>,
}

impl Check {
    pub(super) fn passed(message: impl Into<String>) -> Self {
        let (subject, verdict) = (Subject::ThisMachine, Verdict::Passed);
        Self { subject, verdict, message: message.into(), fix: None, advice: None }
    }

    pub(super) fn skipped(message: impl Into<String>) -> Self {
        Self { verdict: Verdict::Skipped, ..Self::passed(message) }
    }

    pub(super) fn note(message: impl Into<String>) -> Self {
        Self { verdict: Verdict::Note, ..Self::passed(message) }
    }

    pub(super) fn failed(cause: Cause, context: Context<'_>) -> Self {
        Self::diagnosed(cause, cause.message(context), cause.fix(context))
    }

    /// Returns a failure of this machine that concerns no particular peer.
    pub(super) fn failed_here(cause: Cause, detail: &str) -> Self {
        Self::failed(cause, Context { machine: THIS_MACHINE, peer: "", detail })
    }

    pub(super) fn warning(cause: Cause, detail: &str) -> Self {
        Self { verdict: Verdict::Warning(cause), ..Self::failed_here(cause, detail) }
    }

    pub(super) fn diagnosed(cause: Cause, message: String, fix: String) -> Self {
        let (verdict, advice) = (Verdict::Failed(cause), cause.advice());
        Self { verdict, fix: Some(fix), advice, ..Self::passed(message) }
    }

    /// Replaces the general fix with one for this machine, or adds advice to a check that passed.
    /// A deployment's own words for the cause still win, unless [`Self::keep_fix`] follows.
    pub(super) fn with_fix(self, fix: impl Into<String>) -> Self {
        Self { fix: Some(fix.into()), ..self }
    }

    /// Keeps the present fix, which fits the deployment already.
    pub(super) fn keep_fix(self) -> Self {
        Self { advice: None, ..self }
    }

    /// Replaces the general fix with the deployment's words, if it has any.
    pub(super) fn advise(&mut self, deployment: &Deployment) {
        let machine =
            if self.subject.is_on_this_machine() { Machine::This } else { Machine::Other };
        if let Some(words) = self.advice.take().and_then(|it| it.words(deployment, machine)) {
            self.fix = Some(words);
        }
    }

    /// Adds a line below the fix, if there is one.
    pub(super) fn with_further_advice(self, line: &str) -> Self {
        Self { fix: self.fix.map(|fix| format!("{fix}\n{line}")), ..self }
    }

    /// Adds another effect of the same cause to the message.
    pub(super) fn add_observation(&mut self, observation: &str) {
        self.message += &format!("; {observation}");
    }

    /// Turns a failure into a warning, and says in front of its fix when it is normal.
    pub(super) fn excuse(&mut self, when: &str) {
        if let Verdict::Failed(cause) = self.verdict {
            self.verdict = Verdict::Warning(cause);
            self.fix = self.fix.take().map(|fix| format!("{when}. Otherwise, {fix}"));
        }
    }

    pub(super) fn about(self, subject: Subject) -> Self {
        Self { subject, ..self }
    }

    pub(super) fn is_failure(&self) -> bool {
        matches!(self.verdict, Verdict::Failed(_))
    }

    pub(super) fn cause(&self) -> Option<Cause> {
        match self.verdict {
            Verdict::Warning(cause) | Verdict::Failed(cause) => Some(cause),
            Verdict::Passed | Verdict::Skipped | Verdict::Note => None,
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

impl From<Check> for Finding {
    fn from(check: Check) -> Self {
        Self {
            about: check.subject.to_string(),
            result: match check.verdict {
                Verdict::Passed | Verdict::Warning(_) => Outcome::Good,
                Verdict::Skipped | Verdict::Note => Outcome::NotChecked,
                Verdict::Failed(_) => Outcome::Failed,
            },
            manual: check.cause().map(Cause::section),
            found: check.message,
            cure: check.fix,
        }
    }
}
