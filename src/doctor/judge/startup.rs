//! The rules for whether Alertmanager comes back after a crash or a reboot.

use super::check::Check;
use crate::doctor::facts::startup::{Boot, OwnedContainer, Startup, Unit};
use crate::health::cause::Cause;
use crate::text::{self, shell};

pub(super) fn checks(startup: &Startup) -> Vec<Check> {
    match startup {
        Startup::Unknown => Vec::new(),
        Startup::Service(unit) => disabled_unit(unit).into_iter().collect(),
        Startup::Container(container) => {
            let mut checks = match &container.unit {
                _ if container.details.is_orchestrated() => Vec::new(),
                Some(unit) => started_by_unit(container, unit),
                None => restart_policy(container).into_iter().collect(),
            };
            checks.extend(container.disabled_docker.as_ref().and_then(disabled_unit));
            checks
        }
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
        checks.extend(restart_policy(container));
    }
    checks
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

/// Checks a container that only Docker or podman would restart after a crash.
///
/// Docker treats a reload by `docker kill --signal HUP` as a manual stop. Afterwards, only `always`
/// starts the container at a boot. A restart after a crash then needs a stop signal, and a policy
/// other than `unless-stopped`.
fn restart_policy(container: &OwnedContainer) -> Option<Check> {
    let details = &container.details;
    let is_compose = details.service().is_some();
    // Another check reports a unit that is not enabled.
    let starts_at_boot = container.starts_at_boot() || container.unit.is_some();
    let mut problems = Vec::new();
    let mut lines = Vec::new();
    if !starts_at_boot || container.is_unless_stopped() {
        problems.push(match details.has_restart_policy() {
            true => format!("the restart policy {}", details.restart_policy().escape_debug()),
            false => "no restart policy".to_owned(),
        });
        lines.push(if is_compose { "restart: always" } else { "--restart always" });
    }
    if !container.is_podman && !details.has_stop_signal() {
        problems.push("no stop signal".to_owned());
        lines.push(if is_compose { "stop_signal: SIGTERM" } else { "--stop-signal SIGTERM" });
    }

    let event = match (container.restarts(), starts_at_boot) {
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
    let deploy = format!(
        "and deploy it again, one machine at a time. During a migration, do that only when \
        you move this member:\n    {}",
        lines.join("\n    ")
    );
    let warning = Check::warning(Cause::NotRestarted, &message)
        .with_risk(format!("its container can stay down after {event}"));
    Some(if is_compose {
        warning.with_fix(format!("set this for its service in the Compose file, {deploy}"))
    } else if container.unit.is_some() {
        warning.with_fix(format!("set this where it is created, {deploy}"))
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
    use crate::doctor::finding::Verdict::Warning;

    fn container(policy: &str, signal: &str, labels: Value, unit: Option<Unit>) -> Findings {
        let details = details(json!({
            "Config": {"StopSignal": signal, "Labels": labels},
            "HostConfig": {"RestartPolicy": {"Name": policy}},
        }));
        let container = OwnedContainer { details, unit, disabled_docker: None, is_podman: false };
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
            .says("after a crash or a reboot");
        with("on-failure", "SIGTERM")
            .warns(Cause::NotRestarted, "has the restart policy on-failure");
        with("always", "").warns(Cause::NotRestarted, "member:\n    stop_signal: SIGTERM\n(");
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
        let with = |policy, signal, labels, line| {
            let findings = container(policy, signal, labels, oneshot());
            let summary = findings.warns(Cause::NotRestarted, line).summary;
            let risk = "its container can stay down after a crash that follows a reload by SIGHUP";
            assert_eq!(summary.next_start.split(';').next(), Some(risk));
        };
        with("always", "", compose(), "member:\n    stop_signal: SIGTERM\n(");
        with("unless-stopped", "SIGTERM", compose(), "member:\n    restart: always\n(");
        with("unless-stopped", "SIGTERM", json!({}), "member:\n    --restart always\n(");
        container("on-failure", "SIGTERM", compose(), oneshot()).passes("");
        container("always", "SIGTERM", compose(), oneshot()).passes("").omits("stop signal");
    }

    #[test]
    fn container_with_an_unknown_owner_gets_only_a_note() {
        container("no", "", json!({}), None).notes("--restart always\n    --stop-signal SIGTERM");
    }

    #[test]
    fn disabled_docker_hides_no_other_warning() {
        let with = |policy| {
            let container = OwnedContainer {
                details: details(json!({"HostConfig": {"RestartPolicy": {"Name": policy}}})),
                unit: None,
                disabled_docker: Some(Unit {
                    name: "docker.service".into(),
                    ..unit(Boot::Disabled)
                }),
                is_podman: false,
            };
            after(|scene| scene.seen.startup = Startup::Container(Box::new(container)))
        };
        let findings =
            with("always").warns(Cause::MemberNotEnabled, "`systemctl enable docker.service`");
        assert!(findings.summary.next_start.starts_with("docker.service is not enabled"));
        with("no").are(&[Warning(Cause::NotRestarted), Warning(Cause::MemberNotEnabled)]);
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
