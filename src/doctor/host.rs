//! Checks of this machine: hushwire itself, its configuration, keys, interface and firewall table,
//! and the clock.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::container;
use super::facts::Facts;
use super::finding::{Check, THIS_MACHINE};
use super::recipe::Recipe;
use crate::cause::{Cause, Context};
use crate::config::model::Keys;
use crate::config::{Errors, Interface};
use crate::control::uapi::{ClientError, fetch_preshared_keys};
use crate::deployment::platform::Platform;
use crate::deployment::{Advice, Deployment};
use crate::health::state::DaemonState;
use crate::health::status::{ConfigurationStatus, InterfaceStatus, Refusal, Status};
use crate::health::warning::Kind;
use crate::overlay;
use crate::process::drift::Drift;
use crate::process::unit::{self, Unit};
use crate::text::wrap::duration;

/// The smallest backward step of the clock that is reported. The margin allows for the time that
/// hushwire needs to start.
const CLOCK_STEP_THRESHOLD: Duration = Duration::from_secs(10);
const NO_FILE_FIX: &str = "copy the shared file there, or name another file with --config. If there is none yet, \
    create it with `hushwire init`, as the README shows";

/// Checks a machine on which hushwire does not answer, for the first reason why it cannot start.
pub(super) fn check_stopped(facts: &Facts, error: &ClientError, recipe: &Recipe) -> Vec<Check> {
    let ClientError::NotRunning { interface, start, .. } = error else {
        return vec![Check::failed_here(Cause::Unresponsive, &error.to_string())];
    };
    // The file's errors prevent a start only if there is no last good configuration.
    if let (Some(errors), None) = (&facts.errors, &facts.config) {
        return vec![invalid_file(errors)];
    }

    let not_running = Check::failed_here(Cause::NotRunning, interface).with_fix(format!(
        "start it with `{start}`, or name another interface with --interface{}",
        unit::without_systemd(start)
    ));
    // A permission error for an unprivileged user says nothing about the service.
    let is_root = rustix::process::geteuid().is_root();
    let is_evidence = |kind| is_root || kind != ErrorKind::PermissionDenied;
    if let Err(error) = File::options().read(true).write(true).open("/dev/net/tun")
        && is_evidence(error.kind())
    {
        let failure = Check::failed_here(Cause::NoTunDevice, &error.to_string());
        return vec![failure.with_fix(Platform::detect().tun_fix())];
    }

    let (failure, firewall) = match overlay::has_firewall(interface) {
        Ok(true) => (not_running, None),
        Ok(false) => (Check::failed_here(Cause::Unprotected, ""), None),
        Err(overlay::Error::Firewall(error)) if is_evidence(error.kind()) => {
            if error.kind() != ErrorKind::PermissionDenied {
                return vec![Check::failed_here(Cause::NoNftables, &error.to_string())];
            }
            let failure = Check::failed_here(Cause::NoNetAdmin, "");
            return vec![failure.with_fix(Platform::detect().net_admin_fix())];
        }
        Err(error) => (not_running, Some(firewall_not_checked(error))),
    };
    // A missing drop-in is reported elsewhere, and explains the failure. It explains conflicts too:
    // systemd holds the interface and the port while the service fails to start.
    if recipe.lacks_drop_in() {
        return Vec::from_iter(firewall);
    }

    let mut checks = vec![failure];
    checks.extend(firewall);
    for conflict in facts.conflicts.iter().filter(|it| !recipe.explains(it)) {
        checks.push(Check::failed_here(Cause::Conflict, &conflict.text));
    }
    checks
}

/// Checks a running hushwire, its files and its interface.
pub(super) fn check_running(
    facts: &Facts,
    status: &DaemonState,
    keys: Option<&Keys>,
    recipe: &Recipe,
) -> Vec<Check> {
    let interface = &status.interface;
    let has_new_key = facts.public_key.as_ref().is_some_and(|key| *key != interface.public_key);
    let mut checks = vec![check_version(status)];

    if let Some(running) = &status.configuration {
        checks.extend(check_file(facts, status, running, recipe, has_new_key));
        checks.extend(check_conflicts(facts, status, recipe));
        if let Some(unit) = Unit::find(&running.path).filter(Unit::is_disabled) {
            checks.push(Check::warning(Cause::NotEnabled, &unit.name));
        }
        if let Some(reason) = &running.unsaved {
            checks.push(Check::failed_here(Cause::NoFallback, reason));
        }
        if let Some(keys) = keys {
            checks.extend(check_preshared_keys(facts, status, keys));
        }
    }
    if has_new_key {
        checks.push(Check::failed_here(Cause::KeyNotReloaded, ""));
    }

    checks.extend(check_interface(facts, interface, recipe));
    checks
}

