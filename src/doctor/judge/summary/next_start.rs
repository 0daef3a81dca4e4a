//! Answers whether this member comes back, with its silences, after a crash or a reboot.

use super::super::check::Check;
use crate::deployment::Deployment;
use crate::doctor::facts::alertmanager::{Access, ExpectedMember, Files, Metrics};
use crate::doctor::facts::startup::{OwnedContainer, Startup, Unit};
use crate::doctor::facts::{Facts, Observations};
use crate::text;

pub(super) fn answer(facts: &Facts, seen: &Observations, checks: &[Check]) -> String {
    let mut risks = risks(checks);
    if seen.containers.member().is_some_and(|member| member.details.state.restarting) {
        risks.push("its container exits at each start".to_owned());
    }
    let mut unknown_items = Vec::new();
    match restart(&seen.startup) {
        Restart::NothingToAdd => {}
        Restart::Risky(risk) => risks.push(risk),
        // Kubernetes restarts every container of a StatefulSet.
        Restart::Unknown if matches!(facts.deployment, Deployment::Pod(_)) => {}
        Restart::Unknown => unknown_items.push("its restart policy"),
    }

    let listening = seen.alertmanager.member.as_ref().and_then(ExpectedMember::listening);
    let files = match &seen.supervisor {
        Some(supervisor) => Some(&supervisor.files),
        None => listening.map(|listening| &listening.files),
    };
    if files.is_some_and(|files| files.is_storage_hung) {
        risks.push("its storage does not respond".to_owned());
    } else if !files.is_some_and(is_storage_checked) {
        unknown_items.push("its storage");
    } else if has_unchecked_volumes(facts, seen) {
        unknown_items.push("whether its storage persists");
    }

    let metrics =
        listening.and_then(|listening| listening.api.as_ref().ok()?.metrics.as_ref().ok());
    let may_load_other_config =
        |files: &Files| files.replaced_configuration.is_some() || files.is_configuration_hung;
    if metrics.is_none() || files.is_some_and(may_load_other_config) {
        unknown_items.push("whether its configuration loads");
    } else if files.zip(metrics).is_some_and(|(files, metrics)| has_untried_change(files, metrics))
    {
        unknown_items
            .push("whether its configuration loads (the file has changed since its last load)");
    }

    match (risks.join("; "), text::list(&unknown_items)) {
        (risks, _) if risks.is_empty() && unknown_items.is_empty() => "no risk found".to_owned(),
        (risks, _) if unknown_items.is_empty() => risks,
        (risks, unknown_items) if risks.is_empty() => format!("unknown: {unknown_items}"),
        (risks, unknown_items) => format!("{risks}; unknown: {unknown_items}"),
    }
}

/// Returns the answer for a machine that has a tunnel, but no Alertmanager.
pub(super) fn without_member(checks: &[Check]) -> String {
    let risks = risks(checks);
    if risks.is_empty() { "this machine has no Alertmanager".to_owned() } else { risks.join("; ") }
}

fn risks(checks: &[Check]) -> Vec<String> {
    let mut risks: Vec<_> = checks.iter().filter_map(|check| check.risk.clone()).collect();
    risks.dedup();
    risks
}

enum Restart {
    /// Something restarts Alertmanager, or another check already reports that nothing does.
    NothingToAdd,
    /// Its unit does not restart Alertmanager after a crash. That may be intended, so only the
    /// summary reports it.
    Risky(String),
    Unknown,
}

fn restart(startup: &Startup) -> Restart {
    match startup {
        Startup::Unknown => Restart::Unknown,
        Startup::Service(unit) => restart_by_unit(unit),
        Startup::Container(container) => restart_of_container(container),
    }
}

fn restart_by_unit(unit: &Unit) -> Restart {
    match unit.restarts {
        Some(true) => Restart::NothingToAdd,
        Some(false) => Restart::Risky(format!("{} does not restart it after a crash", unit.name)),
        None => Restart::Unknown,
    }
}

