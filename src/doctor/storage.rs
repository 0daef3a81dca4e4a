//! Checks that the Alertmanager of `hushwire run` can write its storage.
//!
//! Alertmanager starts and pages without that access, and notices only when it tries to save. The
//! check writes nothing: it asks the kernel, with Alertmanager's ids and capabilities.

use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, Mode, OFlags, open};
use rustix::io::Errno;
use rustix::thread::CapabilitySet;

use super::finding::Check;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::run_process::RunProcess;
use crate::cause::Cause;

const ROOT_FIX: &str = "as root, it needs the capability DAC_OVERRIDE for the files of other \
    users: in a container, delete cap_drop, or add that to cap_add. Or give that directory to root";

/// Returns the check; `None` without an Alertmanager, or if its storage does not exist yet.
pub(super) fn check(supervisor: RunProcess) -> Option<Check> {
    let (member, path) = supervisor.storage()?;
    let shown = path.to_string_lossy().escape_debug().to_string();
    let capabilities = member.capabilities()?;

    let error = match access(supervisor, member, capabilities, &path) {
        None => {
            return Some(Check::skipped(format!(
                "its storage, {shown}, not checked: run this as root"
            )));
        }
        Some(Ok(())) => {
            return Some(Check::passed(format!(
                "it can write its storage, {shown} (permissions only; free space is not checked)"
            )));
        }
        Some(Err(Errno::NOENT)) => return None,
        Some(Err(error)) => error,
    };
    let failure = Check::failed_here(Cause::UnwritableStorage, &shown);
    let is_root_denied = member.uid() == Some(0) && error == Errno::ACCESS;
    Some(if is_root_denied { failure.with_fix(ROOT_FIX) } else { failure })
}

/// Returns whether the member may create files in a directory; `None` if that cannot be checked.
fn access(
    supervisor: RunProcess,
    member: Process,
    capabilities: CapabilitySet,
    path: &Path,
) -> Option<Result<(), Errno>> {
    let (start, rest) = match path.strip_prefix("/") {
        Ok(below_root) => (Path::new("/"), below_root),
        Err(_) => (Path::new("."), path),
    };
    // Root in a container may not follow the links of another user's process. But Alertmanager has
    // inherited its root and working directory from the supervisor.
    let directory = [member, supervisor.process()].iter().find_map(|process| {
        open(process.locate(start), OFlags::PATH | OFlags::CLOEXEC, Mode::empty()).ok()
    })?;

    let (path, needed) = (PathBuf::from(".").join(rest), Access::WRITE_OK | Access::EXEC_OK);
    member.credentials()?.access(capabilities, directory.as_fd(), &path, needed)
}
