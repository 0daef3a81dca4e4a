//! Finds the step or line of the Docker guide that was left out, and reports it in place of its symptoms.
//!
//! It reads the definitions of containers from Docker, and sends no request to a container.

use std::path::Path;
use std::time::Duration;

use super::container::is_driver;
use super::facts::Facts;
use super::finding::{Check, Subject};
use super::volumes_from;
use crate::alertmanager::container::{
    self, Inspected, LAUNCHER, LAUNCHER_DIRECTORY, STATE_DIRECTORY, STOP_TIMEOUT,
};
use crate::alertmanager::launch::mode::LaunchMode;
use crate::alertmanager::observe::discover::Process;
use crate::cause::Cause;
use crate::config::model::Config;
use crate::config::netns::{Container, Selector};
use crate::config::{self, Netns, parser};
use crate::container::engine::{Absent, Details, Docker};
use crate::process::parent::netns_capabilities;
use crate::process::unit::Unit;
use crate::text::shell;

/// The time for all requests to Docker.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(4);
/// The failures that a mistake in the container's setup explains.
const SYMPTOMS: [Cause; 3] = [Cause::NoInterface, Cause::NoAlertmanager, Cause::RunningAlone];
/// The further ones that a missing drop-in explains.
const SYMPTOMS_OF_UNIT: [Cause; 5] = [
    Cause::NotRunning,
    Cause::Unprotected,
    Cause::RolledBack,
    Cause::ReloadRefused,
    Cause::NotReloaded,
];

/// Replaces symptoms with their cause, and adds what else the containers' definitions show.
pub(super) fn refine(facts: &Facts, checks: &mut Vec<Check>) {
    let Some(config) = &facts.config else { return };
    let drop_in = check_drop_in(facts, config);
    if let Some(failure) = &drop_in {
        remove(checks, &[&SYMPTOMS[..], &SYMPTOMS_OF_UNIT].concat());
        if facts.status.is_err() {
            // systemd holds the interface and the port while the service fails to start.
            remove(checks, &[Cause::Conflict]);
        }
        let end = checks.iter().take_while(|it| it.subject == Subject::ThisMachine).count();
        checks.insert(end, failure.clone());
    }
    if !matches!(config.interface.netns, Some(Netns::Container(_))) && !container::is_host() {
        return;
    }

    let found = match check_containers(facts, config, drop_in.is_none(), checks) {
        Ok(found) => found,
        Err(error) => without_docker(config, &error, checks),
    };

    let end = checks.iter().take_while(|it| !matches!(it.subject, Subject::GossipPort(_))).count();
    checks.splice(end..end, found.into_iter().map(|check| check.about(Subject::Alertmanager)));
}

/// Returns what the definitions of the containers show. `may_enter` is false if the drop-in is missing.
fn check_containers(
    facts: &Facts,
    config: &Config,
    may_enter: bool,
    checks: &mut Vec<Check>,
) -> Result<Vec<Check>, Absent> {
    let docker = Docker::new(&config.docker_socket, DOCKER_TIMEOUT)?;
    let all = container::find_all(&docker)?;

    let mut bad_references = Vec::new();
    for container in &all {
        bad_references.extend(volumes_from::check(container, &docker)?);
    }

    let mut found = Vec::new();
    if may_enter && let Some(setup) = Setup::new(facts, config, &all, &docker) {
        found = setup.check(checks);
    }
    found.extend(bad_references);
    Ok(found)
}

/// Returns the findings for a Docker that does not answer.
fn without_docker(config: &Config, error: &Absent, checks: &[Check]) -> Vec<Check> {
    let mut found = volumes_from::check_stored();

    // A sidecar has no socket, and neither has a host with only podman.
    let reason = error.to_string();
    let is_reported = checks.iter().any(|check| check.message.contains(&reason));
    if config.docker_socket.exists() && !is_reported {
        found.push(Check::skipped(format!("containers not checked: {reason}")));
    }
    found
}

/// Returns a failure if the files name a container, and the service may not enter one.
fn check_drop_in(facts: &Facts, in_use: &Config) -> Option<Check> {
    // Without the drop-in, hushwire falls back to a configuration that names no container.
    let path = &in_use.path;
    let wanted = config::read(path).and_then(|text| parser::parse_for_all(&text, path)).ok()?;
    let netns = wanted.interface.netns.as_ref().filter(|it| matches!(it, Netns::Container(_)))?;
    let unit = Unit::find(path)?;

    let lacks = |given: &[String]| netns_capabilities(&wanted, given).is_err();
    let running = facts.status.as_ref().ok().and_then(|status| status.parent.as_ref());
    let problem = match running {
        Some(parent) if !lacks(&parent.capabilities) => return None,
        _ if unit.capabilities().is_some_and(|given| lacks(&given)) => "lacks",
        Some(_) => "was not restarted with",
        None => return None,
    };
    let message = format!(
        "{}.service {problem} the drop-in container.conf, so it cannot put the interface into {netns}",
        unit.name
    );
    Some(failure(&message, format!("run {}", attach_command(&netns.to_string(), in_use))))
}

