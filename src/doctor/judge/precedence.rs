//! The precedence table: a root cause hides or downgrades the failures that are its symptoms.
//!
//! Only a failure on this machine can be a root cause, and only if no earlier row has hidden it.
//! The rows apply from top to bottom, and no row affects a failure that an earlier row has used as
//! a root cause. So for each hidden failure, the failure that explains it is printed.

use super::check::{Check, Subject};
use crate::doctor::facts::Facts;
use crate::health::cause::Cause::{self, *};
use crate::health::status::PeerStatus;

struct Row {
    /// Any of these causes takes precedence over the symptoms.
    causes: &'static [Cause],
    effect: Effect,
    symptoms: &'static [Cause],
    scope: Scope,
}

#[derive(Clone, Copy)]
enum Effect {
    Hide,
    /// Hides the symptom, and appends its message to the cause's message.
    Merge,
    /// Downgrades the symptom to a warning, and prefixes its fix with this text, which says when
    /// the symptom is normal.
    Downgrade(&'static str),
}

/// The checks to which a row applies.
#[derive(Clone, Copy)]
enum Scope {
    ThisMachine,
    ThisMachineWhileStopped,
    OtherMachines,
    /// A peer that has never answered, or this machine if no peer has ever answered.
    NeverAnswered,
}

const FIRST_DEPLOYS: &[Cause] = &[FirstDeploy, ProxiedFirstDeploy, OpenForFirstDeploy];

const TABLE: &[Row] = &[
    hides(&[NotRoot], &[Migration]),
    // Without the drop-in, hushwire can neither load nor start with a file that names a container.
    hides(&[NoDropIn], &[NotRunning, Unprotected, RolledBack, ReloadRefused, NotReloaded]),
    // systemd holds the interface and the port while the service fails to start.
    Row { scope: Scope::ThisMachineWhileStopped, ..hides(&[NoDropIn], &[Conflict, NoContainer]) },
    hides(&[NoDropIn, ContainerSetup], &[NoInterface, NoAlertmanager, RunningAlone]),
    hides(&[ContainerSetup], &[NoContainer]),
    // One reload applies both the new key and the changed file.
    hides(&[KeyNotReloaded], &[NotReloaded]),
    // `hushwire run` knows why its member is not on the overlay. The sockets show only the symptom.
    hides(&[PortInUse], &[FirstDeploy, ProxiedFirstDeploy, OutdatedAddress]),
    hides(
        &[PortInUse, FirstDeploy, ProxiedFirstDeploy, OutdatedAddress],
        &[NoAlertmanager, RunningAlone, OpenPort, Migration],
    ),
    hides(&[AwaitingTunnel], &[NoAlertmanager, RunningAlone]),
    // A local member that has not migrated is outside the overlay, and its whole cluster may be
    // too. Report that together with its cause, in one failure.
    Row {
        effect: Effect::Merge,
        ..hides(
            &[
                NoAlertmanager,
                RunningAlone,
                OpenPort,
                OpenForFirstDeploy,
                Migration,
                PortInUse,
                PeerAddress,
                OutdatedAddress,
                AdvertisedAddress,
                ContainerSetup,
                NoDropIn,
            ],
            &[NotMigrated],
        )
    },
    // Between the two deploys of a live cluster, report only the failure that names the next step.
    // An operator who has to ignore expected failures will miss a real failure too.
    hides(FIRST_DEPLOYS, &[NotMigrated, StrayMember]),
    Row {
        causes: FIRST_DEPLOYS,
        effect: Effect::Downgrade("this is normal until the other machine starts its tunnel"),
        symptoms: &[Silent, Isolated, NeverConnected, PortUnreachable, TcpRefused, TcpSilent],
        scope: Scope::NeverAnswered,
    },
    Row {
        causes: &[ProxiedFirstDeploy],
        effect: Effect::Downgrade("behind a proxy, this is normal until the quick restart"),
        symptoms: &[NoAlertmanager],
        scope: Scope::OtherMachines,
    },
];

const fn hides(causes: &'static [Cause], symptoms: &'static [Cause]) -> Row {
    Row { causes, effect: Effect::Hide, symptoms, scope: Scope::ThisMachine }
}

/// Removes or downgrades the failures that others explain.
pub(super) fn apply(checks: Vec<Check>, facts: &Facts) -> Vec<Check> {
    TABLE.iter().fold(checks, |checks, row| row.apply(checks, facts))
}

impl Row {
    fn apply(&self, mut checks: Vec<Check>, facts: &Facts) -> Vec<Check> {
        if !checks.iter().any(|check| self.is_cause(check)) {
            return checks;
        }

        let is_symptom = |check: &Check| self.is_symptom(check, facts);
        match self.effect {
            Effect::Hide => checks.retain(|check| !is_symptom(check)),
            Effect::Merge => {
                let symptoms: Vec<_> = checks.extract_if(.., |check| is_symptom(check)).collect();
                if let Some(cause) = checks.iter_mut().find(|check| self.is_cause(check)) {
                    cause
                        .message
                        .extend(symptoms.iter().map(|symptom| format!("; {}", symptom.message)));
                }
            }
            Effect::Downgrade(explanation) => {
                for check in checks.iter_mut().filter(|check| is_symptom(check)) {
                    *check = check
                        .clone()
                        .into_warning()
                        .with_prefix(&format!("{explanation}. Otherwise, "));
                }
            }
        }
        checks
    }

