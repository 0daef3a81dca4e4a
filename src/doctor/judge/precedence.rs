//! The table of which failure explains or excuses which.
//!
//! Only a failure on this machine takes precedence, and only while it is itself still in the list.
//! The rows apply from top to bottom, and no row affects a failure that an earlier row has relied
//! on. So whatever is hidden, the failure that explains it is printed.

use super::check::{Check, Subject};
use crate::cause::Cause::{self, *};
use crate::doctor::facts::Facts;
use crate::health::status::PeerStatus;

struct Row {
    /// Any one of these takes precedence.
    causes: &'static [Cause],
    effect: Effect,
    symptoms: &'static [Cause],
    scope: Scope,
}

#[derive(Clone, Copy)]
enum Effect {
    Hide,
    /// Hides the symptom, and appends its message to that of the cause.
    Absorb,
    /// Downgrades the symptom to a warning, and says in front of its fix when it is normal.
    Excuse(&'static str),
}

/// The checks to which a row applies.
#[derive(Clone, Copy)]
enum Scope {
    ThisMachine,
    ThisMachineWhileStopped,
    OtherMachines,
    /// A peer that has never answered, or this machine if none has.
    NeverHeard,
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
    // One reload fixes both.
    hides(&[KeyNotReloaded], &[NotReloaded]),
    // `hushwire run` knows why its member is not on the overlay. The sockets show only that it is
    // not.
    hides(&[PortInUse], &[FirstDeploy, ProxiedFirstDeploy, OutdatedAddress]),
    hides(
        &[PortInUse, FirstDeploy, ProxiedFirstDeploy, OutdatedAddress],
        &[NoAlertmanager, RunningAlone, OpenPort, Migration],
    ),
    hides(&[AwaitingTunnel], &[NoAlertmanager, RunningAlone]),
    // A member that has not migrated is outside the overlay, and so may be its whole cluster.
    Row {
        effect: Effect::Absorb,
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
            ],
            &[NotMigrated],
        )
    },
    // Between the two deploys of a live cluster, the only failure is the one that names the next
    // step. A reader who must overlook some failures will overlook a real one too.
    hides(FIRST_DEPLOYS, &[NotMigrated, StrayMember]),
    Row {
        causes: FIRST_DEPLOYS,
        effect: Effect::Excuse("this is normal before the other machine's first deploy"),
        symptoms: &[Silent, Isolated, NeverConnected, PortUnreachable, TcpRefused, TcpSilent],
        scope: Scope::NeverHeard,
    },
    Row {
        causes: &[ProxiedFirstDeploy],
        effect: Effect::Excuse("behind a proxy, this is normal until the quick restart"),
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
            Effect::Absorb => {
                let symptoms: Vec<_> = checks.extract_if(.., |check| is_symptom(check)).collect();
                if let Some(cause) = checks.iter_mut().find(|check| self.is_cause(check)) {
                    cause
                        .message
                        .extend(symptoms.iter().map(|symptom| format!("; {}", symptom.message)));
                }
            }
            Effect::Excuse(when) => {
                for check in checks.iter_mut().filter(|check| is_symptom(check)) {
                    *check =
                        check.clone().into_warning().with_lead(&format!("{when}. Otherwise, "));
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
        let mut heard = peers.filter(|peer| peer.last_heard.is_some()).map(PeerStatus::label);
        match (self, subject) {
            (Self::ThisMachine, _) => subject.is_on_this_machine(),
            (Self::ThisMachineWhileStopped, _) => {
                subject.is_on_this_machine() && facts.daemon.is_err()
            }
            (Self::OtherMachines, _) => !subject.is_on_this_machine(),
            (Self::NeverHeard, Subject::ThisMachine) => heard.next().is_none(),
            (Self::NeverHeard, Subject::Peer(name)) => heard.all(|label| label != name),
            (Self::NeverHeard, _) => false,
        }
    }
}

fn fails_with(check: &Check, causes: &[Cause]) -> bool {
    check.is_failure() && check.cause().is_some_and(|cause| causes.contains(&cause))
}