/// Checks the firewall table, the forwarding of packets and the clock.
pub(super) fn check_system(facts: &Facts, status: &Status) -> Vec<Check> {
    let mut checks = Vec::new();
    if status.configuration.is_some() {
        checks.push(check_firewall(facts, &status.interface.name));
    }
    if let Some(config) = &facts.config {
        for setting in missing_forwarding(&config.interface) {
            let fix = sysctl_fix(&format!("{setting}=1"), &facts.deployment);
            checks.push(Check::failed_here(Cause::NoForwarding, setting).with_fix(fix));
        }
    }

    checks.push(match clock_step(facts, status) {
        None => Check::passed("the clock was not set back since the configuration was loaded"),
        Some(step) => Check::failed_here(Cause::ClockSetBack, &duration(step.as_secs_f64())),
    });
    checks
}

/// Returns the conflicts of the file with this machine, and the warnings of the running hushwire.
fn check_conflicts(facts: &Facts, status: &DaemonState, recipe: &Recipe) -> Vec<Check> {
    // The checks of Alertmanager say more about a member outside the overlay.
    let warnings = status.warnings.iter();
    let warnings =
        warnings.filter(|warning| !matches!(warning.kind, Kind::Outside(_) | Kind::NoSocketList));

    let mut checks = Vec::new();
    for conflict in facts.conflicts.iter().chain(warnings).filter(|it| !recipe.explains(it)) {
        // Skip a conflict that the interface's check already reports, such as a missing container.
        if !status.interface.is_down_because_of(conflict) {
            checks.push(Check::failed_here(Cause::Conflict, &conflict.text));
        }
    }

    if status.warnings.iter().any(|warning| warning.kind == Kind::NoSocketList) {
        checks.push(Check::warning(Cause::NoSocketList, ""));
    }
    checks
}

/// Returns the disabled sysctls that forwarding to the networks behind this machine needs.
pub fn missing_forwarding(interface: &Interface) -> Vec<&'static str> {
    // The interface may be in a namespace with other settings.
    if interface.netns.is_some() {
        return Vec::new();
    }

    let mut missing = Vec::new();
    for (setting, is_ipv4) in
        [("net.ipv4.ip_forward", true), ("net.ipv6.conf.all.forwarding", false)]
    {
        let is_needed = interface.behind.iter().any(|network| network.addr().is_ipv4() == is_ipv4);
        let path = Path::new("/proc/sys").join(setting.replace('.', "/"));
        // A setting that cannot be read is not known to be off.
        if is_needed && fs::read_to_string(path).is_ok_and(|value| value.trim() == "0") {
            missing.push(setting);
        }
    }
    missing
}

/// Returns how to apply a setting such as `net.ipv4.ip_forward=1`, which each container has its own
/// copy of.
pub(crate) fn sysctl_fix(setting: &str, deployment: &Deployment) -> String {
    Advice::SetSysctl(setting).or(deployment, format!("run `sysctl {setting}`"))
}

fn check_version(status: &Status) -> Check {
    let (version, age) = (&status.version, duration(status.time - status.started));
    let check = Check::passed(format!(
        "hushwire {version} has run for {age} since its last start or reload"
    ));
    match env!("CARGO_PKG_VERSION") {
        installed if installed == version => check,
        installed => check.with_fix(format!("this binary is {installed}: a restart applies it")),
    }
}

/// Checks that the file is valid and loaded. Returns `None` if another failure says why it is not
/// loaded.
fn check_file(
    facts: &Facts,
    status: &Status,
    running: &ConfigurationStatus,
    recipe: &Recipe,
    has_new_key: bool,
) -> Option<Check> {
    if let Some(errors) = &facts.errors {
        return Some(invalid_file(errors));
    }

    let can_load = !recipe.lacks_drop_in();
    if running.problem.is_some() {
        can_load.then(|| Check::failed_here(Cause::RolledBack, ""))
    } else if let Some(Refusal::Delayed(reason)) = running.last_refusal() {
        let fix = "repair that disk; until then, the old configuration stays in service";
        Some(Check::diagnosed(Cause::NotReloaded, reason.to_owned(), fix.to_owned()))
    } else if let Some(reason) = &running.refusal {
        can_load.then(|| Check::failed_here(Cause::ReloadRefused, reason))
    } else if let Some(drift) = Drift::detect(status, facts.kept.parent()) {
        // Do not report the changed file if a new key is reported too: one reload fixes both.
        (can_load && !has_new_key).then(|| Check::failed(Cause::NotReloaded, drift.context()))
    } else {
        Some(Check::passed(format!("{} has no errors, and is loaded", running.path.display())))
    }
}

/// Returns the failure for an invalid file, with its first error.
fn invalid_file(errors: &Errors) -> Check {
    let text = errors.to_string();
    let problem = text.lines().next().unwrap_or_default();
    let failure = |detail: &str| Check::failed_here(Cause::InvalidFile, detail);
    match errors.first_hint() {
        _ if errors.is_missing_file() => failure(problem).with_fix(NO_FILE_FIX),
        // Put the hint into the message, because in a Kubernetes pod the fix is replaced with other
        // advice.
        Some(hint) => failure(&format!("{problem}: {hint}")),
        None => failure(problem),
    }
}