    fn is_cause(&self, check: &Check) -> bool {
        fails_with(check, self.causes) && check.subject.is_on_this_machine()
    }

    fn is_symptom(&self, check: &Check, facts: &Facts) -> bool {
        fails_with(check, self.symptoms) && self.scope.contains(&check.subject, facts)
    }
}

impl Scope {
    fn contains(self, subject: &Subject, facts: &Facts) -> bool {
        let peers = facts.status().into_iter().flat_map(|status| &status.peers);
        let mut answered_peers =
            peers.filter(|peer| peer.last_heard.is_some()).map(PeerStatus::label);
        match (self, subject) {
            (Self::ThisMachine, _) => subject.is_on_this_machine(),
            (Self::ThisMachineWhileStopped, _) => {
                subject.is_on_this_machine() && facts.daemon.is_err()
            }
            (Self::OtherMachines, _) => !subject.is_on_this_machine(),
            (Self::NeverAnswered, Subject::ThisMachine) => answered_peers.next().is_none(),
            (Self::NeverAnswered, Subject::Peer(name)) => answered_peers.all(|label| label != name),
            (Self::NeverAnswered, _) => false,
        }
    }
}

fn fails_with(check: &Check, causes: &[Cause]) -> bool {
    check.is_failure() && check.cause().is_some_and(|cause| causes.contains(&cause))
}

#[cfg(test)]
mod tests {
    use super::super::scene::Scene;
    use super::*;
    use crate::doctor::finding::Verdict;

    /// Returns a few failures and warnings with causes of the table. Each has a message of its own.
    fn random_checks(random: &mut fastrand::Rng) -> Vec<Check> {
        let causes: Vec<_> =
            TABLE.iter().flat_map(|row| [row.causes, row.symptoms].concat()).collect();
        let subjects =
            [Subject::ThisMachine, Subject::Alertmanager, Subject::Peer("machine2".into())];
        let count = random.usize(1..8);
        let check = |number| {
            let failure =
                Check::failed_with_message(*random.choice(&causes).unwrap(), format!("<{number}>"))
                    .about(random.choice(&subjects).unwrap().clone());
            if random.u8(..8) == 0 { failure.into_warning() } else { failure }
        };
        (0..count).map(check).collect()
    }

    #[test]
    fn hiding_a_failure_leaves_the_failure_that_explains_it() {
        let mut scenes = [(); 3].map(|()| Scene::healthy());
        scenes[1].stop();
        scenes[2].change_peer(|peer| peer.last_heard = None);

        let mut random = fastrand::Rng::with_seed(134);
        let mut used_rows = vec![false; TABLE.len()];
        for _ in 0..20_000 {
            let facts = &random.choice(&scenes).unwrap().facts;
            let before = random_checks(&mut random);
            let after = apply(before.clone(), facts);

            for check in &before {
                let kept = after.iter().find(|kept| kept.message.starts_with(&check.message));
                if kept.is_some_and(|kept| kept.verdict == check.verdict) {
                    continue;
                }
                let explains = |row: &Row| {
                    let is_effect_seen = |cause: &Check| match row.effect {
                        Effect::Hide => kept.is_none(),
                        Effect::Merge => cause.message.contains(&check.message),
                        Effect::Downgrade(_) => {
                            kept.is_some_and(|kept| matches!(kept.verdict, Verdict::Warning(_)))
                        }
                    };
                    row.is_symptom(check, facts)
                        && after.iter().any(|cause| row.is_cause(cause) && is_effect_seen(cause))
                };
                let row = TABLE.iter().position(explains);
                used_rows[row
                    .unwrap_or_else(|| panic!("{check:?} of {before:#?} is lost: {after:#?}"))] =
                    true;
            }
        }
        assert_eq!(used_rows, vec![true; TABLE.len()]);
    }
}