/// The containers of Alertmanager, and the one that hushwire follows.
struct Setup<'a> {
    config: &'a Config,
    all: &'a [Inspected],
    docker: &'a Docker<'a>,
    /// `None` if the interface belongs on the host.
    selector: Option<&'a Selector>,
    selected: Option<Details>,
}

impl<'a> Setup<'a> {
    /// Returns `None` if this machine does not follow the Docker guide, or Docker's answer is ambiguous.
    fn new(
        facts: &Facts,
        config: &'a Config,
        all: &'a [Inspected],
        docker: &'a Docker<'a>,
    ) -> Option<Self> {
        let has_driver = facts.status.as_ref().is_ok_and(|status| is_driver(&status.interface));
        let selector = match &config.interface.netns {
            _ if has_driver || !config.interface.has_alertmanager => return None,
            Some(Netns::Container(Container { which, .. })) => Some(which),
            Some(_) => return None,
            None => None,
        };
        // The check of the configured namespace reports this error.
        let selected = selector.map_or(Ok(None), |which| docker.selected(which)).ok()?;
        Some(Self { config, all, docker, selector, selected })
    }

    /// Returns the findings, and removes or improves the checks that they explain.
    fn check(&self, checks: &mut Vec<Check>) -> Vec<Check> {
        let ours = self.all.iter().filter(|container| self.is_meant_for_us(container));
        let (members, others): (Vec<_>, Vec<_>) = ours.partition(|it| self.gets_interface(it));
        let has_symptom = checks.iter().any(|check| is_caused(check, &SYMPTOMS));

        let cause = match (members.first(), others.first()) {
            _ if !has_symptom => None,
            (Some(member), _) => self.broken_definition(member),
            (None, Some(other)) => Some(self.not_selected(other)),
            (None, None) => self.other_program(),
        };
        if let Some(cause) = cause {
            remove(checks, &SYMPTOMS);
            // A container that does not run also counts as a conflict of the file with this machine.
            checks.retain(|it| {
                !(is_caused(it, &[Cause::Conflict]) && it.message.contains("container "))
            });
            return vec![cause];
        }

        let Some(member) = members.first() else {
            self.suggest_running(checks);
            return Vec::new();
        };
        self.blame_published_port(member, checks);
        if has_symptom { Vec::new() } else { self.risks(member) }
    }

    /// Returns true if a container should run, and has the launcher for this overlay.
    fn is_meant_for_us(&self, container: &Inspected) -> bool {
        let (_, options) = container.launcher().unwrap_or_default();
        let mut words = options.iter().flat_map(|option| option.splitn(2, '='));
        let named = words.find(|word| *word == "--config").and_then(|_| words.next());
        container.details.should_run()
            && container.is_prepared()
            && !container.has_sidecar()
            && named.map_or(is_default(self.config), |path| Path::new(path) == self.config.path)
    }

    fn gets_interface(&self, container: &Inspected) -> bool {
        let details = &container.details;
        match &self.selected {
            Some(selected) => selected.id == details.id || shares_netns(container, selected),
            None => self.selector.is_none() && details.is_on_host_network(),
        }
    }

    fn not_selected(&self, container: &Inspected) -> Check {
        let name = container.details.name();
        let place = match &self.config.interface.netns {
            Some(netns) => format!("hushwire follows {netns}"),
            None => "the interface is on the host: hushwire.netns names no container".to_owned(),
        };
        let mut fix = format!("run {}", self.attach(name));
        if !container.details.state.running {
            fix += ", and deploy the container again";
        }
        if let (Some(which @ Selector::Name(expected)), None) = (self.selector, &self.selected)
            && which.compose_service().is_none()
            && container.details.service().is_some()
        {
            fix += &format!(". Or add `container_name: {expected}` to its service, and deploy it");
        }
        failure(&format!("container {name} starts through the launcher, but {place}"), fix)
    }

