//! Hints for the log about what a container's setup lacks, such as a volume or a flag. They cover
//! only what the launcher can see from inside the container.

use std::path::Path;
use std::time::Duration;

use super::wrapper::Invocation;
use crate::alertmanager::membership::Sources;
use crate::deployment::{Deployment, platform};

/// The defaults of `--config.file`, in Alertmanager's own build and in Debian's.
const DEFAULT_CONFIGS: [&str; 2] = ["alertmanager.yml", "/etc/prometheus/alertmanager.yml"];
/// The default of `hushwire exec --wait`.
const DEFAULT_WAIT: Duration = Duration::from_secs(2);
const ATTACH_ADVICE: &str = "On the host, run `hushwire attach docker:NAME` with the name of this container, or else \
    `hushwire doctor`. Without the package, use `hushwire run` in place of `hushwire exec`, or start your sidecar";

/// Returns why a container has no overlay, and the fix; `None` outside a container, or if the
/// container has its overlay address. `wait` is the launcher's `--wait`.
pub(super) fn missing_overlay(
    sources: &Sources,
    deployment: &Deployment,
    wait: Duration,
) -> Option<String> {
    // Under `hushwire run`, the tunnel writes its own reason to the same log.
    if !is_in_container(deployment) || deployment.is_run() {
        return None;
    }

    let directory = sources.published.last()?.parent()?;
    match sources.find() {
        Ok(membership) if membership.is_assigned() => None,
        Ok(_) => {
            Some(format!("hushwire has not put its interface into this container. {ATTACH_ADVICE}"))
        }
        // An uninstall also leaves the directory empty, so do not suggest a hushwire command.
        Err(_) if directory.exists() => Some(format!(
            "{} has no addresses. If you have uninstalled hushwire, {}. Otherwise, start hushwire on the host \
             or in your sidecar, and check that this container mounts its state directory",
            directory.display(),
            advice_after_uninstall(wait)
        )),
        Err(_) => Some(format!(
            "this container does not mount hushwire's state directory. Add {0}:{0}:ro to its volumes, and deploy it \
             again",
            directory.display()
        )),
    }
}

fn advice_after_uninstall(wait: Duration) -> String {
    if wait > DEFAULT_WAIT {
        format!(
            "delete --wait={} from this container's command, because it only delays each start",
            wait.as_secs_f64()
        )
    } else {
        "that is expected".to_owned()
    }
}

/// Returns a hint if a container gives Alertmanager no configuration.
pub(super) fn missing_flags(
    invocation: &Invocation,
    deployment: &Deployment,
) -> Option<&'static str> {
    let Invocation { flags, wrapper, .. } = invocation;
    let is_bare = wrapper.is_none()
        && flags.value("--config.file").is_none()
        && !DEFAULT_CONFIGS.iter().any(|path| Path::new(path).exists());
    (is_bare && is_in_container(deployment)).then_some(
        "Alertmanager has no --config.file: a new entrypoint drops the image's defaults. Pass --config.file and \
         --storage.path as the container's command",
    )
}

/// Returns true in a container of Docker or podman. The hints do not apply to Kubernetes.
fn is_in_container(deployment: &Deployment) -> bool {
    !matches!(deployment, Deployment::Pod(_)) && platform::is_in_container()
}