/// Returns a failure if the preshared keys in use are not those in the files.
fn check_preshared_keys(facts: &Facts, status: &Status, keys: &Keys) -> Option<Check> {
    let peers = &facts.config.as_ref()?.peers;
    // The reply has the private key too, so request it only if there is something to compare.
    if keys.preshared.iter().chain(keys.standby.values()).all(Option::is_none) {
        return None;
    }
    let Some([first_in_use, second_in_use]) = fetch_preshared_keys(&facts.interface) else {
        return Some(Check::skipped("preshared keys not checked: hushwire did not respond"));
    };

    let mut stale = Vec::new();
    for peer in &status.peers {
        let Ok(key) = peer.public_key.parse() else { continue };
        let block = peers.iter().zip(&keys.preshared).find(|(block, _)| block.has_key(&key));
        let first = block.and_then(|(_, preshared)| preshared.as_ref());
        let second = keys.standby.get(&key).and_then(Option::as_ref);

        let pairs = [first.zip(first_in_use.get(&key)), second.zip(second_in_use.get(&key))];
        if pairs.into_iter().flatten().any(|(in_file, in_use)| in_file != in_use) {
            stale.push(peer.label());
        }
    }
    if stale.is_empty() {
        return None;
    }

    let stale = stale.join(" and ");
    Some(Check::failed(Cause::PresharedKeyNotReloaded, Context::between(THIS_MACHINE, &stale)))
}

fn check_interface(facts: &Facts, interface: &InterfaceStatus, recipe: &Recipe) -> Option<Check> {
    if !interface.attached {
        return recipe.unless_explained(|| {
            let failure = Check::failed_here(Cause::NoInterface, &interface.detail);
            let fix = container::detached_fix(facts, interface);
            failure.with_fix(fix.unwrap_or_else(|| "hushwire retries by itself".to_owned()))
        });
    }

    let list = |all: &[ipnet::IpNet]| {
        all.iter().map(|it| it.addr().to_string()).collect::<Vec<_>>().join(" and ")
    };
    let mut message = format!("{} is up with {}", interface.name, list(&interface.address));
    if !interface.missing.is_empty() {
        message += &format!(", without {}: IPv6 is disabled", list(&interface.missing));
    }
    Some(Check::passed(message))
}

fn check_firewall(facts: &Facts, interface: &str) -> Check {
    match overlay::has_firewall(interface) {
        _ if !facts.allows_gossip() => return Check::failed_here(Cause::FilterBlocksGossip, ""),
        Ok(false) => return Check::failed_here(Cause::NoFirewallTable, ""),
        Err(error) => return firewall_not_checked(error),
        Ok(true) => {}
    }

    let check = Check::passed("the firewall table is installed");
    let others = overlay::addresses_of_others(overlay::is_hushwires);
    let others: Vec<_> = others.iter().map(|(address, _)| *address).collect();
    match facts.config.as_ref().and_then(|config| config.proposal(&others)) {
        Some(advice) => check.with_fix(format!("to cover machines that the file lacks: {advice}")),
        None => check,
    }
}

fn firewall_not_checked(error: overlay::Error) -> Check {
    let reason = match error {
        overlay::Error::Firewall(error) if error.kind() != ErrorKind::PermissionDenied => {
            error.to_string()
        }
        overlay::Error::Firewall(_) if rustix::process::geteuid().is_root() => {
            "this process cannot read it without CAP_NET_ADMIN".to_owned()
        }
        overlay::Error::Firewall(_) => "run this as root".to_owned(),
        other => other.to_string(),
    };
    Check::skipped(format!("firewall not checked: {reason}"))
}

/// Returns by how much the clock was set back since hushwire read or stored its configuration.
///
/// The current time should be at least the time of the load plus the worker's age. That age comes
/// from the monotonic clock, and the worker started after the load.
#[expect(clippy::disallowed_methods, reason = "the clock itself is checked")]
fn clock_step(facts: &Facts, status: &Status) -> Option<Duration> {
    // Without a last good copy, the time of the load is the only evidence.
    let stored = fs::metadata(&facts.kept).and_then(|file| file.modified()).ok();
    let age = Duration::try_from_secs_f64(status.time - status.started).unwrap_or_default();
    let loaded = status.configuration.as_ref().map_or(0.0, |running| running.loaded);
    let loaded = Duration::try_from_secs_f64(loaded).unwrap_or_default();

    let earliest = stored.max(Some(SystemTime::UNIX_EPOCH + loaded + age))?;
    earliest.duration_since(SystemTime::now()).ok().filter(|step| *step >= CLOCK_STEP_THRESHOLD)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn privileges_are_blamed_only_for_a_permission_error() {
        let message =
            |errno: Errno| firewall_not_checked(overlay::Error::Firewall(errno.into())).message;
        let denied = message(Errno::PERM);
        assert!(denied.ends_with("CAP_NET_ADMIN") || denied.ends_with("as root"), "{denied}");
        assert!(message(Errno::NOMEM).ends_with("(os error 12)"));
    }
}
