//! Chooses how this machine's Alertmanager gets the launcher, for `doctor` and `status`.

use super::container;
use crate::alertmanager::install::attach;
use crate::container::overlay_netns::OverlayNetns;
use crate::deployment::{Advice, Deployment, Machine};
use crate::health::status::InterfaceStatus;

/// The fix on a host whose Alertmanager cannot be found.
pub(crate) const GENERAL_FIX: &str =
    "run `hushwire attach UNIT` for its systemd unit, or start it through `hushwire exec`";

/// Returns how to give Alertmanager the flags of the overlay; adding them by hand would fail on a
/// repeated flag. Returns `None` if nothing is known beyond [`GENERAL_FIX`].
pub(crate) fn fix(
    deployment: &Deployment,
    interface: &InterfaceStatus,
    netns: &OverlayNetns,
) -> Option<String> {
    match Advice::AddLauncher.words(deployment, Machine::This) {
        Some(words) => attach::explain_wrapper(&attach::possible_members()).or(Some(words)),
        None => container::launcher_fix(interface, netns).or_else(attach::explain),
    }
}