fn restart_of_container(container: &OwnedContainer) -> Restart {
    let details = &container.details;
    match &container.unit {
        // podman 5.8 and 6.1 ignore the restart policy after a SIGHUP; older versions obey it.
        Some(unit)
            if unit.restarts != Some(true) && container.is_podman && container.restarts() =>
        {
            Restart::Unknown
        }
        Some(_) if container.restarts() => Restart::NothingToAdd,
        Some(unit) if unit.restarts == Some(false) && details.has_restart_policy() => {
            Restart::NothingToAdd
        }
        Some(unit) => restart_by_unit(unit),
        None if details.is_orchestrated() => Restart::NothingToAdd,
        // podman applies a restart policy at boot only through an optional systemd unit.
        None if container.is_podman => Restart::Unknown,
        None if details.service().is_some() => Restart::NothingToAdd,
        None if container.restarts() && container.starts_at_boot() => Restart::NothingToAdd,
        None => Restart::Unknown,
    }
}

/// Returns true if the member is in a container whose mounts no rule has checked.
fn has_unchecked_volumes(facts: &Facts, seen: &Observations) -> bool {
    let is_in_container = matches!(seen.startup, Startup::Container(_))
        || facts.deployment == Deployment::Run { in_container: true };
    is_in_container && seen.containers.member().is_none()
}

/// Returns true if the configuration file has changed since Alertmanager has loaded it. A change
/// that Alertmanager has refused does not count, because that is already reported as a risk.
fn has_untried_change(files: &Files, metrics: &Metrics) -> bool {
    let times = files.configuration_changed_at.zip(metrics.loaded_at);
    !metrics.has_refused_reload && times.is_some_and(|(changed, loaded)| changed > loaded)
}

