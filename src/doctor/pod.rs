//! The fixes for a sidecar in Kubernetes, where there is no shell, no systemd and no file to edit.

use std::fs;

use super::facts::Facts;
use super::finding::Check;
use crate::cause::PodFix;
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::config::model::Config;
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
    /// Returns the Kubernetes-specific fix for a check; `None` if the ordinary fix applies in a pod
    /// too.
    pub(super) fn fix(&self, facts: &Facts, check: &Check) -> Option<String> {
        let kind = check.cause()?.pod_fix();
        if kind == PodFix::Redirect {
            let port = facts.config.as_ref().map_or(DEFAULT_GOSSIP_PORT, Config::gossip_port);
            return Some(mesh_exclusions(port));
        }

        let (advice, command) = fix(kind, check.subject.is_on_this_machine(), &sys::host_name())?;
        // A pod without a service account token lacks the file.
        let namespace = self.namespace.clone().or_else(|| fs::read_to_string(NAMESPACE_FILE).ok());
        let kubectl = format!("kubectl -n {}", namespace.as_deref().unwrap_or("NAMESPACE").trim());
        Some(format!("{advice}:\n{kubectl} {command}"))
    }
}

/// Returns the annotations that keep Istio and Linkerd away from a port.
fn mesh_exclusions(port: u16) -> String {
    let annotations = [
        "traffic.sidecar.istio.io/excludeInboundPorts",
        "traffic.sidecar.istio.io/excludeOutboundPorts",
        "config.linkerd.io/skip-inbound-ports",
        "config.linkerd.io/skip-outbound-ports",
    ];
    let lines = annotations.map(|name| format!("\n    {name}: \"{port}\"")).concat();
    format!("add the port to your mesh's annotations in the pod template:{lines}")
}

/// Returns the advice and the arguments of kubectl. `is_here` is false for a cause on another
/// machine.
fn fix(kind: PodFix, is_here: bool, pod: &str) -> Option<(&'static str, String)> {
    let check = format!("exec {pod} -c hushwire -- /hushwire check");
    Some(match kind {
        PodFix::Same | PodFix::Redirect => return None,
        PodFix::Configuration => (
            "fix the ConfigMap or the Secret, which the sidecar then reloads. To list all errors",
            check,
        ),
        PodFix::PeerBlocks => (
            "give all sites the same peer blocks, and each pod its own key. To see what this pod has",
            check,
        ),
        PodFix::Privileges => {
            ("give the sidecar /dev/net/tun and NET_ADMIN", format!("describe pod {pod}"))
        }
        PodFix::SidecarLog if is_here => {
            ("the sidecar's log has the reason", format!("logs {pod} -c hushwire"))
        }
        PodFix::Launcher if is_here => (
            "Alertmanager must start through `hushwire exec`, which logs what it did",
            format!("logs {pod} -c alertmanager"),
        ),
        PodFix::Launcher | PodFix::RemoteLauncher => (
            "each Alertmanager must start through `hushwire exec`. At that member's site",
            "logs POD -c alertmanager".to_owned(),
        ),
        PodFix::Network => (
            "check the CNI plugin and the node, and that no pod, Service or node has an overlay address. To see the nodes",
            "get pods --output wide".to_owned(),
        ),
        PodFix::Mesh if is_here => (
            "a service mesh or another container has added rules to this pod: exempt the gossip port. To list the containers",
            format!("describe pod {pod}"),
        ),
        PodFix::Mesh => (
            "in a pod, a service mesh is the usual cause. `doctor` has the fix when it runs there",
            "exec POD -c hushwire -- /hushwire doctor".to_owned(),
        ),
        PodFix::SidecarLog | PodFix::Services => (
            "at both sites, check that the pod runs, and that its endpoint leads to its Service",
            "get pods,services,endpointslices,networkpolicies".to_owned(),
        ),
    })
}

#[cfg(test)]
mod tests {
    use crate::cause::{Cause, Context, PodFix};

    #[test]
    fn fixes_that_stay_in_a_pod_need_no_tool_of_a_host() {
        for cause in Cause::ALL.iter().filter(|it| it.pod_fix() == PodFix::Same) {
            let fix = cause.fix(Context::default());
            for tool in ["sysctl", "systemctl", "ethtool", "`ip ", "`tc ", "hushwire attach"] {
                assert!(!fix.contains(tool), "{cause:?}: {fix}");
            }
            assert_ne!(cause.section(), "Host firewall", "{cause:?}");
        }
    }
}
