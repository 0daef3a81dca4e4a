//! The reasons why a member has not joined, and their messages.

use std::net::SocketAddr;

use super::NotJoined;
use crate::alertmanager::memberlist::Member;
use crate::config::model::Config;
use crate::deployment::{Advice, Deployment};
use crate::readiness::TLS_REFUSAL;
use crate::readiness::live::advice::quick_restart;

const ASK_DOCTOR: &str = "`hushwire doctor` names the fix";
const BLOCKED: &str = "Alertmanager runs without the launcher, and strict blocks its gossip. Deploy no other member \
    yet";
const RESTORE_LAUNCHER: &str = "For a service, run `hushwire attach UNIT`. For a container, \
    restore the launcher in its file, and deploy it again; `hushwire doctor` has the details";

/// Why the member has not joined, in the order of the checks.
pub(super) enum Obstacle {
    /// The configuration says that this machine has no Alertmanager.
    NoMember,
    /// The local member gossips over TLS, and so cannot be queried.
    Tls,
    /// `strict` blocks the local member.
    Blocked(Member),
    /// The daemon has not answered the request for the machines' reports.
    NoReports(String),
    /// Gossip cannot pass between two machines that run.
    BrokenTunnels(Vec<String>),
    /// The local gossip port is closed, or a member's response is missing or unusable.
    NoAnswer { closed_local_member: Option<Member>, query_errors: Vec<String> },
    NotOneCluster {
        /// The live members that do not answer on the overlay.
        out_of_reach: Vec<SocketAddr>,
        splits: Vec<String>,
        /// Why each machine without a member counts as absent. This may explain `out_of_reach` and
        /// `splits`.
        absence_reasons: Vec<String>,
        /// True if a machine without a member is running, but its gossip port is closed on the
        /// overlay.
        is_any_closed: bool,
    },
    /// Another machine is running, but this machine cannot reach it.
    CutOff(String),
    /// Two members have the same position in the notification order, so both would notify.
    SharedPosition(String),
    /// The daemon has not yet ruled out a firewall in front of the local gossip port.
    PortNotProbed { interface: String },
    /// A member has failed to send its state for the comparison.
    NoState,
    /// Members lack silences or notifications that others have.
    StatesDiffer(Vec<String>),
}

impl Obstacle {
    pub(super) fn describe(self, config: &Config, deployment: &Deployment) -> NotJoined {
        NotJoined::Yet(match self {
            Self::NoMember => {
                let path = config.path.display();
                return NotJoined::Never(format!("this machine has no Alertmanager in {path}"));
            }
            Self::Tls => return NotJoined::Never(TLS_REFUSAL.to_owned()),
            Self::Blocked(Member { name, .. }) => {
                vec![format!("{name}: {}", describe_blocked(deployment))]
            }
            Self::NoReports(cause) | Self::SharedPosition(cause) => vec![cause],
            Self::BrokenTunnels(causes) => [causes, vec![ASK_DOCTOR.to_owned()]].concat(),
            Self::NoAnswer { closed_local_member, query_errors } => {
                let own = closed_local_member.map(|Member { name, address }| {
                    format!(
                        "{name}: nothing listens on {address}, so Alertmanager is stopped or listens \
                         elsewhere; run `hushwire doctor`"
                    )
                });
                own.into_iter().chain(query_errors).collect()
            }
            Self::NotOneCluster { out_of_reach, splits, absence_reasons, is_any_closed } => {
                let advice = if is_any_closed && !out_of_reach.is_empty() {
                    Some(format!("a member that listens on one address needs {}", quick_restart()))
                } else {
                    (!absence_reasons.is_empty()).then(|| ASK_DOCTOR.to_owned())
                };
                let describe = |address| describe_out_of_reach(address, config, &absence_reasons);
                let members: Vec<_> = out_of_reach.into_iter().map(describe).collect();
                [members, splits, absence_reasons, advice.into_iter().collect()].concat()
            }
            Self::CutOff(cause) => vec![cause, ASK_DOCTOR.to_owned()],
            Self::NoState => vec!["a member has not sent its silences in time".to_owned()],
            Self::StatesDiffer(differences) => differences,
            Self::PortNotProbed { interface } => {
                vec![format!("no connection from {interface} has reached the gossip port here yet")]
            }
        })
    }
}

/// Returns the message for a local member that `strict` blocks.
pub(in crate::readiness) fn describe_blocked(deployment: &Deployment) -> String {
    format!("{BLOCKED}. {}", restore_launcher(deployment))
}

pub(in crate::readiness) fn restore_launcher(deployment: &Deployment) -> String {
    Advice::RestoreLauncher.or(deployment, RESTORE_LAUNCHER)
}

fn describe_out_of_reach(
    address: SocketAddr,
    config: &Config,
    absence_reasons: &[String],
) -> String {
    if absence_reasons.is_empty() {
        let path = config.path.display();
        format!("the live member {address} is on no machine of {path}: add its machine, or stop it")
    } else if address.port() != config.gossip_port() {
        format!("the live member {address} has another gossip port than the overlay")
    } else {
        format!("the live member {address} does not answer on the overlay")
    }
}
