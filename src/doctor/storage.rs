//! Checks that Alertmanager can write its storage.
//!
//! Alertmanager starts and pages without that access, and notices only when it tries to save. The
//! check writes nothing: it asks the kernel, with Alertmanager's ids and capabilities.

use std::os::fd::AsFd;
use std::path::Path;

use rustix::fs::Access;
use rustix::io::Errno;
use rustix::thread::CapabilitySet;

use super::finding::Check;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::files::MemberFiles;
use crate::cause::Cause;
use crate::container::engine::Mount;
use crate::sys::accounts;
use crate::text::shell;

const CREATE_FILES: Access = Access::WRITE_OK.union(Access::EXEC_OK);
const ROOT_FIX: &str = "as root, it needs the capability DAC_OVERRIDE for the files of other \
    users: in a container, delete cap_drop, or add that to cap_add. Or give that directory to root";

/// Checks the member of `hushwire run`; `None` if its storage does not exist yet.
pub(super) fn check_supervised(files: &MemberFiles) -> Option<Check> {
    let (member, path) = (files.member, files.storage()?);
    let (ids, capabilities) = (member.credentials()?, member.capabilities()?);
    // A container may lack the capability for chroot, so make the path relative instead.
    let (start, rest) = path.strip_prefix("/").map_or((".", &*path), |rest| ("/", rest));
    let access = files.open(Path::new(start)).and_then(|start| {
        ids.access(capabilities, None, start.as_fd(), &Path::new(".").join(rest), CREATE_FILES)
    });

    let failure = Check::failed_here(Cause::UnwritableStorage, &shown(&path));
    Some(match access {
        None => {
            Check::skipped(format!("its storage, {}, not checked: run this as root", shown(&path)))
        }
        Some(Ok(())) => writable(&path),
        Some(Err(Errno::NOENT)) => return None,
        Some(Err(Errno::ACCESS)) if member.uid() == Some(0) => failure.with_fix(ROOT_FIX),
        Some(Err(_)) => failure,
    })
}

/// Checks a service or a container from its host; `None` if the result is uncertain. `mounts` are
/// those of its container, as far as Docker has listed them.
pub(super) fn check_attached(files: &MemberFiles, mounts: &[Mount]) -> Option<Check> {
    let (member, path) = (files.member, files.storage()?);
    let (root, directory) = (files.open(Path::new("/"))?, files.open(Path::new("."))?);

    // access(2) honours capabilities only for root, and those of another user namespace apply only
    // to its own files. If we have to leave them out, a denial proves nothing.
    let held = member.capabilities()?;
    let is_root = member.uid() == Some(0) && !member.is_in_other_userns();
    let assumed = if is_root { held } else { CapabilitySet::empty() };
    let is_exact =
        is_root || !held.intersects(CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH);

    let ids = member.credentials()?;
    let fix =
        match ids.access(assumed, Some(root.as_fd()), directory.as_fd(), &path, CREATE_FILES)? {
            Ok(()) => return Some(writable(&path)),
            Err(Errno::ROFS) => read_only_fix(member).to_owned(),
            Err(Errno::ACCESS) if is_root => ROOT_FIX.to_owned(),
            Err(Errno::ACCESS) if is_exact => owner_fix(member, &path, mounts)?,
            Err(_) => return None,
        };
    Some(Check::warning(Cause::UnwritableStorage, &shown(&path)).with_fix(fix))
}

fn writable(path: &Path) -> Check {
    let path = shown(path);
    Check::passed(format!(
        "it can write its storage, {path} (permissions only; free space is not checked)"
    ))
}

fn read_only_fix(member: Process) -> &'static str {
    match member.other_container() {
        Some(_) => "mount a writable volume there, and deploy the container again",
        None => {
            "it is read-only: check its mount, or add it to the unit's ReadWritePaths= and restart the unit"
        }
    }
}

fn owner_fix(member: Process, path: &Path, mounts: &[Mount]) -> Option<String> {
    let (uid, path) = (member.uid()?, member.absolute(path)?);
    let on_host = match member.other_container() {
        // Name no path below a mount, where the container could have put a symbolic link.
        Some(_) => mounts.iter().find(|mount| mount.destination == path).map(|mount| &mount.source),
        None if accounts::DYNAMIC.contains(&uid) => {
            return Some(
                "with DynamicUser=, the storage must be the unit's StateDirectory=".into(),
            );
        }
        None => Some(&path),
    };

    let fix =
        format!("make that directory writable for its user, which has the uid {uid} on this host");
    Some(match on_host {
        Some(path) => format!("{fix}:\n    chown {uid} {}", shell::quote(path)),
        None => fix,
    })
}

fn shown(path: &Path) -> String {
    path.to_string_lossy().escape_debug().to_string()
}
