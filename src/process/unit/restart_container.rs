//! Restarts Alertmanager's container during an uninstall, and checks the outcome.
//!
//! A systemd unit that owns the container mistakes the restart for an exit, and may stop or delete
//! the container. So success is never reported without a check.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use crate::alertmanager::systemd::systemctl;
use crate::container::engine::Details;
use crate::sys::command;

/// The `inspect` template for the fields of [`Details`] that Docker and podman print identically.
const FORMAT: &str = r#"{"Name": {{json .Name}}, "State": {"Running": {{json .State.Running}}, "Restarting": {{json .State.Restarting}}}, "Config": {"Labels": {{json .Config.Labels}} } }"#;
/// How long to wait for the unit that owns the container to notice the restart, and to replace the
/// container.
const OWNER_DELAY: Duration = Duration::from_secs(5);
/// How many seconds to wait, after [`OWNER_DELAY`], for the owning unit to stop the container. Our
/// guides set a stop timeout of 30 s.
const MAX_STOP_SECONDS: u32 = 35;

/// Restarts a container whose launcher has no overlay address, and returns the outcome for the
/// operator.
pub(super) fn without_cluster(engine: &str, id: &str) -> String {
    let details = inspect(engine, id).ok();
    let name = details.as_ref().map_or(id, Details::name);
    let unit = details.as_ref().and_then(Details::podman_unit).filter(|unit| is_active(unit));

    let restarted = match unit {
        // Ignore the unit's dependencies, or `Wants=hushwire.service` would start hushwire again.
        Some(unit) => systemctl(&["restart", "--job-mode=ignore-requirements", "--", unit]),
        None => command::run(engine, &["restart", id]),
    };

    wait_for_owner();
    // Look the container up by name, because its owner may have replaced it. Check `restarting`
    // too, because Docker reports a container in a crash loop as running.
    let is_running =
        inspect(engine, name).is_ok_and(|Details { state, .. }| state.running && !state.restarting);
    let owner = match unit {
        Some(unit) => format!("`systemctl restart {unit}`"),
        None => "whatever owns it, such as `systemctl restart UNIT`".to_owned(),
    };
    let outcome = match (is_running, &restarted) {
        (true, Ok(_)) => format!(
            "restarted the container {name}.\nIts Alertmanager now runs alone, with its gossip port closed.\n\
             The launcher's --wait delays its start, so check that its API answers.\n\
             To rejoin its former cluster, recreate it without the launcher."
        ),
        (true, Err(_)) => format!(
            "the container {name} may still gossip, now in plaintext.\nRestart it with {owner}."
        ),
        (false, _) => format!(
            "the container {name} is not running, so it sends no pages.\nStart it with {owner}."
        ),
    };
    match restarted {
        Ok(_) => outcome,
        Err(error) => format!("{error}\n{outcome}"),
    }
}

/// Waits until a unit that owns the container has reacted to the restart.
fn wait_for_owner() {
    sleep(OWNER_DELAY);
    // Docker does not say which unit owns the container, so wait for any service that is stopping.
    let stopping = ["list-units", "--no-legend", "--type=service", "--state=deactivating"];
    for _ in 0..MAX_STOP_SECONDS {
        if systemctl(&stopping).unwrap_or_default().is_empty() {
            return;
        }
        sleep(Duration::from_secs(1));
    }
}

fn inspect(engine: &str, container: &str) -> io::Result<Details> {
    let report = command::run(engine, &["container", "inspect", "--format", FORMAT, container])?;
    Ok(serde_json::from_str(&report)?)
}

fn is_active(unit: &str) -> bool {
    systemctl(&["is-active", "--quiet", "--", unit]).is_ok()
}
