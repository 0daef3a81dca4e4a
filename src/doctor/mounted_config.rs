//! Notices that Alertmanager's configuration file was replaced on the host.
//!
//! A bind mount of a single file keeps the old file when `sed -i`, git or Ansible put a new one in
//! its place. A reload then succeeds, and changes nothing.

use std::path::Path;

use super::finding::Check;
use crate::alertmanager::observe::files::MemberFiles;
use crate::cause::Cause;
use crate::container::engine::Mount;
use crate::sys::file;
use crate::text::shell;

/// Returns a warning if the member still sees the old file. `mounts` are those of its container,
/// as far as Docker has listed them.
pub(super) fn check(files: &MemberFiles, mounts: &[Mount]) -> Option<Check> {
    let path = files.configuration()?;
    // The kernel does not mark the mount if the old file was kept as a backup.
    let differs_from_source = |mount: &Mount| {
        let read = |path: &Path| file::read(path, file::MAX_LEN).ok();
        let both = read(&mount.source).zip(read(&files.member.locate(&path)));
        both.is_some_and(|(on_host, seen)| on_host != seen)
    };

    let is_replaced = files.is_deleted_mount(&path)
        || mounts.iter().filter(|mount| mount.destination == path).any(differs_from_source);
    is_replaced.then(|| Check::warning(Cause::ReplacedConfiguration, &shell::quote(&path)))
}
