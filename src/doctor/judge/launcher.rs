//! The advice on adding the launcher to this machine's Alertmanager, for `doctor` and `status`. It
//! never suggests adding the overlay's flags by hand, because Alertmanager rejects a repeated flag.

use crate::deployment::{Advice, Deployment, Machine};
use crate::doctor::facts::alertmanager::{ContainerStart, Starter};
use crate::doctor::facts::host::ContainerId;
use crate::pages::DOCKER_PAGE;
use crate::text::shell;

/// The fix on a host whose Alertmanager cannot be found.
pub(crate) const GENERAL_FIX: &str =
    "run `hushwire attach UNIT` for its systemd unit, or start it through `hushwire exec`";

pub(crate) fn fix(deployment: &Deployment, starter: &Starter) -> String {
    specific_fix(deployment, starter).unwrap_or_else(|| GENERAL_FIX.to_owned())
}

/// Returns the fix for this deployment and starter; `None` if only [`GENERAL_FIX`] applies.
pub(crate) fn specific_fix(deployment: &Deployment, starter: &Starter) -> Option<String> {
    match starter {
        Starter::Unknown => Advice::AddLauncher.words(deployment, Machine::This),
        Starter::Known(advice) => Some(advice.clone()),
        Starter::Container(start) => Some(container_fix(start)),
    }
}

fn container_fix(start: &ContainerStart) -> String {
    match start {
        ContainerStart::Wrapped(advice) => advice.clone(),
        ContainerStart::WithoutLauncher { attach_target } => format!(
            "its container lacks the launcher: {}. `hushwire attach {}` prints the lines",
            redeploy(),
            shell::quote(attach_target)
        ),
        ContainerStart::WithLauncher(ContainerId { engine, id }) => format!(
            "run `{engine} restart {id:.12}`, and the launcher gives it the present addresses"
        ),
        ContainerStart::Empty => format!(
            "read the container's log, as with `docker logs`. If it lacks the launcher, {}",
            redeploy()
        ),
    }
}

pub(super) fn redeploy() -> String {
    format!(
        "put `hushwire exec` into the Compose file, play or script that creates the container, and deploy that \
         again; see \"Switch to the overlay\" in {DOCKER_PAGE}"
    )
}
