//! The checks that only `hushwire run` needs, or that its process can answer better.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::thread::CapabilitySet;

use super::facts::Facts;
use super::finding::{Check, Subject, Verdict};
use super::{first_deploy, mounted_config, storage};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners;
use crate::alertmanager::observe::run_process::RunProcess;
use crate::cause::Cause;
use crate::config::model::Config;
use crate::config::{self, parser};
use crate::deployment::{Advice, NOT_ROOT_FIX};

pub(crate) const NOT_STARTED: &str = "the tunnel of `hushwire run` has not started";

/// Adds those checks, and removes the general ones that they replace. `path` is the configuration
/// file of that `hushwire run`.
pub(super) fn adapt(
    mut checks: Vec<Check>,
    supervisor: RunProcess,
    path: &Path,
    facts: &Facts,
) -> Vec<Check> {
    let in_use = facts.config.as_ref().zip(facts.status.as_ref().ok());
    if in_use.is_none() && !supervisor.is_root() && supervisor.lacks(CapabilitySet::NET_ADMIN) {
        // The other failures, such as an unreadable key, follow from this one.
        let message = "the tunnel cannot start, because `hushwire run` is not root".to_owned();
        checks = vec![Check::diagnosed(Cause::NoNetAdmin, message, NOT_ROOT_FIX.to_owned())];
    }

    // The package's unit may be installed, but must stay disabled.
    checks.retain(|check| check.cause() != Some(Cause::NotEnabled));
    for check in checks.iter_mut().filter(|check| is_about_stopped_tunnel(check)) {
        (check.verdict, check.message) =
            (Verdict::Failed(Cause::NotRunning), NOT_STARTED.to_owned());
    }

    if supervisor.is_member_alone() {
        checks.retain(|check| !is_about_absent_member(check));
        let log = Advice::StartTunnel.or(&facts.deployment, "its log has the reason");
        let alone = Check::failed_here(Cause::RunningAlone, "")
            .with_fix(format!("it joins by itself once the tunnel is up. Otherwise, {log}"));
        checks.push(alone.about(Subject::Alertmanager));
    }
    if let Some((config, status)) = in_use {
        suggest_publishing(&mut checks, config);
        // With all of root's capabilities, another check has named the program that has the port.
        let is_named = checks.iter().any(|check| check.cause() == Some(Cause::PortInUse));
        if !is_named
            && let Some(flags) = supervisor.member().map(|member| member.flags())
            && let Some(failure) = check_gossip_port(supervisor, &flags, config)
        {
            checks.retain(|check| !is_about_gossip_port(check));
            if failure.cause() == Some(Cause::Migration) {
                first_deploy::excuse_others(&mut checks, status, first_deploy::is_proxied(&flags));
            }
            checks.push(failure.about(Subject::Alertmanager));
        }
    }

    if let Some(files) = supervisor.member_files() {
        let of_files =
            storage::check_supervised(&files).into_iter().chain(mounted_config::check(&files, &[]));
        checks.extend(of_files.map(|check| check.about(Subject::Alertmanager)));
    }
    if let Some(member) = supervisor.member() {
        checks.extend(readable_keys(member, path));
        if supervisor.is_root() && member.uid() != Some(0) && supervisor.lacks(CapabilitySet::KILL)
        {
            let problem =
                "no signal reaches it without CAP_KILL, so a stop cannot save its silences";
            let warning = Check::warning(Cause::ContainerSetup, problem);
            let fix = "add KILL to the container's capabilities, and deploy it again";
            checks.push(warning.with_fix(fix).about(Subject::Alertmanager));
        }
    }
    checks
}

/// Returns a problem and its fix if this command was typed on the host, although the tunnel is in a
/// container.
pub(crate) fn in_container(config: &Path) -> Option<(&'static str, String)> {
    let (engine, id) = RunProcess::container_with(config)?;
    let fix = format!("put `{engine} exec {id:.12}` in front of this command");
    Some(("hushwire runs in a container, and not on this host", fix))
}

fn is_about_stopped_tunnel(check: &Check) -> bool {
    check.subject.is_on_this_machine()
        && matches!(check.cause(), Some(Cause::NotRunning | Cause::Unprotected))
}

fn is_about_absent_member(check: &Check) -> bool {
    check.subject.is_on_this_machine()
        && matches!(check.cause(), Some(Cause::NoAlertmanager | Cause::RunningAlone))
}

/// Adds an unpublished port to the possible causes, once for each peer that does not answer.
fn suggest_publishing(checks: &mut [Check], config: &Config) {
    let advice = format!(
        "In a container, both machines must publish the tunnel's port for UDP and TCP; here, that \
         is {}",
        config.interface.listen_port
    );

    let is_unanswered = |cause: Cause| cause.is_silence() || cause == Cause::PortUnreachable;
    let mut advised = Vec::new();
    for check in checks.iter_mut().filter(|check| check.cause().is_some_and(is_unanswered)) {
        if !advised.contains(&check.subject) {
            advised.push(check.subject.clone());
            check.fix = check.fix.take().map(|fix| format!("{fix}. {advice}"));
        }
    }
}

/// Returns why Alertmanager does not listen on its overlay address, if its flags or the sockets
/// show that.
fn check_gossip_port(supervisor: RunProcess, flags: &Flags, config: &Config) -> Option<Check> {
    let own = SocketAddr::new(config.own_address()?, config.gossip_port());

    if supervisor.is_member_alone() {
        // Alertmanager's gossip port is closed, so any socket there is another listener.
        let holder = listeners::all().into_iter().find(|listener| listener.accepts(own))?;
        let program = holder.process.map_or("another program".to_owned(), |it| it.name());
        let detail = format!("it runs alone, because {program} listens on {}", holder.address);
        return Some(Check::failed_here(Cause::PortInUse, &detail));
    }
    if supervisor.is_first_deploy() {
        return Some(first_deploy::next_step(flags, &supervisor.given_flags(), config));
    }

    let listens = flags.listen_address()?;
    (listens.ip() == own.ip() && listens != own).then(|| {
        let message = format!("it listens on {listens}, but [gossip] port is now {}", own.port());
        let fix = "restart `hushwire run`, or its container, and Alertmanager gets that port";
        Check::diagnosed(Cause::OutdatedAddress, message, fix.to_owned())
    })
}

/// Returns true if the failure of [`check_gossip_port`] replaces a check.
fn is_about_gossip_port(check: &Check) -> bool {
    use Cause::{Migration, NoAlertmanager, OpenPort, RunningAlone};

    check.subject == Subject::Alertmanager
        && matches!(check.cause(), Some(Migration | NoAlertmanager | OpenPort | RunningAlone))
}

/// Returns a warning for each key file that Alertmanager's user can read.
fn readable_keys(member: Process, path: &Path) -> Vec<Check> {
    // Another check reports an invalid file.
    let parsed = config::read(path).and_then(|text| parser::parse_for_all(&text, path));
    let (Ok(parsed), Some(ids)) = (parsed, member.credentials()) else { return Vec::new() };

    let mut warnings = Vec::new();
    for key in parsed.key_files.all.iter().map(|file| path.with_file_name(file)) {
        let Ok(file) = key.metadata() else { continue };
        // Check the file's owner and mode first, because `is_denied` works only with the privilege
        // to change users.
        let may_be_readable = Some(file.uid()) == member.uid() || file.mode() & 0o044 != 0;
        if may_be_readable && !ids.is_denied(&key) {
            let warning = Check::warning(Cause::ReadableKey, &key.display().to_string());
            warnings.push(warning.about(Subject::Alertmanager));
        }
    }
    warnings
}
