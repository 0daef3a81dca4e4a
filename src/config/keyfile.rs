//! Reads key files.
//!
//! The text of a key is zeroized after use, and never appears in an error.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

use zeroize::Zeroizing;

use super::blocks::Block;
use super::error::ValueError;
use super::preshared::{self, Preshared};
use super::section::Section;
use super::site::own_ordinal;
use super::{Environment, Keys, StandbyKeys};
use crate::sys::file;
use crate::tunnel::{KeyError, PresharedKey, PrivateKey};

/// The maximum size of a key file, in bytes. A key and its newline take 45.
const SIZE_MAX: usize = 4096;
const NEW_KEY: &str =
    "`hushwire init` creates the private key of this machine, `hushwire genpsk` a preshared key";

/// The key files that `[interface]` names.
pub(super) struct KeyFiles {
    pub(super) private: PathBuf,
    /// The key for every peer whose block has none.
    pub(super) preshared: Option<Preshared<PathBuf>>,
}

impl KeyFiles {
    /// Reads all keys, and finds the block of this machine by its private key.
    ///
    /// Reports each key that cannot be read. Returns `None` if the private key is among them.
    pub(super) fn read(
        &self,
        interface: &Section<'_>,
        blocks: &[Block<'_>],
        configuration: &Path,
        environment: &Environment,
    ) -> Option<(Option<usize>, (Keys, StandbyKeys))> {
        let private = find(&self.private, configuration, environment);
        let private = private.map_err(|error| interface.error("private_key_file", error)).ok();
        let read = |section: &Section<'_>, files: &Preshared<PathBuf>| {
            files.load(|file| {
                let key = find::<PresharedKey>(file, configuration, environment);
                key.map_err(|error| section.error(preshared::KEY, error)).ok()
            })
        };
        let cluster = self.preshared.as_ref().map(|files| read(interface, files));
        // Without the private key, our own block is unknown. Its preshared key is a file that only peers have.
        let private: PrivateKey = private?;
        for block in blocks {
            if block.public_keys.iter().any(|(_, key)| key.as_bytes() == private.as_bytes()) {
                let error = ValueError::new("this is the private key of this machine");
                let hint = "other users could read it in this file: rotate the key";
                block.section.error("public_key", error.hint(hint));
            }
        }
        let public_key = private.public_key();
        let own = blocks.iter().position(|block| block.has_key(&public_key));
        let (mut preshared, mut standby) = (Vec::with_capacity(blocks.len()), StandbyKeys::new());
        for block in blocks.iter().filter(|block| !block.has_key(&public_key)) {
            let of_block = block.preshared.as_ref().map(|files| read(&block.section, files));
            let keys = of_block.as_ref().or(cluster.as_ref());
            preshared.push(keys.and_then(|keys| keys.first.clone()));
            let peer = block.public_keys.first().map(|(_, key)| *key);
            standby.extend(peer.zip(keys.and_then(|keys| keys.second.clone())));
        }
        Some((own, (Keys { private, preshared }, standby)))
    }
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
/// On a host whose name ends in `-N`, such as a pod of a StatefulSet, the second is `N.FILE`. So one Kubernetes Secret
/// can hold the keys of all replicas.
fn credentials(file: &Path, environment: &Environment) -> impl Iterator<Item = PathBuf> {
    environment.credentials_directory.iter().flat_map(move |directory| {
        let of_replica = own_ordinal().map(|ordinal| format!("{ordinal}.{}", file.display()));
        // A name with `..` could escape the credentials directory.
        let paths = [Some(directory.join(file)), of_replica.map(|name| directory.join(name))];
        paths.into_iter().flatten().filter(move |path| path.parent() == Some(directory))
    })
}

/// Reads a key from the service's credentials, or else from a file next to the configuration.
fn find<K: FromStr<Err = KeyError>>(
    file: &Path,
    configuration: &Path,
    environment: &Environment,
) -> Result<K, ValueError> {
    if let Some(path) = credentials(file, environment).find(|path| path.exists()) {
        if let Some(service) = &environment.service {
            service.check_key(file, &path)?;
        }
        return read_key(&path);
    }
    let copied = environment.service.as_ref().and_then(|service| service.source(file));
    let path = configuration.with_file_name(copied.unwrap_or(file));
    let metadata = fs::metadata(&path).map_err(|error| {
        let error = unreadable(&path, &error);
        let tried: Vec<_> =
            credentials(file, environment).map(|it| it.display().to_string()).collect();
        if tried.is_empty() {
            error
        } else {
            error.hint(format!("also tried {}", tried.join(" and ")))
        }
    })?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        let problem = format!("{} has mode {mode:04o}: others can use the key", path.display());
        let hint = "run `chmod 600`; if others may have read the key, rotate it";
        return Err(ValueError::new(problem).hint(hint));
    }
    if let Some(service) = &environment.service {
        service.check_key(file, &path)?;
    }
    read_key(&path)
}

/// Reads a key file, regardless of its mode.
pub(crate) fn read_key<K: FromStr<Err = KeyError>>(path: &Path) -> Result<K, ValueError> {
    let text = file::read(path, SIZE_MAX).map_err(|error| unreadable(path, &error))?;
    let text = decode_key(text);
    let text = str::from_utf8(text.trim_ascii()).map_err(|_| KeyError::Encoding);
    text.and_then(str::parse).map_err(|error| {
        ValueError::new(format!("{} has no valid key: {error}", path.display())).hint(NEW_KEY)
    })
}

/// Strips the byte order mark from a key, and converts PowerShell's UTF-16 to ASCII.
///
/// It works in place, so that no copy of the key stays in memory.
pub(crate) fn decode_key(mut text: Zeroizing<Vec<u8>>) -> Zeroizing<Vec<u8>> {
    let (mark, is_utf_16) = match text[..] {
        [0xef, 0xbb, 0xbf, ..] => (3, false),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => (2, true),
        [0, _, 0, ..] | [_, 0, _, 0, ..] => (0, true),
        _ => (0, false),
    };
    text.drain(..mark);
    if is_utf_16 {
        text.retain(|byte| *byte != 0);
    }
    text
}

fn unreadable(path: &Path, error: &io::Error) -> ValueError {
    match error.kind() {
        io::ErrorKind::NotFound => {
            ValueError::new(format!("{} does not exist", path.display())).hint(NEW_KEY)
        }
        _ => ValueError::new(format!("{} cannot be read: {error}", path.display())),
    }
}
