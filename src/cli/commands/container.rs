//! `hushwire follow-container`: reports the process of a container to `hushwire up`. It drops all
//! privileges first, because it parses responses from another daemon.

use std::io;
use std::path::PathBuf;

use clap::Args;
use rustix::thread::CapabilitySet;

use super::Failure;
use crate::config::Netns;
use crate::container::engine;
use crate::sys::sandbox;

/// Follow a container; `up` runs this for `netns`
#[derive(Debug, Default, Args)]
pub(crate) struct ContainerArgs {
    /// The socket of Docker or podman
    pub(crate) socket: PathBuf,
    /// The container, as in the configuration
    pub(crate) netns: String,
}

pub(super) fn run(arguments: &ContainerArgs) -> Result<(), Failure> {
    sandbox::drop_rights(CapabilitySet::empty()).map_err(Failure::failed)?;
    sandbox::only_read().map_err(Failure::failed)?;
    // The binary is run as /proc/self/exe, so `ps` would show the name `exe`. Nothing else depends
    // on the name.
    let _ = rustix::thread::set_name(c"hushwire");

    match Netns::parse(&arguments.netns, &arguments.socket).map_err(Failure::failed)? {
        Netns::Container(container) => {
            engine::follow(&container, io::stdin()).map_err(Failure::failed)
        }
        netns => Err(Failure::failed(format_args!("{netns} names no container"))),
    }
}
