//! Locates the key files, without opening them.

use std::path::{Path, PathBuf};

use super::Environment;
use super::preshared::Preshared;
use super::site::own_ordinal;

/// The key files that `[interface]` names.
pub(super) struct InterfaceKeyFiles {
    pub(super) private: PathBuf,
    /// The default preshared key, for every peer whose block names none.
    pub(super) preshared: Option<Preshared<PathBuf>>,
}

/// Returns all paths that are searched for a key file, in order.
pub(crate) fn key_paths(
    file: &Path,
    configuration: &Path,
    environment: &Environment,
) -> Vec<PathBuf> {
    credentials(file, environment).chain([original(file, configuration, environment)]).collect()
}

/// Returns the path of a key outside the credentials directory: the file from which systemd loads
/// the service's credential, or else the key file next to the configuration.
pub(super) fn original(file: &Path, configuration: &Path, environment: &Environment) -> PathBuf {
    let source = environment.service.as_ref().and_then(|service| service.source(file));
    configuration.with_file_name(source.unwrap_or(file))
}

/// Returns the candidate paths of a key in the credentials directory.
///
/// On a host whose name ends in `-N`, such as a pod of a StatefulSet, the second candidate is
/// `N.FILE`. So one Kubernetes Secret can hold the keys of all replicas.
pub(super) fn credentials(file: &Path, environment: &Environment) -> impl Iterator<Item = PathBuf> {
    let service_copy =
        environment.service.as_ref().and_then(|service| service.runtime_credential(file));
    let own = environment.credentials_directory.iter().flat_map(move |directory| {
        let replica_file = own_ordinal().map(|ordinal| format!("{ordinal}.{}", file.display()));
        // Keep only paths directly in the credentials directory, because a name with `..` could
        // escape it.
        let paths = [Some(directory.join(file)), replica_file.map(|name| directory.join(name))];
        paths.into_iter().flatten().filter(move |path| path.parent() == Some(directory))
    });
    own.chain(service_copy)
}
