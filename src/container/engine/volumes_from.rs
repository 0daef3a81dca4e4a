//! Finds broken `--volumes-from` references. They arise when a new container inherits the volumes
//! of an old container, and then replaces it.
//!
//! The Docker guides of 0.6 and 0.7 replaced containers in that way. Nothing here changes a
//! container or a file of Docker.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{Absent, Details, Docker};
use crate::pages::UPGRADING_PAGE;
use crate::sys::file;
use crate::text::shell;

/// Where Docker stores the definitions of its containers, by default.
const CONTAINERS: &str = "/var/lib/docker/containers";

/// Returns the section and the page that have the steps of the repair.
pub(crate) fn guide() -> String {
    format!("\"Repair a container of 0.6 or 0.7\" in {UPGRADING_PAGE}")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadReference {
    /// The container refers to itself, because it has taken over the name of the container whose
    /// volumes it inherited.
    Itself,
    Deleted,
}

impl BadReference {
    /// Returns a container's broken reference, if any. A self-reference takes precedence.
    pub(crate) fn of(container: &Details, docker: &Docker<'_>) -> Result<Option<Self>, Absent> {
        let mut found = None;
        for source in container.volumes_from() {
            match docker.details(source)? {
                Some(source) if source.id == container.id => return Ok(Some(Self::Itself)),
                Some(_) => {}
                None => found = Some(Self::Deleted),
            }
        }
        Ok(found)
    }

    /// Returns what is wrong with a container, and its effect.
    pub(crate) fn describe(self, name: &str) -> String {
        match self {
            Self::Itself => format!(
                "container {name} refers to itself with --volumes-from, so Docker 20.10 can hang at its next start, \
                 and run no container"
            ),
            Self::Deleted => format!(
                "container {name} refers to a deleted container with --volumes-from, so an updater that recreates \
                 it deletes it for good"
            ),
        }
    }
}

/// Returns the `--volume` options that give a replacement container this container's implicit
/// mounts.
pub(crate) fn replacement(container: &Details) -> Vec<String> {
    let option = |mount: &super::Mount| {
        let source = if mount.kind == "volume" { Path::new(&mount.name) } else { &mount.source };
        let mode = if mount.is_writable { "" } else { ":ro" };
        let value = format!("{}:{}{mode}", source.display(), mount.destination.display());
        format!("--volume {}", shell::quote(value))
    };
    container.implicit_mounts().map(option).collect()
}

/// Returns the names of the containers that refer to themselves with `--volumes-from`. This reads
/// Docker's files, so it works while Docker hangs.
pub(crate) fn stored_self_references() -> Vec<String> {
    let read = |directory: &Path, name| {
        let text = file::read(&directory.join(name), file::MAX_LEN).ok()?;
        serde_json::from_slice::<Value>(&text).ok()
    };
    let directories = fs::read_dir(CONTAINERS).into_iter().flatten().flatten();
    let self_references = directories.filter_map(|directory| {
        let host_config = read(&directory.path(), "hostconfig.json")?;
        let sources = host_config.get("VolumesFrom")?.as_array()?;
        let config = read(&directory.path(), "config.v2.json")?;
        let name = config.get("Name")?.as_str()?.trim_start_matches('/');
        let mut sources = sources.iter().filter_map(|source| source.as_str()?.split(':').next());
        sources.any(|source| source == name).then(|| name.to_owned())
    });
    self_references.collect()
}
