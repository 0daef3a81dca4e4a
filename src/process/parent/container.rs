//! The container that has the interface, with Docker's network driver.
//!
//! It is stored in a file, so that a restarted hushwire finds it without querying Docker.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::container::driver::{Endpoint, SANDBOXES};
use crate::sys::file;
use crate::sys::namespace::Namespace;
use crate::sys::tun::Tun;

/// The file that stores the container.
const FILE: &str = "/run/hushwire/container.json";

/// Returns the path of the container's network namespace.
pub(super) fn namespace(container: &Endpoint) -> PathBuf {
    Path::new(SANDBOXES).join(&container.sandbox)
}

/// Returns true if the container's namespace is a file directly in Docker's directory.
///
/// It must not be `default` either, which is the machine's own namespace.
pub(super) fn is_plain(container: &Endpoint) -> bool {
    let sandbox = &container.sandbox;
    !sandbox.is_empty() && sandbox.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns the container that had the interface when hushwire exited. `tun` is the interface if it still exists.
pub(super) fn previous(tun: Option<&Tun>) -> Option<Endpoint> {
    // Without a valid file, the interface shows which container has it.
    let text = file::read(Path::new(FILE), file::MAX_LEN).ok();
    let remembered = text.and_then(|text| serde_json::from_slice(&text).ok()).filter(is_plain);

    // hushwire 0.1 has no such file, and that of another version may be older than the interface.
    match tun.and_then(with_interface) {
        Some(found) if remembered.as_ref().is_none_or(|stored| stored.sandbox != found.sandbox) => {
            Some(found)
        }
        _ => remembered,
    }
}

/// Returns the container whose namespace has an interface. Docker is not queried: it may be waiting for hushwire.
fn with_interface(tun: &Tun) -> Option<Endpoint> {
    // A namespace that cannot be opened belongs to a container that has exited, and without Docker there is no directory.
    let there = Namespace::from(tun.namespace().ok()?);
    let files = fs::read_dir(SANDBOXES).ok()?.flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());

    let mut containers = names.map(|sandbox| Endpoint { sandbox, ..Endpoint::default() });
    containers.find(|container| {
        is_plain(container)
            && Namespace::open(&namespace(container)).is_ok_and(|found| found.is(&there))
    })
}

/// Stores the container for the next start of hushwire.
///
/// # Errors
/// The error of the file system.
pub(super) fn remember(container: &Endpoint) -> io::Result<()> {
    fs::create_dir_all(Path::new(FILE).parent().unwrap_or(Path::new("/")))?;
    fs::write(FILE, serde_json::to_vec(container)?)
}

/// Deletes the file. Failure is harmless, because the namespace that it names is gone.
pub(super) fn forget() {
    let _ = fs::remove_file(FILE);
}
