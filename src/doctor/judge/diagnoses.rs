//! The failures that follow from the reports of all machines, each under the machine that needs the
//! fix.

use super::check::{Check, Subject};
use super::{firewall, likely};
use crate::cause::{Cause, Context};
use crate::deployment::Advice;
use crate::doctor::facts::cluster_view::ClusterView;
use crate::doctor::facts::ruleset::Direction;
use crate::doctor::facts::{Daemon, Facts, Observations};
use crate::health::correlate::Diagnosis;

pub(super) fn checks(
    facts: &Facts,
    daemon: &Daemon,
    seen: &Observations,
    view: &ClusterView,
) -> Vec<Check> {
    let mut checks = Vec::new();
    for diagnosis in &view.diagnoses {
        let cause = diagnosis.kind;
        let subject = subject(view, diagnosis);
        let is_here = subject == Subject::ThisMachine;
        // The rules for this machine say more about these.
        if is_here && matches!(cause, Cause::NoInterface | Cause::NoAlertmanager) {
            continue;
        }

        let general = diagnosis.fix(&view.cluster);
        let failure =
            Check::diagnosed(cause, diagnosis.message(&view.cluster), &general).about(subject);
        let opening = |direction| {
            let machine = view.others_to_fix(diagnosis).first().copied();
            firewall::overlay_fix(facts, &daemon.state, &seen.firewalls, machine, direction)
        };

        checks.push(match cause {
            Cause::IngressFirewall if is_here && seen.firewalls.is_filter_refusing => {
                redirect(facts, &opening(Direction::In).text)
            }
            Cause::IngressFirewall => opening(Direction::In).add_to(failure, ""),
            Cause::EgressFirewall => opening(Direction::Out).add_to(failure, ""),
            Cause::ConnectionsUnanswered => opening(Direction::In)
                .add_to(failure, &format!("{general}; if a firewall drops them, ")),
            _ => likely::explain(failure, facts, &seen.tunnels.underlay),
        });
    }
    checks
}

/// Returns the machines that need the fix. A diagnosis that involves this machine and a peer is
/// listed under the peer.
fn subject(view: &ClusterView, diagnosis: &Diagnosis) -> Subject {
    match view.others_to_fix(diagnosis)[..] {
        [] => Subject::ThisMachine,
        [peer] => Subject::Peer(peer.to_owned()),
        ref names => Subject::Between(names.iter().map(|name| (*name).to_owned()).collect()),
    }
}

/// Returns the failure for a redirect of the gossip port, such as that of a service mesh.
fn redirect(facts: &Facts, firewall_fix: &str) -> Check {
    let port = facts.gossip_port();
    let context = Context { detail: &port.to_string(), ..Context::default() };
    // Offer the firewall's fix too. The filter's count does not prove a redirect, because it also
    // rises when a peer sends to a port that the filter refuses.
    let fix = format!("{}. If there is none, {firewall_fix}", Cause::Redirect.fix(context));
    Check::failed(Cause::Redirect, context)
        .with_fix(Advice::ExemptPort(port).or(&facts.deployment, fix))
}
