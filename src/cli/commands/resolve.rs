//! `hushwire resolve-endpoint`: resolves a host name. It first drops all privileges and its access
//! to keys, because its input comes from the network.

use std::path::PathBuf;

use clap::Args;

use super::{Environment, Failure};
use crate::cli::output::OutputError;
use crate::daemon::resolver::{self, sandbox};

/// Resolve a host name; `up` and `doctor` run this for each DNS lookup
#[derive(Debug, Default, Args)]
pub(crate) struct ResolveArgs {
    /// The host name to resolve
    pub(crate) name: String,
    /// A file that the resolver must not be able to read
    #[arg(long)]
    pub(crate) key_file: Vec<PathBuf>,
}

pub(super) fn run(arguments: &ResolveArgs, environment: &Environment) -> Result<(), Failure> {
    sandbox::enter(&arguments.key_file, &environment.config).map_err(Failure::failed)?;

    let name = &arguments.name;
    if resolver::print(name, &mut std::io::stdout()).map_err(OutputError)? {
        return Ok(());
    }
    Err(Failure::failed(format_args!("{name} has no address, or no name server answers")))
}