    /// Returns a failure if hushwire follows a container without an Alertmanager.
    fn other_program(&self) -> Option<Check> {
        let selected = self.selected.as_ref()?;
        if self.all.iter().any(|container| self.gets_interface(container)) {
            return None;
        }
        let running = container::name_running(self.all).map(|it| format!(". {it}"));
        let fix = format!("run {} with the right name", self.attach("NAME"));
        let message =
            format!("hushwire follows container {}, which runs no Alertmanager", selected.name());
        Some(failure(&message, fix + &running.unwrap_or_default()))
    }

    /// Adds the running containers to the fix for a missing one. They may be another team's, so it is only a hint.
    fn suggest_running(&self, checks: &mut [Check]) {
        let Some(running) = container::name_running(self.all) else { return };
        let is_selected_running = self.selected.as_ref().is_some_and(|it| it.should_run());
        if is_selected_running
            || self.selector.is_none() && self.all.iter().any(|it| self.gets_interface(it))
        {
            return;
        }
        let symptoms = checks.iter_mut().filter(|check| is_caused(check, &SYMPTOMS));
        for fix in symptoms.filter_map(|check| check.fix.as_mut()) {
            *fix += &format!("\n{running}. For this machine's member, run {}", self.attach("NAME"));
        }
    }

    /// Returns the line whose absence keeps the member from starting, or from finding its address.
    fn broken_definition(&self, member: &Inspected) -> Option<Check> {
        let details = &member.details;
        let name = details.name();
        let launcher = member.launcher().map(|(path, _)| path);
        let mount = |directory| {
            let option = if details.service().is_some() { "-" } else { "--volume" };
            add(details, &format!("{option} {directory}:{directory}:ro"), "volumes")
        };

        if !details.state.error.is_empty() && launcher.as_deref() == Some(Path::new(LAUNCHER)) {
            if !member.mounts_from_host(LAUNCHER_DIRECTORY) {
                let message =
                    format!("container {name} cannot start: it does not mount the launcher");
                return Some(failure(&message, mount(LAUNCHER_DIRECTORY)));
            }
            if !Path::new(LAUNCHER).exists() {
                let message = format!("container {name} cannot start: the host has no {LAUNCHER}");
                let fix =
                    format!("run {}, and deploy the container again", self.attach_again(name));
                return Some(failure(&message, fix));
            }
        }

        let has_other_source = member.has_launcher_option("--state-directory")
            || details.mount_of(&self.config.path).is_some();
        if !member.mounts_from_host(STATE_DIRECTORY) && !has_other_source {
            let message = format!(
                "container {name} does not mount the host's {STATE_DIRECTORY}, where the launcher finds its addresses"
            );
            return Some(failure(&message, mount(STATE_DIRECTORY)));
        }

        if !details.state.error.is_empty() {
            let error = details.state.error.replace(char::is_control, " ");
            let fix = "correct that in the file that creates it, and deploy it again".to_owned();
            return Some(failure(&format!("container {name} cannot start: {error}"), fix));
        }

        // Behind a script, or in an `@file`, the flags cannot be seen.
        let command = details.command();
        let is_direct =
            command.first().is_some_and(|first| Some(Path::new(first)) == launcher.as_deref());
        let may_be_config = |word: &String| word.contains("--config.file") || word.starts_with('@');
        if details.state.restarting && is_direct && !command.iter().any(may_be_config) {
            let status = details.state.exit_code;
            let message = format!(
                "container {name} exits with status {status}, and gives Alertmanager no --config.file"
            );
            let fix = "a new entrypoint drops the image's default flags: pass --config.file and --storage.path as \
                the container's command, and deploy it again";
            return Some(failure(&message, fix.to_owned()));
        }
        None
    }

    /// Names the cause of an open gossip port on the host, if the member on the overlay still publishes its own.
    fn blame_published_port(&self, member: &Inspected, checks: &mut [Check]) {
        let (port, name) = (self.config.gossip_port(), member.details.name());
        let mode = member.process.and_then(|process| process.launch_mode());
        if mode != Some(LaunchMode::Overlay) || !member.details.publishes(port) {
            return;
        }
        for check in checks.iter_mut().filter(|check| check.cause == Some(Cause::OpenPort)) {
            check.fix = Some(format!(
                "container {name} still publishes port {port}: delete those lines, and deploy it again"
            ));
        }
    }

