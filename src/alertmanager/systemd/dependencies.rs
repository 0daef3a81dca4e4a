//! Finds the dependencies through which a unit stops with hushwire, or cannot start without it.
//!
//! systemd is asked, because a dependency can also come from a link, a generator or another unit.

use std::path::{Path, PathBuf};

use super::settings::Settings;
use crate::config::DEFAULT_NAME;
use crate::sys::systemd::systemctl;

/// The settings that stop a unit together with another, or keep it from starting without that unit.
const KINDS: [&str; 5] = ["Requires", "Requisite", "BindsTo", "PartOf", "StopPropagatedFrom"];
/// For each of [`KINDS`], the property of the other unit that lists who has that setting.
const REVERSE_KINDS: [&str; 5] =
    ["RequiredBy", "RequisiteOf", "BoundBy", "ConsistsOf", "PropagatesStopTo"];

/// The setting `kind=target` of a unit, where the target belongs to hushwire.
pub(crate) struct Dependency {
    pub(crate) unit: String,
    pub(crate) kind: &'static str,
    pub(crate) target: String,
}

impl Dependency {
    /// Returns the link that creates this dependency, as after `systemctl add-requires`.
    pub(crate) fn link(&self) -> Option<PathBuf> {
        let path = |root| format!("{root}/systemd/system/{}.requires/{}", self.unit, self.target);
        let mut paths = ["/etc", "/run"].map(path).into_iter();
        paths.find(|path| Path::new(path).is_symlink()).map(PathBuf::from)
    }
}

/// Returns a dependency on hushwire that a unit has, directly or through other units.
pub(crate) fn on_hushwire(unit: &str) -> Option<Dependency> {
    let properties = format!("--property={}", KINDS.join(","));
    let mut units = vec![unit.to_owned()];
    let mut next = 0;
    while let Some(unit) = units.get(next).cloned() {
        next += 1;
        // If systemd does not respond, it cannot stop anything for us either.
        let shown = systemctl(&["show", &properties, "--", &unit]).unwrap_or_default();
        let settings = Settings::parse_properties(&shown);
        for kind in KINDS {
            for target in settings.words(kind) {
                if is_ours(&target) {
                    return Some(Dependency { unit, kind, target });
                }
                if !units.contains(&target) {
                    units.push(target);
                }
            }
        }
    }
    None
}

/// Returns the dependencies on hushwire of all active units, whatever those units run.
pub(crate) fn of_active_units() -> Vec<Dependency> {
    let properties = format!("--property=Id,{}", REVERSE_KINDS.join(","));
    let device = format!("*{DEFAULT_NAME}.device");
    // If systemd does not respond, it cannot stop anything for us either.
    let shown = systemctl(&["show", "--all", &properties, "--", "hushwire*", &device]);

    let mut found = Vec::new();
    for settings in shown.unwrap_or_default().split("\n\n").map(Settings::parse_properties) {
        let target = settings.value("Id").unwrap_or_default();
        for (kind, reverse) in KINDS.into_iter().zip(REVERSE_KINDS) {
            for unit in settings.words(reverse) {
                if !is_ours(&unit) && is_active(&unit) {
                    found.push(Dependency { unit, kind, target: target.to_owned() });
                }
            }
        }
    }
    found
}

/// Returns true if a unit runs, or is about to.
fn is_active(unit: &str) -> bool {
    let state = systemctl(&["show", "--value", "--property=ActiveState", "--", unit]);
    state.is_ok_and(|state| !["inactive", "failed", "deactivating"].contains(&state.trim()))
}

/// Returns true if a line of a unit file sets a dependency on hushwire.
pub(crate) fn is_in_line(line: &str) -> bool {
    let settings = Settings::parse(line);
    KINDS.iter().flat_map(|kind| settings.words(kind)).any(|unit| is_ours(&unit))
}

/// Returns true for hushwire's units, and for the device unit of its default interface.
fn is_ours(unit: &str) -> bool {
    unit.starts_with("hushwire")
        || unit.strip_suffix(".device").is_some_and(|path| path.ends_with(DEFAULT_NAME))
}
