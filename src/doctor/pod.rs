//! Turns fixes into kubectl commands for a sidecar in Kubernetes, where there is no shell, no systemd and no file to edit.

use std::fs;

use super::finding::{Check, Subject};
use crate::cause::PodFix;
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
    pub(crate) fn adapt(&self, checks: &mut [Check]) {
        let namespace = self.namespace.clone().or_else(|| fs::read_to_string(NAMESPACE_FILE).ok());
        let kubectl = format!("kubectl -n {}", namespace.as_deref().unwrap_or("NAMESPACE").trim());
        let pod = sys::host_name();
        for check in checks {
            let is_here = !matches!(check.subject, Subject::Machines(_));
            if let Some((advice, command)) =
                check.cause.and_then(|it| fix(it.pod_fix(), is_here, &pod))
            {
                check.fix = Some(format!("{advice}:\n{kubectl} {command}"));
            }
        }
    }
}

/// Returns the advice and the arguments of kubectl. `is_here` is false for a cause on another machine.
fn fix(kind: PodFix, is_here: bool, pod: &str) -> Option<(&'static str, String)> {
    let check = format!("exec {pod} -c hushwire -- /hushwire check");
    Some(match kind {
        PodFix::Same => return None,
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
        PodFix::SidecarLog | PodFix::Services => (
            "at both sites, check that the pod runs, and that its endpoint leads to its Service",
            "get pods,services,endpointslices,networkpolicies".to_owned(),
        ),
    })
}
