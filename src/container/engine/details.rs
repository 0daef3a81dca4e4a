//! How a container was created, as Docker reports it. `attach` and `doctor` read these details, and
//! never change the container.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer};

use super::{Absent, Docker, Listed, labels};
use crate::config::netns::Selector;
use crate::sys::http;

/// The parts of `/containers/NAME/json` that describe a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Details {
    pub(crate) id: String,
    name: String,
    pub(crate) state: State,
    pub(crate) config: Config,
    pub(crate) host_config: HostConfig,
    #[serde(deserialize_with = "or_default")]
    pub(crate) mounts: Vec<Mount>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct State {
    pub(crate) running: bool,
    /// The PID of the container's init process; 0 while the container is being restarted.
    pub(crate) pid: i32,
    /// True while Docker waits to apply the restart policy.
    pub(crate) restarting: bool,
    pub(crate) exit_code: i32,
    /// Why Docker could not start the container.
    pub(crate) error: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Config {
    pub(crate) image: String,
    #[serde(deserialize_with = "or_default")]
    entrypoint: Vec<String>,
    #[serde(deserialize_with = "or_default")]
    cmd: Vec<String>,
    working_dir: PathBuf,
    #[serde(deserialize_with = "or_default")]
    labels: BTreeMap<String, String>,
    /// The seconds between the stop signal and SIGKILL; `None` means Docker's default of 10.
    pub(crate) stop_timeout: Option<i64>,
    /// The stop signal. Empty unless the container's definition or its image sets it. podman always
    /// reports a signal.
    #[serde(deserialize_with = "or_default")]
    stop_signal: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct HostConfig {
    network_mode: String,
    /// True for `--rm`, which also deletes the anonymous volumes.
    pub(crate) auto_remove: bool,
    restart_policy: RestartPolicy,
    /// The values of `--volume`.
    #[serde(deserialize_with = "or_default")]
    binds: Vec<String>,
    /// The values of `--mount`.
    #[serde(deserialize_with = "or_default")]
    mounts: Vec<RequestedMount>,
    #[serde(deserialize_with = "or_default")]
    port_bindings: BTreeMap<String, serde_json::Value>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RestartPolicy {
    name: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RequestedMount {
    source: String,
    target: PathBuf,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Mount {
    /// `bind`, `volume` or `tmpfs`.
    #[serde(rename = "Type")]
    pub(crate) kind: String,
    /// The name of a volume.
    pub(crate) name: String,
    pub(crate) source: PathBuf,
    pub(crate) destination: PathBuf,
    #[serde(rename = "RW")]
    pub(crate) is_writable: bool,
}

impl Details {
    pub(crate) fn name(&self) -> &str {
        self.name.trim_start_matches('/')
    }

    /// Returns the PID of the container's init process, if the container is running.
    pub(crate) fn pid(&self) -> Option<i32> {
        Some(self.state.pid).filter(|pid| self.state.running && *pid > 0)
    }

    /// Returns true if the container is running, is restarting, or has failed to start.
    pub(crate) fn should_run(&self) -> bool {
        self.state.running || self.state.restarting || !self.state.error.is_empty()
    }

    /// Returns the container's entrypoint, followed by its command.
    pub(crate) fn command(&self) -> Vec<String> {
        [&self.config.entrypoint[..], &self.config.cmd].concat()
    }

    /// Returns the name of the container's service in the file of a Compose project or a Swarm
    /// stack.
    pub(crate) fn service(&self) -> Option<&str> {
        let label = |key| self.config.labels.get(key).map(String::as_str);
        label("com.docker.compose.service").or_else(|| {
            let stack = label("com.docker.stack.namespace")?;
            label("com.docker.swarm.service.name")?.strip_prefix(stack)?.strip_prefix('_')
        })
    }

    pub(crate) fn is_swarm_task(&self) -> bool {
        self.config.labels.contains_key("com.docker.swarm.task.id")
    }

    /// Returns true if Swarm, Nomad or Kubernetes starts the container, and restarts it.
    pub(crate) fn is_orchestrated(&self) -> bool {
        let labels = ["com.hashicorp.nomad.alloc_id", "io.kubernetes.pod.name"];
        self.is_swarm_task() || labels.iter().any(|label| self.config.labels.contains_key(*label))
    }

    /// Returns the systemd unit that podman's label names as the container's owner. With
    /// podman-compose, that unit may not exist.
    pub(crate) fn podman_unit(&self) -> Option<&str> {
        self.config.labels.get("PODMAN_SYSTEMD_UNIT").map(String::as_str)
    }

    /// Returns true if the container has a stop signal. Without one, Docker treats any signal as a
    /// manual stop, and no longer restarts the container after a crash.
    pub(crate) fn has_stop_signal(&self) -> bool {
        !self.config.stop_signal.is_empty()
    }

    /// Returns true if `stop_timeout` can be trusted. Orchestrators and podman-compose apply their
    /// own timeout, and do not record it in the container.
    pub(crate) fn is_stop_timeout_known(&self) -> bool {
        !self.is_orchestrated() && !self.config.labels.contains_key("io.podman.compose.project")
    }

    pub(crate) fn is_on_host_network(&self) -> bool {
        self.host_config.network_mode == "host"
    }

    pub(crate) fn has_restart_policy(&self) -> bool {
        !["", "no"].contains(&self.host_config.restart_policy.name.as_str())
    }

    /// Returns the restart policy; empty or `no` if there is none.
    pub(crate) fn restart_policy(&self) -> &str {
        &self.host_config.restart_policy.name
    }

    /// Returns the directory of the container's Compose project.
    pub(crate) fn compose_directory(&self) -> Option<&Path> {
        self.config.labels.get("com.docker.compose.project.working_dir").map(Path::new)
    }

    pub(crate) fn publishes_any(&self) -> bool {
        !self.host_config.port_bindings.is_empty()
    }

    /// Returns true if the container publishes this port, for TCP or UDP.
    pub(crate) fn publishes(&self, port: u16) -> bool {
        let prefix = format!("{port}/");
        self.host_config.port_bindings.keys().any(|key| key.starts_with(&prefix))
    }

    /// Returns the absolute form of a path in the container.
    pub(crate) fn resolve(&self, path: &str) -> PathBuf {
        Path::new("/").join(&self.config.working_dir).join(path).components().collect()
    }

    /// Returns the mount that holds a path of the container.
    pub(crate) fn mount_of(&self, path: &Path) -> Option<&Mount> {
        let above = self.mounts.iter().filter(|mount| path.starts_with(&mount.destination));
        above.max_by_key(|mount| mount.destination.as_os_str().len())
    }

    /// Translates a path in the container to the path on the host. Returns `None` unless the path
    /// is in a bind mount.
    pub(crate) fn on_host(&self, path: &Path) -> Option<PathBuf> {
        let mount = self.mount_of(path).filter(|mount| mount.kind == "bind")?;
        Some(mount.source.join(path.strip_prefix(&mount.destination).ok()?).components().collect())
    }

    /// Returns the mounts that the container's definition does not name: anonymous volumes, and
    /// mounts inherited with `--volumes-from`.
    pub(crate) fn implicit_mounts(&self) -> impl Iterator<Item = &Mount> {
        let HostConfig { binds, mounts, .. } = &self.host_config;
        self.mounts.iter().filter(move |mount| {
            let requested = binds.iter().filter(|bind| !is_added_by_podman(bind));
            let mut bound = requested.filter_map(|bind| bind.split(':').nth(1));
            let is_named = bound.any(|target| Path::new(target) == mount.destination)
                || mounts.iter().any(|requested| {
                    requested.target == mount.destination && !requested.source.is_empty()
                });
            mount.kind != "tmpfs" && !is_named
        })
    }
}

impl Docker<'_> {
    /// Returns the container with this name or ID, if there is one.
    pub(crate) fn details(&self, name: &str) -> Result<Option<Details>, Absent> {
        self.get(&format!("/containers/{}/json", http::escape(name)))
    }

    /// Returns the running container that matches a selector, or else the newest match.
    pub(crate) fn selected(&self, which: &Selector) -> Result<Option<Details>, Absent> {
        let id = match which {
            Selector::Name(name) if which.compose_service().is_none() => Some(name.clone()),
            _ => match self.only_match(which) {
                Ok(id) => Some(id),
                Err(Absent::NotRunning(_)) => {
                    self.list(&labels(which), true)?.into_iter().next().map(|newest| newest.id)
                }
                Err(error) => return Err(error),
            },
        };
        id.map_or(Ok(None), |id| self.details(&id))
    }

    /// Returns the containers for which `is_wanted` returns true, including stopped ones.
    pub(crate) fn find_all(
        &self,
        is_wanted: impl Fn(&Listed) -> bool,
    ) -> Result<Vec<Details>, Absent> {
        let wanted = self.list(&[], true)?.into_iter().filter(is_wanted);
        wanted.filter_map(|listed| self.details(&listed.id).transpose()).collect()
    }

    /// Returns true if a file differs from the image, because the container or `docker cp` wrote
    /// it.
    pub(crate) fn has_changed(&self, container: &Details, path: &Path) -> Result<bool, Absent> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Change {
            path: PathBuf,
        }

        let request = format!("/containers/{}/changes", container.id);
        let changes = self.get::<Option<Vec<Change>>>(&request)?.flatten().unwrap_or_default();
        Ok(changes.iter().any(|change| change.path == path))
    }
}

/// Returns true if a bind is really an anonymous volume of podman. podman lists those among the
/// `--volume` binds, with a generated name and the option `rbind`, which Docker lacks.
fn is_added_by_podman(bind: &str) -> bool {
    let source = bind.split(':').next().unwrap_or_default();
    source.len() == 64
        && source.bytes().all(|byte| byte.is_ascii_hexdigit())
        && bind.contains("rbind")
}

/// Deserializes `null` as the default value. Docker sends `null` for an empty list or map.
pub(super) fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}
