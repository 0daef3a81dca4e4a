//! Checks of this machine: hushwire itself, its configuration, interface and firewall, and the clock.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use super::{Finding, Seen};
use crate::config::Interface;
use crate::control::uapi::ClientError;
use crate::health::status::{InterfaceStatus, STRAY_WARNING, Status};
use crate::overlay;
use crate::text::wrap::duration;

pub(super) const FIREWALL_HOLDS: &str = "the firewall keeps gossip in the overlay";

/// The smallest step of the clock that counts. hushwire needs a moment to make its socket.
const CLOCK_STEP: Duration = Duration::from_secs(10);

/// Returns the first reason why hushwire does not run.
pub(super) fn why_it_does_not_run(seen: &Seen, error: &ClientError) -> Finding {
    // With a configuration that worked before, it starts all the same.
    if let (Some(errors), None) = (&seen.errors, &seen.config) {
        return configuration(&errors.to_string());
    }
    if let Err(error) = File::options().read(true).write(true).open("/dev/net/tun") {
        let error = overlay::Error::NoTunDevice(error);
        return Finding::failed(&error.to_string(), "No TUN device");
    }
    match overlay::has_firewall(&seen.interface) {
        Err(overlay::Error::Firewall(error)) if error.raw_os_error() == Some(libc::EPERM) => {
            let error = overlay::Error::Firewall(error);
            Finding::failed(&error.to_string(), "No right to change the network")
        }
        Err(error) => Finding::failed(&error.to_string(), "No nf_tables"),
        Ok(false) => Finding::failed(
            "hushwire does not run, and its firewall table is missing: gossip may leave \
             unencrypted; start it, or run `hushwire firewall`",
            "No firewall table",
        ),
        Ok(true) => Finding::failed(&error.to_string(), "Not running"),
    }
}

/// Checks the machine of a running hushwire.
pub(super) fn check(seen: &Seen, status: &Status) -> Vec<Finding> {
    let Status { version, interface, .. } = status;
    let age = duration(status.time - status.started);
    let mut findings = vec![Finding::good(format!("hushwire {version} has run for {age}"))];
    if let Some(running) = &status.configuration {
        findings.push(match (&seen.errors, &running.problem) {
            (Some(errors), _) => configuration(&errors.to_string()),
            (None, Some(_)) => Finding::failed(
                "hushwire runs with an earlier configuration; run `hushwire reload`",
                "Configuration",
            ),
            (None, None) => match &running.refusal {
                Some(reason) => Finding::failed(
                    &format!(
                        "the last reload was refused: {}; then run `hushwire reload` again",
                        reason.replace("; ", ", ")
                    ),
                    "Configuration",
                ),
                None => Finding::good(format!("{} has no errors", running.path.display())),
            },
        });
        let others = running.conflicts.iter().filter(|it| !seen.conflicts.contains(it));
        // `stray.rs` names the member instead.
        let conflicts = seen.conflicts.iter().chain(others).filter(|it| *it != STRAY_WARNING);
        findings.extend(conflicts.map(|conflict| Finding::failed(conflict, "Configuration")));
        let unsaved = running.unsaved.iter();
        findings.extend(unsaved.map(|problem| Finding::failed(problem, "Configuration")));
    }
    if seen.public_key.as_ref().is_some_and(|key| *key != interface.public_key) {
        findings.push(Finding::failed(
            "hushwire still has the private key of its last start, and the file has another one; run `hushwire reload`",
            "Old key",
        ));
    }
    let addresses: Vec<_> = interface.address.iter().map(|it| it.addr().to_string()).collect();
    let (name, addresses) = (&interface.name, addresses.join(" and "));
    findings.push(match interface.attached {
        true => {
            Finding::good(format!("{name} is up with {addresses}{}", describe_missing(interface)))
        }
        false => Finding::failed(&format!("{name} is not up: {}", interface.detail), "Interface"),
    });
    if status.configuration.is_some() {
        findings.push(match overlay::has_firewall(name) {
            _ if !seen.allows_gossip() => Finding::failed(
                "[filter] does not allow all gossip; allow the TCP and the UDP port of Alertmanager's \
                 cluster",
                "Filter",
            ),
            Ok(true) => firewall(seen),
            Ok(false) => Finding::failed(
                "the firewall table is missing; look at the log of hushwire, which installs it again",
                "No firewall table",
            ),
            Err(_) => Finding::not_checked("firewall not checked: run this as root".into()),
        });
    }
    for setting in seen.config.iter().flat_map(|config| missing_forwarding(&config.interface)) {
        let text = format!(
            "this machine does not forward packets to the networks behind it; run `sysctl {setting}=1`"
        );
        findings.push(Finding::failed(&text, "Forwarding"));
    }
    findings.push(match clock_was_set_back(seen, status) {
        None => Finding::good("the clock was not set back".into()),
        Some(step) => Finding::failed(
            &format!(
                "the clock was set back by {}; set it right, or run `hushwire reload` on the peers \
                 after the next start here",
                duration(step.as_secs_f64())
            ),
            "Clock",
        ),
    });
    findings
}

