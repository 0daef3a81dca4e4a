//! Refuses an address, a subnet or a port that is new to the overlay, if this machine already uses
//! it for something else. The admins' VPN may have the guides' subnet and port.
//!
//! `up` tests only the addresses, because a start must not depend on who is logged in.

use std::path::Path;

use super::Environment;
use crate::config::Errors;
use crate::config::model::Config;
use crate::control::uapi::{ClientError, fetch_status};
use crate::process::{InService, LastKnownGood};

/// Refuses the first conflict of a configuration, which the service will read at `service_path`.
pub(super) fn refuse_conflict(
    config: &Config,
    service_path: &Path,
    environment: &Environment,
) -> Result<(), Errors> {
    // The file may be the operator's copy of the one with which hushwire runs.
    let status = fetch_status(&config.interface.name);
    let running = status.as_ref().ok().and_then(|status| status.configuration.as_ref());
    let is_running = running.is_some() || matches!(status, Err(ClientError::Silent(..)));
    let path = running.map_or(service_path, |running| &running.path);
    let in_service =
        InService::read(&LastKnownGood::of(path, environment.state_directory.as_deref()));
    // A hushwire without a writable state directory is in service, but has no record of it.
    if is_running && in_service.is_empty() {
        return Ok(());
    }

    in_service.refuse_real_address(config)
}
