//! The rules for whether Alertmanager comes back after a crash or a reboot.

use super::check::Check;
use crate::cause::Cause;
use crate::container::engine::Details;
use crate::doctor::facts::startup::{Boot, OwnedContainer, Startup, Unit};
use crate::text::{self, shell};

pub(super) fn checks(startup: &Startup) -> Vec<Check> {
    match startup {
        Startup::Unknown => Vec::new(),
        Startup::Service(unit) => disabled_unit(unit).into_iter().collect(),
        Startup::Container(container) => match &container.unit {
            _ if container.details.is_orchestrated() => Vec::new(),
            Some(unit) => started_by_unit(container, unit),
            None => restart_policy(container).into_iter().collect(),
        },
    }
}

/// Checks a container that a unit starts.
fn started_by_unit(container: &OwnedContainer, unit: &Unit) -> Vec<Check> {
    let mut checks = Vec::new();
    if container.is_podman || !container.starts_at_boot() {
        checks.extend(disabled_unit(unit));
    }

    // A unit that runs `docker compose up --detach` relies on Docker to restart the container after
    // a crash.
    let details = &container.details;
    if unit.restarts == Some(false) && details.has_restart_policy() && !container.restarts() {
        let event = "a crash that follows a reload by SIGHUP";
        let message = format!(
            "container {} has no stop signal, and {} does not restart it, so it can stay down after {event}",
            details.name(),
            shell::quote(&unit.name)
        );
        let fix = format!(
            "set this where it is created, and deploy it again, one machine at a time:\n    {}",
            stop_signal_line(details)
        );
        let risk = format!("its container can stay down after {event}");
        checks.push(Check::note(message).with_fix(fix).with_risk(risk));
    }
    checks
}

fn stop_signal_line(details: &Details) -> &'static str {
    if details.service().is_some() { "stop_signal: SIGTERM" } else { "--stop-signal SIGTERM" }
}

fn disabled_unit(unit: &Unit) -> Option<Check> {
    let name = shell::quote(&unit.name);
    let fix = match unit.boot {
        Boot::Starts => return None,
        Boot::Disabled => format!("run `systemctl enable {name}`"),
        Boot::NotInstalled => format!(
            "add WantedBy=multi-user.target to [Install] in its file, and run `systemctl daemon-reload`. \
             Unless that is a Quadlet, also run `systemctl enable {name}`"
        ),
    };
    let risk = format!("{name} is not enabled, so it stays down after a reboot");
    Some(Check::warning(Cause::MemberNotEnabled, &name).with_fix(fix).with_risk(risk))
}

/// Checks a container that only Docker or podman would restart.
///
/// Docker treats a reload by `docker kill --signal HUP` as a manual stop. Afterwards, only `always`
/// starts the container at a boot, and only a container with a stop signal is restarted after a
/// crash.
fn restart_policy(container: &OwnedContainer) -> Option<Check> {
    let details = &container.details;
    let is_compose = details.service().is_some();
    let mut problems = Vec::new();
    let mut lines = Vec::new();
    if !container.starts_at_boot() {
        problems.push(match details.has_restart_policy() {
            true => format!("the restart policy {}", details.restart_policy().escape_debug()),
            false => "no restart policy".to_owned(),
        });
        lines.push(if is_compose { "restart: always" } else { "--restart always" });
    }
    if !container.is_podman && !details.has_stop_signal() {
        problems.push("no stop signal".to_owned());
        lines.push(stop_signal_line(details));
    }

    let event = match (container.restarts(), container.starts_at_boot()) {
        (true, true) => return None,
        (true, false) => "a reboot",
        (false, true) => "a crash that follows a reload by SIGHUP",
        (false, false) => "a crash or a reboot",
    };
    let message = format!(
        "container {} has {}, so it can stay down after {event}",
        details.name(),
        text::list(problems)
    );
    let deploy =
        format!("and deploy it again, one machine at a time:\n    {}", lines.join("\n    "));
    Some(if is_compose {
        Check::warning(Cause::NotRestarted, &message)
            .with_fix(format!("set this for its service in the Compose file, {deploy}"))
            .with_risk(format!("its container can stay down after {event}"))
    } else {
        // A script or a tool that we cannot see may restart it.
        Check::note(message).with_fix(format!(
            "unless something else restarts it, set this where it is created, {deploy}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::scene::{Findings, after, details, unit};
    use super::*;

    fn container(policy: &str, signal: &str, labels: Value, unit: Option<Unit>) -> Findings {
        let details = details(json!({
            "Config": {"StopSignal": signal, "Labels": labels},
            "HostConfig": {"RestartPolicy": {"Name": policy}},
        }));
        let container = OwnedContainer { details, unit, is_podman: false };
        after(|scene| scene.seen.startup = Startup::Container(Box::new(container)))
    }

    fn compose() -> Value {
        json!({"com.docker.compose.service": "am"})
    }

    #[test]
    fn compose_container_needs_always_and_any_stop_signal() {
        let with = |policy, signal| container(policy, signal, compose(), None);
        with("always", "SIGINT").passes("");
        with("unless-stopped", "SIGTERM")
            .warns(Cause::NotRestarted, "\n    restart: always\n(")
            .says("after a reboot");
        with("on-failure", "SIGTERM")
            .warns(Cause::NotRestarted, "has the restart policy on-failure");
        with("always", "").warns(Cause::NotRestarted, "time:\n    stop_signal: SIGTERM\n(");
        with("no", "").warns(Cause::NotRestarted, "has no restart policy and no stop signal");
    }

    #[test]
    fn container_with_another_owner_needs_neither() {
        container("no", "", json!({"com.docker.swarm.task.id": "1"}), None).passes("");
        container("no", "", json!({"com.hashicorp.nomad.alloc_id": "1"}), None).passes("");
        container("no", "", compose(), Some(unit(Boot::Starts))).passes("");
    }

    #[test]
    fn unit_that_only_starts_compose_leaves_a_crash_to_docker() {
        let oneshot = || Some(Unit { restarts: Some(false), ..unit(Boot::Starts) });
        container("always", "", compose(), oneshot()).notes("\n    stop_signal: SIGTERM");
        container("always", "SIGTERM", compose(), oneshot()).passes("").omits("stop signal");
    }

    #[test]
    fn container_with_an_unknown_owner_gets_only_a_note() {
        container("no", "", json!({}), None).notes("--restart always\n    --stop-signal SIGTERM");
    }

    #[test]
    fn unit_must_start_at_boot() {
        let service = |boot| after(|scene| scene.seen.startup = Startup::Service(unit(boot)));
        service(Boot::Disabled).warns(Cause::MemberNotEnabled, "`systemctl enable am.service`");
        service(Boot::NotInstalled).warns(Cause::MemberNotEnabled, "WantedBy=multi-user.target");
        container("no", "", json!({}), Some(unit(Boot::Disabled)))
            .warns(Cause::MemberNotEnabled, "am.service");
        container("always", "", json!({}), Some(unit(Boot::Disabled))).passes("");
    }
}
