//! Finds the step or line of the Docker guide that was left out. The other checks then omit its
//! symptoms.
//!
//! It reads the definitions of containers from Docker, and sends no request to a container.

use std::path::Path;
use std::time::Duration;

use super::container::is_driver;
use super::facts::Facts;
use super::finding::Check;
use super::volumes_from;
use crate::alertmanager::container::{
    self, Inspected, LAUNCHER, LAUNCHER_DIRECTORY, STATE_DIRECTORY, STOP_TIMEOUT,
};
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::observe::discover::Process;
use crate::cause::Cause;
use crate::config::model::Config;
use crate::config::netns::{Container, Selector};
use crate::config::{self, Netns, parser};
use crate::container::engine::{Absent, Details, Docker, Mount};
use crate::deployment::Deployment;
use crate::health::warning::{Kind, ROOTLESS_ADVICE, Warning};
use crate::process::parent::netns_capabilities;
use crate::process::unit::{Unit, sandbox};
use crate::text::shell;

/// The time for all requests to Docker.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(4);

/// The differences between this machine's setup and the Docker guide. The default value stands for
/// a machine without containers.
#[derive(Default)]
pub(super) struct Recipe {
    /// The failure if the service may not enter a container.
    drop_in: Option<Check>,
    /// The mistake that keeps the member off the overlay.
    mistake: Option<Check>,
    /// A hint that names the running containers, one of which may be the missing member.
    candidates: Option<String>,
    /// The fix if the member on the overlay still publishes its gossip port.
    unpublish: Option<String>,
    /// Further findings, which do not suppress any other check.
    further: Vec<Check>,
    /// The mounts of the member's container.
    pub(super) mounts: Vec<Mount>,
}

impl Recipe {
    /// Inspects the service and the containers. `is_missing` says that the interface or the
    /// member's gossip port is missing.
    pub(super) fn inspect(facts: &Facts, is_missing: bool) -> Self {
        if facts.deployment != Deployment::Host {
            return Self::default();
        }

        let Some(config) = &facts.config else { return Self::default() };
        let mut recipe = Self { drop_in: check_drop_in(facts, config), ..Self::default() };

        if is_missing && let Some(failure) = check_socket(config) {
            return Self { mistake: Some(failure), ..recipe };
        }

        let has_containers =
            matches!(config.interface.netns, Some(Netns::Container(_))) || container::is_host();
        if has_containers && let Err(error) = recipe.read_containers(facts, config, is_missing) {
            recipe.further = volumes_from::check_stored();
            // A missing Docker socket is not worth reporting: it is normal in a sidecar, and on a
            // host with only podman.
            if config.docker_socket.exists() && !recipe.is_reported_as_conflict(facts, &error) {
                recipe.further.push(Check::skipped(format!("containers not checked: {error}")));
            }
        }
        recipe
    }

    /// Returns true if the service lacks the drop-in that it needs to enter the configured
    /// container.
    pub(super) fn lacks_drop_in(&self) -> bool {
        self.drop_in.is_some()
    }

    /// Returns true if a conflict is only a symptom of the setup mistake that was found.
    pub(super) fn explains(&self, conflict: &Warning) -> bool {
        self.mistake.is_some() && conflict.kind == Kind::NoContainer
    }

    /// Returns the failure for a missing interface or member, unless its cause is known.
    pub(super) fn unless_explained(&self, symptom: impl FnOnce() -> Check) -> Option<Check> {
        match &self.candidates {
            _ if self.drop_in.is_some() || self.mistake.is_some() => None,
            Some(candidates) => Some(symptom().with_further_advice(candidates)),
            None => Some(symptom()),
        }
    }

    pub(super) fn unpublish(&self) -> Option<&str> {
        self.unpublish.as_deref()
    }

    pub(super) fn check_of_service(&self) -> Option<Check> {
        self.drop_in.clone()
    }

    pub(super) fn checks_of_containers(self) -> impl Iterator<Item = Check> {
        self.mistake.into_iter().chain(self.further)
    }

