//! The automatic drop-in for Debian's Alertmanager, which adds the overlay's flags to `$ARGS` at
//! each start.
//!
//! The drop-in does not change a unit that sets its own address flags. `hushwire attach` supersedes
//! the drop-in.

use std::ffi::OsString;
use std::path::Path;
use std::{fs, io};

use crate::alertmanager::flags::{Flags, LISTEN};
use crate::alertmanager::systemd::Service;
use crate::alertmanager::words;
use crate::sys::file;

pub(crate) const UNIT: &str = "prometheus-alertmanager.service";
pub(crate) const DEFAULTS: &str = "/etc/default/prometheus-alertmanager";
/// The environment file that the drop-in reads.
pub(crate) const GENERATED: &str = "/run/hushwire-alertmanager";

/// A comment that uninstalling version 0.3 left in the defaults file, together with an empty listen
/// address at the start of `$ARGS`.
const MARKER: &str = "# With hushwire, its flags replace";

/// Returns true if the drop-in gives a service the overlay's flags, or would do so if the service
/// had no record.
pub(crate) fn is_automatic(service: &Service) -> bool {
    service.name() == UNIT && (service.address_flag().is_none() || has_marker())
}

fn has_marker() -> bool {
    fs::read_to_string(DEFAULTS).is_ok_and(|text| text.lines().any(|line| line.starts_with(MARKER)))
}

/// Writes `$ARGS` to [`GENERATED`], with the flags from `overlay` in front, unless the operator has
/// set address flags.
pub(crate) fn write_args(mut args: &str, overlay: impl FnOnce() -> Vec<String>) -> io::Result<()> {
    if has_marker() {
        let rest = args.strip_prefix(&format!("{LISTEN}="));
        args = rest.filter(|rest| rest.is_empty() || rest.starts_with(' ')).unwrap_or(args);
    }

    let mut given: Vec<_> = words::unquoted(args).into_iter().map(OsString::from).collect();
    // If systemd does not respond, assume Debian's default command, which has no flags besides
    // `$ARGS`.
    if let Ok(service) = Service::load(UNIT) {
        given.extend(service.command().into_iter().map(OsString::from));
    }
    if !Flags::parse(&given).addresses().is_empty() {
        return Ok(());
    }

    let mut escaped = args.to_owned();
    for special in ['\\', '"', '$', '`'] {
        escaped = escaped.replace(special, &format!("\\{special}"));
    }
    let line = format!("ARGS=\"{} {escaped}\"\n", overlay().join(" "));
    file::replace(Path::new(GENERATED), line.as_bytes(), 0o644)
}