/// Returns the kernel's settings without which nobody reaches the networks behind this machine.
pub fn missing_forwarding(interface: &Interface) -> Vec<&'static str> {
    let settings = [("net.ipv4.ip_forward", true), ("net.ipv6.conf.all.forwarding", false)];
    let is_missing = |(setting, is_ipv4): &(&str, bool)| {
        let path = Path::new("/proc/sys").join(setting.replace('.', "/"));
        interface.behind.iter().any(|network| network.addr().is_ipv4() == *is_ipv4)
            && fs::read_to_string(path).is_ok_and(|value| value.trim() == "0")
    };
    // The interface may be in a namespace with other settings.
    let settings = settings.iter().filter(|it| interface.netns.is_none() && is_missing(it));
    settings.map(|(setting, _)| *setting).collect()
}

/// Returns which addresses the interface does not have, if there are any.
fn describe_missing(interface: &InterfaceStatus) -> String {
    let missing: Vec<_> = interface.missing.iter().map(|it| it.addr().to_string()).collect();
    match missing.is_empty() {
        true => String::new(),
        false => format!(", without {}: IPv6 is disabled", missing.join(" and ")),
    }
}

/// Returns the finding for a firewall table that is there, with advice if it can close more.
fn firewall(seen: &Seen) -> Finding {
    let others = overlay::addresses_of_others(overlay::is_hushwires);
    let others: Vec<_> = others.iter().map(|(address, _)| *address).collect();
    let advice = seen.config.as_ref().and_then(|config| config.proposal(&others));
    let cure = advice.map(|advice| format!("for machines that the file lacks as well: {advice}"));
    Finding { cure, ..Finding::good(FIREWALL_HOLDS.into()) }
}

/// Returns the failure of a configuration with errors, with the first one.
fn configuration(errors: &str) -> Finding {
    let first = errors.lines().next().unwrap_or_default().replace("; ", ", ");
    Finding::failed(&format!("{first}; `hushwire check` shows all errors"), "Configuration")
}

/// Returns by how much the clock was set back since hushwire read or stored its configuration.
///
/// The monotonic clock tells the age of the worker, which has started just after the configuration was read, or later.
#[expect(clippy::disallowed_methods, reason = "the clock itself is checked")]
fn clock_was_set_back(seen: &Seen, status: &Status) -> Option<Duration> {
    let changed = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    let age = Duration::try_from_secs_f64(status.time - status.started).unwrap_or_default();
    let loaded = status.configuration.as_ref().map_or(0.0, |running| running.loaded);
    let loaded = Duration::try_from_secs_f64(loaded).unwrap_or_default();
    let earliest = changed(&seen.kept).max(Some(SystemTime::UNIX_EPOCH + loaded + age))?;
    earliest.duration_since(SystemTime::now()).ok().filter(|step| *step >= CLOCK_STEP)
}
