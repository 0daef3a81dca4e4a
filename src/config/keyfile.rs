//! Says where the key files are, without opening them.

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

/// Returns all paths that the daemon searches for a key file.
pub(crate) fn key_paths(
    file: &Path,
    configuration: &Path,
    environment: &Environment,
) -> Vec<PathBuf> {
    credentials(file, environment).chain([configuration.with_file_name(file)]).collect()
}

/// Returns the candidate paths of a key in the credentials directory.
///
/// On a host whose name ends in `-N`, such as a pod of a StatefulSet, the second candidate is
/// `N.FILE`. So one Kubernetes Secret can hold the keys of all replicas.
pub(super) fn credentials(file: &Path, environment: &Environment) -> impl Iterator<Item = PathBuf> {
    environment.credentials_directory.iter().flat_map(move |directory| {
        let of_replica = own_ordinal().map(|ordinal| format!("{ordinal}.{}", file.display()));
        // A name with `..` could escape the credentials directory.
        let paths = [Some(directory.join(file)), of_replica.map(|name| directory.join(name))];
        paths.into_iter().flatten().filter(move |path| path.parent() == Some(directory))
    })
}
