//! `hushwire follow-container`: reports the process of a container to `hushwire up`. It drops all privileges first,
//! because it parses responses from another daemon.

use std::io;

use rustix::thread::CapabilitySet;

use super::Failure;
use crate::cli;
use crate::config::Netns;
use crate::container::engine;
use crate::sys::sandbox;

pub(super) fn run(arguments: &cli::Container) -> Result<(), Failure> {
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Failure::failed)?;
    sandbox::only_read().map_err(Failure::failed)?;
    // The binary is run as /proc/self/exe, so `ps` would show the name `exe`.
    let _ = rustix::thread::set_name(c"hushwire");
    match Netns::parse(&arguments.netns, &arguments.socket).map_err(Failure::failed)? {
        Netns::Container(container) => {
            engine::follow(&container, io::stdin()).map_err(Failure::failed)
        }
        netns => Err(Failure::failed(format_args!("{netns} names no container"))),
    }
}