    /// Returns the lines that a working member lacks for its next boot, stop or replacement.
    fn risks(&self, member: &Inspected) -> Vec<Check> {
        let (details, mut risks) = (&member.details, Vec::new());
        let (name, is_service) = (details.name(), details.service().is_some());
        let mut note = |problem: String, fix: String| {
            risks.push(Check::skipped(format!("container {name} {problem}")).with_fix(fix));
        };

        if let Some(file) = self.example_configuration(member) {
            let problem = format!("runs with the image's own {file}, which pages nobody");
            note(problem, "mount your configuration there".to_owned());
        }
        if let Some(storage) = member.ephemeral_storage() {
            let problem =
                format!("loses its storage, {}, when it is replaced", shell::quote(storage));
            note(problem, "mount a named volume there".to_owned());
        } else if let Some(volume) = member.storage().and_then(|it| member.anonymous_volume(&it)) {
            let problem =
                "has its storage in an anonymous volume, which a new container may not get";
            note(problem.to_owned(), format!("mount that volume by its name, {}", volume.name));
        }
        if !details.is_on_host_network() && !details.is_swarm_task() && !details.publishes_any() {
            let problem = "publishes no port, so only its networks reach its API".to_owned();
            note(
                problem,
                "unless a proxy serves it, publish port 9093 for each Prometheus".to_owned(),
            );
        }
        if member.stops_too_fast() {
            let line = match is_service {
                true => format!("stop_grace_period: {STOP_TIMEOUT}s"),
                false => format!("--stop-timeout {STOP_TIMEOUT}"),
            };
            note(
                "may be killed at a stop before it has saved its silences".to_owned(),
                add(details, &line, "service"),
            );
        }
        if is_service && !details.is_swarm_task() && !details.has_restart_policy() {
            let problem = "has no restart policy, so Docker does not start it at a boot".to_owned();
            note(problem, add(details, "restart: unless-stopped", "service"));
        }

        let needs_wait = self.selector.is_some() && member.launcher().is_some();
        if needs_wait && !member.has_launcher_option("--wait") {
            let message = format!(
                "container {name} waits only 2 s for its interface, so at a boot it may start alone and page twice"
            );
            let fix = "add --wait=30 after `hushwire exec`, and deploy it again";
            risks.push(Check::warning(Cause::ContainerSetup, &message).with_fix(fix));
        }
        risks
    }

    /// Returns the member's configuration file if it is the example of the stock image.
    fn example_configuration(&self, member: &Inspected) -> Option<String> {
        let details = &member.details;
        let is_stock = ["prom/alertmanager", "prometheus/alertmanager"]
            .iter()
            .any(|name| member.image_name().ends_with(name));
        let file = details.resolve(&member.flags()?.value("--config.file")?);
        // Docker does not list the configs of a Swarm task among its mounts.
        let is_own = is_stock && !details.is_swarm_task() && details.mount_of(&file).is_none();
        (is_own && self.docker.has_changed(details, &file) == Ok(false)).then(|| shell::quote(file))
    }

    fn attach(&self, name: &str) -> String {
        attach_command(&format!("docker:{name}"), self.config)
    }

    /// Returns the command for the container that hushwire follows already.
    fn attach_again(&self, name: &str) -> String {
        let netns = self.config.interface.netns.as_ref();
        netns.map_or_else(|| self.attach(name), |it| attach_command(&it.to_string(), self.config))
    }
}

/// Returns true if a container's Alertmanager runs in the network namespace of another container.
fn shares_netns(container: &Inspected, other: &Details) -> bool {
    let other = other.pid().map(|pid| Process { pid: pid.cast_unsigned() });
    container.process.zip(other).is_some_and(|(process, other)| process.shares_netns(other))
}

/// Returns the fix for a missing line. `section` is where a Compose file has it.
fn add(container: &Details, line: &str, section: &str) -> String {
    let place = match container.service() {
        Some(_) => format!("to its {section} in the Compose file"),
        None => "where it is created".to_owned(),
    };
    format!("add this {place}, and deploy it again:\n    {line}")
}

fn attach_command(netns: &str, config: &Config) -> String {
    let mut command = format!("hushwire attach {}", shell::quote(netns));
    if !is_default(config) {
        command += &format!(" --config {}", shell::quote(&config.path));
    }
    format!("`{command}`")
}

fn is_default(config: &Config) -> bool {
    config.path.file_name().is_some_and(|name| name == "hushwire.toml")
}

fn failure(message: &str, fix: String) -> Check {
    Check::failed_here(Cause::ContainerSetup, message).with_fix(fix)
}

fn is_caused(check: &Check, causes: &[Cause]) -> bool {
    let is_here = matches!(check.subject, Subject::ThisMachine | Subject::Alertmanager);
    is_here && check.cause.is_some_and(|cause| causes.contains(&cause))
}

fn remove(checks: &mut Vec<Check>, causes: &[Cause]) {
    checks.retain(|check| !is_caused(check, causes));
}
