//! `hushwire resolve-endpoint`: prints the addresses of a name. It gives up all rights first: its answers come from the
//! network.

use std::io::Write;

use rustix::thread::CapabilitySet;

use super::Failure;
use crate::process::resolver;
use crate::sys::sandbox;

pub(super) fn run(name: &str, out: &mut dyn Write) -> Result<(), Failure> {
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Failure::failed)?;
    sandbox::only_read().map_err(Failure::failed)?;
    if resolver::print(name, out)? {
        return Ok(());
    }
    Err(Failure::failed(format_args!("{name} has no address, or no name server answers")))
}
