//! Restricts a process to some files with Landlock, which applies to root as well.
//!
//! A rule applies to a file, not to its name. If the file is replaced, the rule does not cover the
//! new file.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use landlock::{
    ABI, Access, AccessFs, BitFlags, CompatLevel, Compatible, PathBeneath, PathFd, Ruleset,
    RulesetAttr, RulesetCreated, RulesetCreatedAttr, RulesetStatus, Scope,
};

use super::Landlock;
use crate::sys::is_out_of_files;

/// The reason why a rule was refused.
type RuleError = Box<dyn Error + Send + Sync>;

/// The files that a process may open from now on.
#[derive(Clone, Debug, Default)]
pub struct Files {
    /// A directory in which the process removes its socket.
    pub sockets: Option<PathBuf>,
}

/// Restricts the calling thread, and threads that it starts later, to these files.
///
/// # Errors
///
/// Fails if the kernel has Landlock and refuses a rule.
pub(super) fn restrict(files: &Files) -> io::Result<Landlock> {
    build(files).map_err(io::Error::other)
}

fn build(files: &Files) -> Result<Landlock, RuleError> {
    // Landlock's ABI 5 also covers truncation (since ABI 3) and ioctl on devices.
    let all = AccessFs::from_all(ABI::V5);
    let ruleset = Ruleset::default().set_compatibility(CompatLevel::BestEffort);
    let mut rules = ruleset.handle_access(all)?.create()?;
    let read = AccessFs::ReadFile | AccessFs::ReadDir;
    if let Some(directory) = &files.sockets {
        rules = allow(rules, directory, read | AccessFs::RemoveFile)?;
    }
    rules = allow(rules, Path::new("/dev/null"), AccessFs::ReadFile | AccessFs::WriteFile)?;
    // The static binary cannot look up the C library's getrandom() at run time, so it reads random
    // bytes from these files instead.
    for source in ["/dev/urandom", "/dev/random"] {
        rules = allow(rules, Path::new(source), AccessFs::ReadFile.into())?;
    }
    Ok(match rules.restrict_self()?.ruleset {
        RulesetStatus::FullyEnforced => Landlock::InForce,
        RulesetStatus::PartiallyEnforced => Landlock::InPart,
        RulesetStatus::NotEnforced => Landlock::NotInForce,
    })
}

/// Prevents the calling thread and its future threads and children from writing to files.
///
/// # Errors
///
/// Fails if the kernel has Landlock and refuses a rule.
pub(super) fn restrict_writing() -> io::Result<()> {
    let restrict = || {
        let ruleset = Ruleset::default().set_compatibility(CompatLevel::BestEffort);
        let rules = ruleset.handle_access(AccessFs::from_write(ABI::V5))?.create()?;
        let null = Path::new("/dev/null");
        allow(rules, null, AccessFs::WriteFile.into())?.restrict_self()?;
        Ok::<_, RuleError>(())
    };
    restrict().map_err(io::Error::other)
}

/// Prevents the calling thread and its future threads and children from reading the files at or
/// below some paths.
///
/// Landlock has only allow rules, and NSS modules may read files anywhere. So in each ancestor
/// directory of a hidden path, this allows all entries that do not lead to a hidden path.
///
/// # Errors
///
/// Fails if the kernel has Landlock and refuses the ruleset.
pub(super) fn hide(paths: &[PathBuf]) -> io::Result<()> {
    let hidden: Vec<_> = paths.iter().filter_map(|path| path.canonicalize().ok()).collect();
    if hidden.is_empty() {
        return Ok(());
    }
    let is_hidden = |path: &Path| hidden.iter().any(|prefix| path.starts_with(prefix));
    let ancestors: BTreeSet<_> = hidden.iter().flat_map(|path| path.ancestors()).collect();
    let directories = ancestors.iter().filter(|directory| !is_hidden(directory));
    let entries =
        directories.filter_map(|directory| fs::read_dir(directory).ok()).flatten().flatten();
    // Skip symbolic links: a rule for a link would allow its target, which may be hidden.
    let entries = entries.filter(|entry| entry.file_type().is_ok_and(|kind| !kind.is_symlink()));
    let allowed =
        entries.map(|entry| entry.path()).filter(|path| !ancestors.contains(path.as_path()));
    let restrict = || {
        let ruleset = Ruleset::default().set_compatibility(CompatLevel::BestEffort);
        let mut rules = ruleset.handle_access(AccessFs::ReadFile)?.create()?;
        for opened in allowed.filter_map(|path| PathFd::new(path).ok()) {
            // Ignore errors: Landlock refuses rules for some files, such as a mounted namespace.
            let _ = (&mut rules).add_rule(PathBeneath::new(opened, AccessFs::ReadFile));
        }
        rules.restrict_self()?;
        Ok::<_, RuleError>(())
    };
    restrict().map_err(io::Error::other)
}

/// Restricts the calling thread and its future threads and children to the Unix sockets at or below
/// some paths. Restricting sockets by path needs Linux 7.1, and denying abstract sockets needs
/// Linux 6.12.
///
/// # Errors
///
/// Fails if the kernel has Landlock and refuses a rule.
pub(super) fn restrict_sockets(allowed: &[&str]) -> io::Result<()> {
    let restrict = || {
        let ruleset = Ruleset::default().set_compatibility(CompatLevel::BestEffort);
        let ruleset = ruleset.scope(Scope::AbstractUnixSocket)?;
        let mut rules = ruleset.handle_access(AccessFs::ResolveUnix)?.create()?;
        for path in allowed {
            rules = allow(rules, Path::new(path), AccessFs::ResolveUnix.into())?;
        }
        rules.restrict_self()?;
        Ok::<_, RuleError>(())
    };
    restrict().map_err(io::Error::other)
}

/// Allows access to a path and everything below it.
///
/// A missing path is skipped. But reaching the open file limit is an error, because the path may
/// exist, and the process would later be denied access to it.
fn allow(
    rules: RulesetCreated,
    path: &Path,
    access: BitFlags<AccessFs>,
) -> Result<RulesetCreated, RuleError> {
    match PathFd::new(path) {
        Ok(opened) => Ok(rules.add_rule(PathBeneath::new(opened, access))?),
        Err(error) if is_out_of_files(&error) => Err(error.into()),
        Err(_) => Ok(rules),
    }
}
