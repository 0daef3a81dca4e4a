//! Adapts the checks to `hushwire run`, where there is no service to start and nothing to attach.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::thread::CapabilitySet;

use super::finding::{Check, Subject};
use super::{first_deploy, storage};
use crate::alertmanager::flags::Flags;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners;
use crate::alertmanager::observe::supervised::Supervisor;
use crate::cause::Cause;
use crate::config::model::Config;
use crate::config::{self, parser};
use crate::health::status::Status;
use crate::sys::platform::{self, NOT_ROOT_FIX};

const NOT_STARTED: &str = "the tunnel of `hushwire run` has not started";

/// Rewrites the checks for a machine on which `hushwire run` manages the tunnel. `path` is its
/// configuration file, and `in_use` the configuration and status of the tunnel, if that runs.
pub(super) fn adapt(
    mut checks: Vec<Check>,
    supervisor: Supervisor,
    path: &Path,
    in_use: Option<(&Config, &Status)>,
) -> Vec<Check> {
    if in_use.is_none() && !supervisor.is_root() && supervisor.lacks(CapabilitySet::NET_ADMIN) {
        // The other failures, such as an unreadable key, follow from this one.
        let message = "the tunnel cannot start, because `hushwire run` is not root".to_owned();
        checks = vec![Check::diagnosed(Cause::NoNetAdmin, message, NOT_ROOT_FIX.to_owned())];
    }

    // The package's unit may be installed, but must stay disabled.
    checks.retain(|check| check.cause() != Some(Cause::NotEnabled));
    for check in &mut checks {
        reword(check);
    }

    if supervisor.is_member_alone() {
        checks.retain(|check| !is_about_absent_member(check));
        let alone = Check::failed_here(Cause::RunningAlone, "").with_fix(format!(
            "it joins by itself once the tunnel is up. Otherwise, {} has the reason",
            log_name()
        ));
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

    checks.extend(storage::check(supervisor).map(|check| check.about(Subject::Alertmanager)));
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

/// Returns advice for a command that finds no tunnel, if a `hushwire run` uses this configuration
/// file.
pub(crate) fn missing_tunnel(config: &Path) -> Option<String> {
    if Supervisor::find(config).is_some() {
        return Some(format!("{NOT_STARTED}; `hushwire doctor` or {} has the reason", log_name()));
    }
    in_container(config)
        .map(|check| format!("{}; {}", check.message, check.fix.unwrap_or_default()))
}

/// Returns a failure if this command was typed on the host, although the tunnel is in a container.
pub(super) fn in_container(config: &Path) -> Option<Check> {
    let (engine, id) = Supervisor::container_with(config)?;
    Some(Check::diagnosed(
        Cause::NotRunning,
        "hushwire runs in a container, and not on this host".to_owned(),
        format!("put `{engine} exec {id:.12}` in front of this command"),
    ))
}

/// Replaces the advice that assumes the package and its service.
fn reword(check: &mut Check) {
    let is_here = check.subject.is_on_this_machine();
    let advises_attach = check.fix.as_ref().is_some_and(|fix| fix.contains("hushwire attach"));
    match check.cause() {
        Some(Cause::NotRunning | Cause::Unprotected) if is_here => {
            let fix = format!("{} has the reason", log_name());
            *check = Check::diagnosed(Cause::NotRunning, NOT_STARTED.to_owned(), fix);
        }
        Some(Cause::NotAPeer) => {
            check.fix = Some("restart `hushwire run`, which passes all peers".to_owned());
        }
        Some(cause) if advises_attach && (!is_here || cause == Cause::StrayMember) => {
            check.fix = Some("run `hushwire doctor` on that member's machine".to_owned());
        }
        _ if advises_attach => {
            let fix =
                format!("{} says how it was started, in the lines with \"hushwire:\"", log_name());
            check.fix = Some(fix);
        }
        _ => {}
    }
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
fn check_gossip_port(supervisor: Supervisor, flags: &Flags, config: &Config) -> Option<Check> {
    let own = SocketAddr::new(config.own_address()?, config.gossip_port());

    if supervisor.is_member_alone() {
        // Alertmanager's gossip port is closed, so any socket there is another listener.
        let holder = listeners::all().into_iter().find(|listener| listener.accepts(own))?;
        let program = holder.process.map_or("another program".to_owned(), |it| it.name());
        let detail = format!("it runs alone, because {program} listens on {}", holder.address);
        return Some(Check::failed_here(Cause::PortInUse, &detail));
    }
    if supervisor.is_first_deploy() {
        return Some(first_deploy::next_step(flags, config));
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

fn log_name() -> &'static str {
    if platform::is_in_container() { "the container's log" } else { "the output of `hushwire run`" }
}
