//! Advice on changing a network sysctl, which each container has its own copy of.

use crate::alertmanager::observe::discover;
use crate::alertmanager::observe::supervised::Supervisor;
use crate::sys::platform;

/// Returns how to apply a setting such as `net.ipv4.ip_forward=1` in the network namespace of this
/// process.
pub(crate) fn advice(setting: &str) -> String {
    if discover::is_in_sidecar() || (platform::is_in_container() && Supervisor::is_any_here()) {
        format!(
            "add {setting} to the sysctls of the container or pod that owns this network, and deploy it again"
        )
    } else {
        format!("run `sysctl {setting}`")
    }
}