fn is_storage_checked(files: &Files) -> bool {
    files.storage.as_ref().is_some_and(|storage| !matches!(storage.access, Access::Unknown))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use serde_json::json;

    use super::super::super::scene::{Change, Scene, after, details, unit};
    use super::*;
    use crate::config::parser;
    use crate::doctor::facts::alertmanager::Storage;
    use crate::doctor::facts::startup::Boot;

    fn answer(change: impl FnOnce(&mut Scene)) -> String {
        after(change).summary.next_start
    }

    fn in_container(scene: &mut Scene, changes: serde_json::Value, is_podman: bool) {
        scene.container();
        let container = OwnedContainer {
            details: details(changes),
            unit: None,
            disabled_docker: None,
            is_podman,
        };
        scene.seen.startup = Startup::Container(Box::new(container));
    }

    #[test]
    fn no_risk_is_found_only_if_everything_was_checked() {
        assert_eq!(answer(|_| ()), "no risk found");
        assert_eq!(answer(|scene| in_container(scene, json!({}), false)), "no risk found");

        let cases: &[(Change, &str)] = &[
            (
                |scene| {
                    in_container(scene, json!({}), false);
                    scene.seen.containers.setup = None;
                },
                "whether its storage persists",
            ),
            (|scene| scene.seen.startup = Startup::Unknown, "its restart policy"),
            (|scene| in_container(scene, json!({}), true), "its restart policy"),
            (
                |scene| {
                    in_container(scene, json!({"Config": {"Labels": {}, "StopSignal": ""}}), false)
                },
                "its restart policy",
            ),
            (|scene| scene.listening().files.storage = None, "its storage"),
            (|scene| scene.api().metrics = Err(String::new()), "whether its configuration loads"),
            (
                |scene| scene.listening().files.replaced_configuration = Some("a".into()),
                "whether its configuration loads",
            ),
            (Scene::stop, "its restart policy, its storage and whether its configuration loads"),
        ];
        for (change, unknown) in cases {
            assert_eq!(answer(change), format!("unknown: {unknown}"));
        }
    }

    #[test]
    fn file_that_has_changed_since_its_load_is_unknown_without_a_warning() {
        let with = |changed_at, loaded_at| {
            let findings = after(|scene| {
                scene.listening().files.configuration_changed_at = changed_at;
                scene.metrics().loaded_at = loaded_at;
            });
            findings.are(&[]).summary.next_start
        };
        assert_eq!(
            with(Some(10.5), Some(10.25)),
            "unknown: whether its configuration loads (the file has changed since its last load)"
        );
        for (changed_at, loaded_at) in
            [(Some(10.25), Some(10.5)), (Some(10.5), None), (None, Some(10.5))]
        {
            assert_eq!(with(changed_at, loaded_at), "no risk found");
        }
    }

    #[test]
    fn only_a_unit_is_trusted_to_restart_a_container_of_podman() {
        let below = |restarts| {
            answer(|scene| {
                in_container(scene, json!({}), true);
                let Startup::Container(container) = &mut scene.seen.startup else { panic!() };
                container.unit = Some(Unit { restarts: Some(restarts), ..unit(Boot::Starts) });
            })
        };
        assert_eq!(below(true), "no risk found");
        assert_eq!(below(false), "unknown: its restart policy");
    }

    #[test]
    fn member_runs_alone_if_no_configuration_can_be_loaded() {
        let without = |errors, change: Change| {
            answer(|scene| {
                change(scene);
                scene.facts.errors = errors;
                scene.facts.config = None;
            })
        };
        let invalid = || parser::parse_for_all("[filter", Path::new("hushwire.toml")).err();
        let missing = || parser::load_for_all(Path::new("/nonexistent/hushwire.toml")).err();
        let alone = "so a restarted member runs alone";
        assert!(without(invalid(), |_| ()).ends_with(alone));
        assert!(without(invalid(), Scene::stop).ends_with(alone));
        assert!(without(missing(), |_| ()).ends_with(alone));
        assert!(without(missing(), Scene::stop).starts_with("unknown; "));
        let as_user = without(invalid(), |scene| scene.seen.host.is_unprivileged = true);
        assert!(as_user.ends_with("run this as root"));
    }

    #[test]
    fn disabled_unit_is_no_risk_after_a_rollback() {
        let findings = after(|scene| {
            scene.stop();
            scene.seen.host.disabled_unit = Some("hushwire".into());
            scene.seen.host.is_unused = true;
        });
        assert_eq!(findings.summary.next_start, "nothing is attached to hushwire");
        assert_eq!(findings.summary.members, "unknown; nothing is attached to hushwire");
    }

    #[test]
    fn restart_policy_of_a_pod_is_not_in_doubt() {
        let [.., sidecar, pod] = Deployment::all_but_hosts().map(|deployment| {
            answer(|scene| {
                scene.facts.deployment = deployment;
                scene.seen.startup = Startup::Unknown;
                scene.listening().files = Files::default();
            })
        });
        assert_eq!(sidecar, "unknown: its restart policy and its storage");
        assert_eq!(pod, "unknown: its storage");
    }

    #[test]
    fn each_risk_is_named() {
        let cases: &[(Change, &str)] = &[
            (|scene| scene.container().details.state.restarting = true, "exits at each start"),
            (
                |scene| {
                    scene.stop();
                    scene.seen.host.disabled_unit = Some("hushwire".into());
                },
                "hushwire is not enabled",
            ),
            (|scene| scene.setup().lacks_launcher = true, "its container cannot start again"),
            (
                |scene| {
                    scene.seen.startup = Startup::Container(Box::new(OwnedContainer {
                        details: details(json!({"Config": {"StopSignal": ""}})),
                        unit: Some(Unit { restarts: Some(false), ..unit(Boot::Starts) }),
                        disabled_docker: None,
                        is_podman: false,
                    }))
                },
                "stay down after a crash that follows a reload",
            ),
            (
                |scene| scene.metrics().has_refused_reload = true,
                "the configuration that it refused",
            ),
            (
                |scene| scene.seen.startup = Startup::Service(unit(Boot::Disabled)),
                "am.service is not enabled",
            ),
            (
                |scene| {
                    scene.seen.startup =
                        Startup::Service(Unit { restarts: Some(false), ..unit(Boot::Starts) })
                },
                "am.service does not restart it",
            ),
            (
                |scene| in_container(scene, json!({"Config": {"StopSignal": ""}}), false),
                "stay down after a crash",
            ),
            (
                |scene| scene.seen.host.disabled_unit = Some("hushwire".into()),
                "hushwire is not enabled",
            ),
            (
                |scene| {
                    scene.listening().files.storage =
                        Some(Storage { path: "a".into(), access: Access::DeniedToRoot })
                },
                "cannot save its silences",
            ),
            (
                |scene| scene.listening().files.is_storage_hung = true,
                "its storage does not respond",
            ),
            (|scene| scene.store_in(serde_json::json!([])), "not in a persistent volume"),
            (|scene| scene.container().details.config.stop_timeout = None, "a short stop timeout"),
            (
                |scene| scene.supervisor().cannot_signal = true,
                "a stop cannot save its silences; unknown: its storage",
            ),
        ];
        for (change, risk) in cases {
            let answer = answer(change);
            assert!(answer.contains(risk) && !answer.contains("no risk"), "{answer}");
        }
    }
}
