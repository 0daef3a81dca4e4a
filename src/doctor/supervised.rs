//! Adapts the checks to `hushwire run`, where there is no service to start and nothing to attach.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::thread::CapabilitySet;

use super::finding::{Check, Subject};
use super::storage;
use crate::alertmanager::flags::Flags;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners;
use crate::alertmanager::observe::supervised::Supervisor;
use crate::cause::Cause;
use crate::config::model::Config;
use crate::config::{self, parser};
use crate::sys::platform::{self, NOT_ROOT_FIX};

const NOT_STARTED: &str = "the tunnel of `hushwire run` has not started";
/// The steps after the first deploy, for members that can take a rolling restart and for others.
const ROLLING_STEP: &str = "`hushwire wait --joined` must pass on each machine. Then delete \
    --migrate=listen, on one machine at a time, two minutes apart";
const QUICK_STEP: &str = "follow \"TLS, or a proxy on the gossip port\" in config/pod/README.md: \
    `hushwire wait --tunnels`, and then a quick restart, which needs lasting storage";

/// Rewrites the checks for a machine on which `hushwire run` manages the tunnel. `path` is its
/// configuration file, and `in_use` the configuration of the tunnel, if that runs.
pub(super) fn adapt(
    mut checks: Vec<Check>,
    supervisor: Supervisor,
    path: &Path,
    in_use: Option<&Config>,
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
    if let Some(config) = in_use {
        suggest_publishing(&mut checks, config, supervisor.is_first_deploy());
        // With all of root's capabilities, another check has named the program that has the port.
        let is_named = checks.iter().any(|check| check.cause() == Some(Cause::PortInUse));
        if !is_named && let Some(failure) = check_gossip_port(supervisor, config) {
            checks.retain(|check| !is_about_gossip_port(check, &failure));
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
fn suggest_publishing(checks: &mut [Check], config: &Config, is_first_deploy: bool) {
    let mut advice = format!(
        "In a container, both machines must publish the tunnel's port for UDP and TCP; here, that \
         is {}",
        config.interface.listen_port
    );
    if is_first_deploy {
        advice += ". A machine that has not had its first deploy has no tunnel yet";
    }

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
fn check_gossip_port(supervisor: Supervisor, config: &Config) -> Option<Check> {
    let own = SocketAddr::new(config.own_address()?, config.gossip_port());
    let flags = supervisor.member()?.flags();

    if supervisor.is_member_alone() {
        // Alertmanager's gossip port is closed, so any socket there is another listener.
        let holder = listeners::all().into_iter().find(|listener| listener.accepts(own))?;
        let program = holder.process.map_or("another program".to_owned(), |it| it.name());
        let detail = format!("it runs alone, because {program} listens on {}", holder.address);
        return Some(Check::failed_here(Cause::PortInUse, &detail));
    }
    if supervisor.is_first_deploy() {
        let message = "it has had the first deploy, so it still gossips outside the overlay";
        let fix = after_first_deploy(&flags, config);
        return Some(Check::diagnosed(Cause::Migration, message.to_owned(), fix));
    }

    let listens = flags.listen_address()?;
    (listens.ip() == own.ip() && listens != own).then(|| {
        let message = format!("it listens on {listens}, but [gossip] port is now {}", own.port());
        let fix = "restart `hushwire run`, or its container, and Alertmanager gets that port";
        Check::diagnosed(Cause::OutdatedAddress, message, fix.to_owned())
    })
}

/// Returns the next step of a member that runs with `--migrate=listen`.
fn after_first_deploy(flags: &Flags, config: &Config) -> String {
    if config.is_strict() {
        return "strict blocks that gossip: delete it from the shared file on all machines, and \
                restart `hushwire run` here"
            .to_owned();
    }
    if let Some(port) = flags.gossip_port().filter(|port| *port != config.gossip_port()) {
        return format!(
            "it gossips on port {port}: set `[gossip] port` to that in the shared file, allow it \
             in [filter], and restart `hushwire run`. If a proxy has port {}, {QUICK_STEP}",
            config.gossip_port()
        );
    }

    // The launcher has left Alertmanager its old address if a proxy holds the port.
    let is_proxied = flags.listen_address().is_some_and(|address| !address.ip().is_unspecified());
    let next = if flags.has_tls() || is_proxied { QUICK_STEP } else { ROLLING_STEP };
    format!(
        "check that a new test alert to this member alone pages. Once all members have had the \
         first deploy, {next}"
    )
}

/// Returns true if `failure`, which is about Alertmanager's gossip port, explains a check.
fn is_about_gossip_port(check: &Check, failure: &Check) -> bool {
    use Cause::{Migration, NoAlertmanager, OpenPort, RunningAlone, StrayMember};

    check.subject == Subject::Alertmanager
        && match check.cause() {
            Some(Migration | NoAlertmanager | OpenPort | RunningAlone) => true,
            // During the first deploy, all members are outside the overlay.
            Some(StrayMember) => failure.cause() == Some(Migration),
            _ => false,
        }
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
