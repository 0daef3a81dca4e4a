//! Turns fixes into kubectl commands for a sidecar in Kubernetes, where there is no shell, no systemd and no file to edit.

use std::fs;

use super::{Finding, Outcome};
use crate::sys;

const NAMESPACE_FILE: &str = "/var/run/secrets/kubernetes.io/serviceaccount/namespace";

/// The pod in which this process runs.
#[doc(hidden)]
#[derive(Debug)]
pub struct Pod {
    /// `$POD_NAMESPACE`.
    pub namespace: Option<String>,
}

impl Pod {
    /// Replaces the fixes that are meant for a host.
    pub(crate) fn adapt(&self, findings: &mut [Finding]) {
        let namespace = self.namespace.clone().or_else(|| fs::read_to_string(NAMESPACE_FILE).ok());
        let kubectl = format!("kubectl -n {}", namespace.as_deref().unwrap_or("NAMESPACE").trim());
        let pod = sys::host_name();
        for finding in findings.iter_mut().filter(|it| it.result == Outcome::Failed) {
            let is_here =
                [super::cluster_view::HERE, "Alertmanager"].contains(&finding.about.as_str());
            let Some((advice, command)) = fix(finding.manual.unwrap_or_default(), is_here) else {
                continue;
            };
            let command = command.replace("THIS", &pod);
            finding.cure = Some(format!("{advice}:\n{kubectl} {command}"));
        }
    }
}

/// Returns the advice for a paragraph of the manual, and the arguments of kubectl. `THIS` stands for this pod.
fn fix(manual: &str, is_here: bool) -> Option<(&'static str, &'static str)> {
    Some(match (manual, is_here) {
        ("Configuration" | "Filter", _) => (
            "fix the ConfigMap or the Secret, which the sidecar then reloads. To list all errors",
            "exec THIS -c hushwire -- /hushwire check",
        ),
        ("Different files" | "Old key" | "Preshared key" | "Copied key", _) => (
            "give all sites the same peer blocks, and each pod its own key. To see what this pod has",
            "exec THIS -c hushwire -- /hushwire check",
        ),
        ("No TUN device" | "No right to change the network", _) => {
            ("give the sidecar /dev/net/tun and NET_ADMIN", "describe pod THIS")
        }
        ("Not running" | "No firewall table" | "Interface", true) => {
            ("the sidecar's log has the reason", "logs THIS -c hushwire")
        }
        ("Gossip port" | "Open port" | "Advertised address" | "Running alone", true) => (
            "Alertmanager must start through `hushwire exec`, which logs what it did",
            "logs THIS -c alertmanager",
        ),
        ("Gossip port" | "Missing member" | super::stray::STRAY, _) => (
            "each Alertmanager must start through `hushwire exec`, with the same cluster label. At that member's site",
            "logs POD -c alertmanager",
        ),
        ("No answer" | "Nobody listens" | "One direction" | "Name of a peer" | "Interface", _) => (
            "at both sites, check that the pod runs, and that its endpoint leads to its Service",
            "get pods,services,endpointslices,networkpolicies",
        ),
        _ => return None,
    })
}