    fn read_containers(
        &mut self,
        facts: &Facts,
        config: &Config,
        is_missing: bool,
    ) -> Result<(), Absent> {
        let docker = Docker::new(&config.docker_socket, DOCKER_TIMEOUT)?;
        let all = container::find_all(&docker)?;

        let mut bad_references = Vec::new();
        for container in &all {
            bad_references.extend(volumes_from::check(container, &docker)?);
        }

        if !self.lacks_drop_in()
            && let Some(setup) = Setup::new(facts, config, &all, &docker)
        {
            let member = setup.member();
            self.unpublish = member.and_then(|member| setup.unpublish(member));
            self.mounts = member.map(|it| it.details.mounts.clone()).unwrap_or_default();
            match member {
                Some(member) if is_missing => self.mistake = setup.broken_definition(member),
                Some(member) => self.further = setup.risks(member),
                None if is_missing => {
                    self.mistake = setup.wrong_selection();
                    self.candidates = setup.candidates();
                }
                None => {}
            }
        }
        self.further.extend(bad_references);
        Ok(())
    }

    /// Returns true if this error from Docker is already shown as a conflict.
    fn is_reported_as_conflict(&self, facts: &Facts, error: &Absent) -> bool {
        let are_shown = facts.status.is_ok() || !self.lacks_drop_in();
        are_shown && facts.conflicts.contains(&Warning::new(Kind::NoContainer, error.to_string()))
    }
}

/// Returns a failure if the files name a container, and the service may not enter one.
fn check_drop_in(facts: &Facts, in_use: &Config) -> Option<Check> {
    // Read the file rather than the configuration in use. Without the drop-in, hushwire falls back
    // to a configuration that names no container.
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

/// Returns a failure if the service cannot use the configured Docker socket, even with the drop-in.
fn check_socket(config: &Config) -> Option<Check> {
    let Some(Netns::Container(Container { socket, .. })) = &config.interface.netns else {
        return None;
    };
    let unit = Unit::find(&config.path)?;
    let reason = sandbox::socket_obstacle(&unit, socket)?;

    let message =
        format!("{}.service cannot use the socket {}: {reason}", unit.name, socket.display());
    Some(failure(&message, format!("name a socket of root in [docker]. {ROOTLESS_ADVICE}")))
}

/// The containers of Alertmanager, and the one that hushwire follows.
struct Setup<'a> {
    config: &'a Config,
    all: &'a [Inspected],
    docker: &'a Docker<'a>,
    /// The selector of the configured container; `None` if the interface belongs on the host.
    selector: Option<&'a Selector>,
    selected: Option<Details>,
}

impl<'a> Setup<'a> {
    /// Returns `None` if this machine does not follow the Docker guide, or Docker's answer is
    /// ambiguous.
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

