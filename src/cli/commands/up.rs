//! `hushwire up` and `hushwire docker-plugin` run the parent, which starts `hushwire worker`.

use super::{Environment, Failure};
use crate::cli::Up;
use crate::cli::additions::UpOptions;
use crate::process::{self, Mode, Options, Service};

/// Runs the parent. `docker_plugin` enables the Docker network driver, overriding the configuration.
pub(super) fn run(
    arguments: &Up,
    added: &UpOptions,
    environment: &Environment,
    docker_plugin: bool,
) -> Result<(), Failure> {
    // Adopt the descriptors passed by systemd first, before another file can get one of their numbers.
    let service = Service::connect(&environment.service);
    let options = Options {
        config: arguments.file.path().to_owned(),
        docker_plugin,
        log_level: arguments.log_level.map(|level| level.to_string()),
        state_directory: environment.state_directory.clone(),
    };
    let mode = Mode {
        watch: (added.watch || added.sidecar).then(|| environment.config.clone()),
        is_sidecar: added.sidecar,
    };
    process::run_as(mode, options, service).map_err(Failure::from)
}

pub(super) fn run_worker(environment: &Environment) -> Result<(), Failure> {
    process::run_worker(&environment.config).map_err(Failure::from)
}
