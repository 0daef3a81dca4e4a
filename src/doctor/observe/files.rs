//! Inspects Alertmanager's own files: whether it can write its storage, whether it still sees
//! the host's configuration, and when that has last changed.
//!
//! The probe of the storage writes nothing: it asks the kernel, with Alertmanager's ids and
//! capabilities.

use std::fs::{File, Metadata};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::Access as Permission;
use rustix::io::Errno;
use rustix::thread::CapabilitySet;

use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::files::MemberFiles;
use crate::alertmanager::observe::run_process::RunProcess;
use crate::container::engine::Mount;
use crate::doctor::facts::alertmanager::{Access, Files, Storage};
use crate::sys::{accounts, file, parallel};

const CREATE_FILES: Permission = Permission::WRITE_OK.union(Permission::EXEC_OK);

/// Timeout for a probe that touches a file system. It is long enough for a busy machine.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Inspects the files of a service or a container from its host. `mounts` are the container's
/// mounts, if Docker has listed any.
pub(super) fn of_attached(member: Process, mounts: &[Mount]) -> Files {
    inspect(&MemberFiles::of(member), mounts, attached_access)
}

/// Inspects the files of the member of `hushwire run`.
pub(super) fn of_supervised(run: RunProcess) -> Files {
    // `member_files` reads Alertmanager's binary, whose file system may hang, so it needs a
    // timeout.
    let files = parallel::within(TIMEOUT, move || run.member_files()).flatten();
    let inspect = |files| inspect(&files, &[], |files, path, _| supervised_access(files, path));
    files.map(inspect).unwrap_or_default()
}

fn inspect(
    files: &MemberFiles,
    mounts: &[Mount],
    access: fn(&MemberFiles, &Path, &[Mount]) -> Option<Access>,
) -> Files {
    let storage = with_timeout(files, mounts, move |files, mounts| {
        let path = files.storage()?;
        Some(Storage { access: access(files, &path, mounts)?, path })
    });
    let configuration = with_timeout(files, mounts, |files, mounts| {
        let path = files.configuration()?;
        Some((changed_at(files, &path), is_replaced(files, &path, mounts).then_some(path)))
    });
    let is_configuration_hung = configuration.is_none();
    let (configuration_changed_at, replaced_configuration) =
        configuration.flatten().unwrap_or_default();
    Files {
        is_storage_hung: storage.is_none(),
        is_configuration_hung,
        storage: storage.flatten(),
        replaced_configuration,
        configuration_changed_at,
    }
}

/// Runs a probe. Returns `None` if it hangs, as on a dead file server.
fn with_timeout<T: Send + 'static>(
    files: &MemberFiles,
    mounts: &[Mount],
    probe: impl FnOnce(&MemberFiles, &[Mount]) -> T + Send + 'static,
) -> Option<T> {
    let files = files.clone();
    let mounts = mounts.to_vec();
    parallel::within(TIMEOUT, move || probe(&files, &mounts))
}

/// Probes the storage access of the member of `hushwire run`. Returns `None` if the storage does
/// not exist yet.
fn supervised_access(files: &MemberFiles, path: &Path) -> Option<Access> {
    let ids = files.member.credentials()?;
    let capabilities = files.member.capabilities()?;
    // A container may lack the capability for chroot, so make the path relative instead.
    let (start, rest) = path.strip_prefix("/").map_or((".", path), |rest| ("/", rest));
    let result = files.open(Path::new(start)).and_then(|start| {
        ids.access(capabilities, None, start.as_fd(), &Path::new(".").join(rest), CREATE_FILES)
    });

    Some(match result {
        None => Access::Unknown,
        Some(Ok(())) => Access::Writable,
        Some(Err(Errno::NOENT)) => return None,
        Some(Err(Errno::ACCESS)) if files.member.uid() == Some(0) => Access::DeniedToRoot,
        Some(Err(_)) => Access::Unwritable,
    })
}

/// Probes the storage access of a service or a container. Returns `None` if the probe is
/// inconclusive.
fn attached_access(files: &MemberFiles, path: &Path, mounts: &[Mount]) -> Option<Access> {
    let member = files.member;
    let root = files.open(Path::new("/"))?;
    let directory = files.open(Path::new("."))?;

    // access(2) honours capabilities only for root, and capabilities in another user namespace
    // apply only to that namespace's files. If we have to probe without the member's capabilities,
    // a denial proves nothing.
    let member_capabilities = member.capabilities()?;
    let is_root = member.uid() == Some(0) && !member.is_in_other_userns();
    let probe_capabilities = if is_root { member_capabilities } else { CapabilitySet::empty() };
    let is_conclusive = is_root
        || !member_capabilities
            .intersects(CapabilitySet::DAC_OVERRIDE | CapabilitySet::DAC_READ_SEARCH);

    let ids = member.credentials()?;
    match ids.access(
        probe_capabilities,
        Some(root.as_fd()),
        directory.as_fd(),
        path,
        CREATE_FILES,
    )? {
        Ok(()) => Some(Access::Writable),
        Err(Errno::ROFS) => {
            Some(Access::ReadOnly { is_in_container: member.other_container().is_some() })
        }
        Err(Errno::ACCESS) if is_root => Some(Access::DeniedToRoot),
        Err(Errno::ACCESS) if is_conclusive => describe_denial(member, path, mounts),
        Err(_) => None,
    }
}

/// Describes a storage that a user other than root may not write.
fn describe_denial(member: Process, path: &Path, mounts: &[Mount]) -> Option<Access> {
    let uid = member.uid()?;
    let path = member.absolute(path)?;
    let on_host = match member.other_container() {
        // Report a host path only if the storage is the mount point itself. Below a mount point,
        // the container could have planted a symbolic link, which the suggested `chown` would
        // follow.
        Some(_) => {
            mounts.iter().find(|mount| mount.destination == path).map(|mount| mount.source.clone())
        }
        None if accounts::DYNAMIC.contains(&uid) => return Some(Access::DeniedToDynamicUser),
        None => Some(path),
    };
    Some(Access::DeniedToUser { uid, on_host })
}

/// Returns the Unix time of the last change to one of the member's files.
///
/// This is the ctime. Unlike the mtime, it follows a chmod, and `cp -p` cannot set it back.
fn changed_at(files: &MemberFiles, path: &Path) -> Option<f64> {
    let ctime = |file: Metadata| file.ctime() as f64 + file.ctime_nsec() as f64 / 1e9;
    let file = File::from(files.open(path)?).metadata().ok()?;
    // The path may be a symbolic link that now points to an older file.
    let link = files.member.locate(path).symlink_metadata();
    Some(ctime(file).max(link.map_or(0.0, ctime)))
}

/// Returns true if the member still sees an old file at this path.
///
/// A bind mount of a single file keeps the old file when `sed -i`, git or Ansible put a new one in
/// its place. A reload then succeeds, and changes nothing.
fn is_replaced(files: &MemberFiles, path: &Path, mounts: &[Mount]) -> bool {
    // Compare the contents too: the kernel does not mark the mount as deleted if the old file was
    // kept as a backup.
    let differs_from_source = |mount: &Mount| {
        let read = |path: &Path| file::read(path, file::MAX_LEN).ok();
        let both = read(&mount.source).zip(read(&files.member.locate(path)));
        both.is_some_and(|(on_host, seen)| on_host != seen)
    };
    files.is_deleted_mount(path)
        || mounts.iter().filter(|mount| mount.destination == path).any(differs_from_source)
}