    /// Returns the container that has the launcher, and gets the interface.
    fn member(&self) -> Option<&'a Inspected> {
        self.all.iter().find(|it| self.is_meant_for_us(it) && self.gets_interface(it))
    }

    /// Returns why there is no [`Self::member`], if the interface goes to the wrong place.
    fn wrong_selection(&self) -> Option<Check> {
        match self.all.iter().find(|container| self.is_meant_for_us(container)) {
            Some(other) => Some(self.not_selected(other)),
            None => self.other_program(),
        }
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

    /// Names the running containers if the selected one is missing. They may be another team's, so
    /// it is only a hint.
    fn candidates(&self) -> Option<String> {
        let running = container::name_running(self.all)?;
        let is_selected_running = self.selected.as_ref().is_some_and(|it| it.should_run());
        if is_selected_running
            || self.selector.is_none() && self.all.iter().any(|it| self.gets_interface(it))
        {
            return None;
        }
        Some(format!("{running}. For this machine's member, run {}", self.attach("NAME")))
    }

    /// Returns a failure if the container's definition keeps the member from starting, or from
    /// finding its address.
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

        // Report a missing `--config.file` only if all flags are visible. A script or an `@file`
        // may add it.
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

    /// Returns the fix for an open gossip port on the host, if the member's container still
    /// publishes that port after moving to the overlay.
    fn unpublish(&self, member: &Inspected) -> Option<String> {
        let (port, name) = (self.config.gossip_port(), member.details.name());
        let mode = member.process.and_then(|process| process.launch_mode());
        if mode != Some(LaunchMode::Overlay) || !member.details.publishes(port) {
            return None;
        }
        Some(format!(
            "container {name} still publishes port {port}: delete those lines, and deploy it again"
        ))
    }

    /// Returns findings about a working member's container that could cause trouble at its next
    /// boot, stop or replacement.
    fn risks(&self, member: &Inspected) -> Vec<Check> {
        let (details, mut risks) = (&member.details, Vec::new());
        let (name, is_service) = (details.name(), details.service().is_some());
        let note = |problem: &str| Check::note(format!("container {name} {problem}"));
        let warning = |problem: &str| {
            Check::warning(Cause::ContainerSetup, &format!("container {name} {problem}"))
        };

        if let Some(file) = self.example_configuration(member) {
            let problem = format!("runs with the image's own {file}, which pages nobody");
            risks.push(warning(&problem).with_fix("mount your configuration there"));
        }
        if let Some(storage) = member.ephemeral_storage() {
            let problem =
                format!("loses its storage, {}, when it is replaced", shell::quote(storage));
            risks.push(warning(&problem).with_fix("mount a named volume there"));
        } else if let Some(volume) = member.storage().and_then(|it| member.anonymous_volume(&it)) {
            let problem =
                "has its storage in an anonymous volume, which a new container may not get";
            let fix = format!("mount that volume by its name, {}", volume.name);
            risks.push(note(problem).with_fix(fix));
        }
        if !details.is_on_host_network() && !details.is_swarm_task() && !details.publishes_any() {
            let problem = "publishes no port, so only its networks reach its API";
            let fix = "unless a proxy serves it, publish port 9093 for each Prometheus";
            risks.push(note(problem).with_fix(fix));
        }
        if let Some(line) = missing_stop_timeout(member) {
            let problem = "may be killed at a stop before it has saved its silences";
            risks.push(note(problem).with_fix(add(details, &line, "service")));
        }
        if is_service && !details.is_swarm_task() && !details.has_restart_policy() {
            let problem = "has no restart policy, so Docker does not start it at a boot";
            risks.push(note(problem).with_fix(add(details, "restart: always", "service")));
        }

        let needs_wait = self.selector.is_some() && member.launcher().is_some();
        if needs_wait && !member.has_launcher_option("--wait") {
            let problem =
                "waits only 2 s for its interface, so at a boot it may start alone and page twice";
            let fix = "add --wait=30 after `hushwire exec`, and deploy it again";
            risks.push(warning(problem).with_fix(fix));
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

    /// Returns the `attach` command for the container that hushwire already follows.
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

/// Returns the line to add to the container's definition if its stop timeout is known to be too
/// short.
fn missing_stop_timeout(member: &Inspected) -> Option<String> {
    let details = &member.details;
    (details.shows_stop_timeout() && member.stops_too_fast()).then(|| match details.service() {
        Some(_) => format!("stop_grace_period: {STOP_TIMEOUT}s"),
        None => format!("--stop-timeout {STOP_TIMEOUT}"),
    })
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn stop_timeout_is_requested_only_where_the_container_would_show_it() {
        let missing = |labels: Value| {
            let details = serde_json::from_value(json!({"Config": {"Labels": labels}})).unwrap();
            missing_stop_timeout(&Inspected { details, process: None })
        };
        let service = "com.docker.compose.service";

        assert_eq!(missing(json!({})).unwrap(), "--stop-timeout 30");
        assert_eq!(missing(json!({service: "am"})).unwrap(), "stop_grace_period: 30s");
        assert_eq!(missing(json!({service: "am", "io.podman.compose.project": "a"})), None);
        assert_eq!(missing(json!({"com.docker.swarm.task.id": "1"})), None);
    }
}
