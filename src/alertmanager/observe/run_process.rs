//! Finds a running `hushwire run` and its Alertmanager, so that other commands can check them.
//!
//! Root in a container lacks `CAP_SYS_PTRACE`. It can therefore read only the command line and
//! the status of Alertmanager's process.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::thread::CapabilitySet;

use super::discover::{self, Process};
use super::files::MemberFiles;
use crate::alertmanager::command;
use crate::alertmanager::flags::{Flags, LISTEN, Migration};
use crate::config::DEFAULT_PATH;
use crate::text::flag;

/// Where to look for a binary that was started by its name alone.
const SEARCH_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The process of a `hushwire run`.
#[derive(Clone, Copy)]
pub(crate) struct RunProcess(Process);

impl RunProcess {
    /// Returns the supervisor that uses a configuration file in this container, or on this host.
    pub(crate) fn find(config: &Path) -> Option<Self> {
        // Compare the paths as well as the inodes, because a missing file has no inode.
        Self::all_here().find(|run| run.config() == config || run.uses(config))
    }

    /// Returns the runtime and ID of a container whose supervisor uses this configuration file.
    pub(crate) fn container_with(config: &Path) -> Option<(&'static str, String)> {
        Self::all().filter(|run| run.uses(config)).find_map(|run| run.0.other_container())
    }

    /// Returns the supervisors in this container, or on this host.
    pub(crate) fn all_here() -> impl Iterator<Item = Self> {
        Self::all().filter(|run| run.0.is_in_this_namespace() && run.0.other_container().is_none())
    }

    /// Returns the flags of the supervised Alertmanager that listens on this gossip address.
    pub(crate) fn flags_of_member_at(gossip: SocketAddr) -> Option<Flags> {
        // A wrapper may add flags, and this process may be unable to read an `@file`.
        let shows_all_flags = |member: &Process| {
            member.is_alertmanager()
                && !member.command().iter().any(|word| word.as_bytes().starts_with(b"@"))
        };
        let members = Self::all_here().filter_map(Self::member);
        let mut flags = members.filter(shows_all_flags).map(|member| member.flags());
        flags.find(|flags| flags.listens_on(gossip))
    }

    /// Returns true if the supervisor has `--migrate=listen`, as in a live cluster's first deploy.
    pub(crate) fn is_first_deploy(self) -> bool {
        self.option("--migrate").is_some_and(|step| step == Migration::Listen.name())
    }

    /// Returns the flags that the operator has given Alertmanager, before the launcher's changes.
    pub(crate) fn given_flags(self) -> Flags {
        let command = self.0.command();
        let mut words = command.into_iter().skip_while(|word| word != "--");
        // Skip `--` and Alertmanager's binary.
        words.nth(1);
        Flags::parse(&words.collect::<Vec<_>>())
    }

    pub(crate) fn is_root(self) -> bool {
        self.0.uid() == Some(0)
    }

    /// Returns true if the supervisor is known to lack a capability.
    pub(crate) fn lacks(self, capability: CapabilitySet) -> bool {
        self.0.capabilities().is_some_and(|held| !held.contains(capability))
    }

    /// Returns the Alertmanager that the launcher has started, or its wrapper.
    pub(crate) fn member(self) -> Option<Process> {
        let mut children = self.0.children();
        let child = children.find(|child| has_subcommand(*child, "exec") || child.may_gossip())?;
        // The launcher stays as the parent until the overlay is up.
        if has_subcommand(child, "exec") { child.children().next() } else { Some(child) }
    }

    /// Returns true if the launcher has closed Alertmanager's gossip port.
    pub(crate) fn is_member_alone(self) -> bool {
        self.member().is_some_and(|member| member.flags().value(LISTEN).as_deref() == Some(""))
    }

    /// Returns the files of Alertmanager's own process, even behind a wrapper.
    pub(crate) fn member_files(self) -> Option<MemberFiles> {
        let (member, binary) = find_binary(self.0)?;
        Some(MemberFiles { member, supervisor: Some(self.0), binary })
    }

    fn all() -> impl Iterator<Item = Self> {
        discover::processes().filter(|process| has_subcommand(*process, "run")).map(Self)
    }

    /// Returns the configuration path from the supervisor's command line, or the default.
    fn config(self) -> PathBuf {
        self.option("--config").map_or(DEFAULT_PATH.into(), PathBuf::from)
    }

    /// Returns the value of one of the supervisor's own options, which precede `--`.
    fn option(self, name: &str) -> Option<OsString> {
        let command = self.0.command();
        let options = command.split(|word| word == "--").next()?;
        flag::value(options, name).map(OsString::from)
    }

    /// Returns true if the supervisor's configuration is the same file as `config`, even under
    /// another path.
    fn uses(self, config: &Path) -> bool {
        let identity = |path: &Path| path.metadata().map(|file| (file.dev(), file.ino())).ok();
        identity(config).is_some_and(|ours| identity(&self.0.locate(&self.config())) == Some(ours))
    }
}

/// Returns the descendant that runs Alertmanager's binary, and the path of that binary.
///
/// Unlike [`Process::find_alertmanager`], this needs only the command lines.
fn find_binary(parent: Process) -> Option<(Process, PathBuf)> {
    parent.children().find_map(|child| {
        let word = child.command().into_iter().next()?;
        let binary = command::executable(&word, SEARCH_PATH.as_ref()).unwrap_or(word.into());
        let is_alertmanager = !child.name().starts_with("hushwire") && command::is_binary(&binary);
        if is_alertmanager { Some((child, binary)) } else { find_binary(child) }
    })
}

fn has_subcommand(process: Process, name: &str) -> bool {
    process.command().get(1).is_some_and(|word| word == name)
        && process.name().starts_with("hushwire")
}
