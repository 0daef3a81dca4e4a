//! Finds the process of the member that the operator has named.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use super::container::AlertmanagerContainer;
use super::find_member;
use super::observe::discover::Process;
use super::systemd::{Service, record};
use crate::config::Netns;
use crate::config::netns::Container;
use crate::container::engine::Docker;
use crate::sys::systemd::is_booted;

/// The prefix of an argument that names a container instead of a unit.
pub(crate) const PREFIX: &str = "docker:";
const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) const SEVERAL: &str = "several Alertmanagers run; name one with --member";

/// Which Alertmanager is the member.
pub(crate) enum Target<'a> {
    /// The only Alertmanager on this machine.
    Any,
    Unit(&'a str),
    Container(Container),
}

/// Why one poll has no result.
pub(crate) enum PollError {
    /// The member may be starting.
    Transient(String),
    /// Waiting cannot help.
    Permanent(String),
}

impl<'a> Target<'a> {
    /// Parses the value of `--member`: a unit's name, or `docker:NAME`.
    pub(crate) fn parse(member: Option<&'a str>, docker_socket: &Path) -> Result<Self, String> {
        let Some(member) = member else { return Ok(Self::Any) };
        if !member.starts_with(PREFIX) {
            return Ok(Self::Unit(member));
        }
        match Netns::parse(member, docker_socket) {
            Ok(Netns::Container(container)) => Ok(Self::Container(container)),
            _ => Err(format!("{member:?} names no container; write docker:NAME")),
        }
    }

    /// Returns the member's process; `None` if it is certain that no member runs.
    ///
    /// `config_path` is the configuration file that hushwire's service uses.
    pub(crate) fn find(&self, config_path: &Path) -> Result<Option<Process>, PollError> {
        let (name, process, is_started, is_attached) = match self {
            Self::Any => return only_alertmanager(),
            Self::Unit(name) => {
                let service = match Service::load(name) {
                    Ok(service) => Some(service),
                    // A new machine has no such service yet.
                    Err(error) if error.kind() == ErrorKind::NotFound || !is_booted() => None,
                    Err(error) => return Err(PollError::Transient(error.to_string())),
                };
                let service = service.as_ref();
                (
                    (*name).to_owned(),
                    service.and_then(Service::alertmanager),
                    service.is_some_and(|service| !service.has_exited()),
                    service.is_some_and(|service| record::is_attached(service.name())),
                )
            }
            Self::Container(container) => {
                let found = Docker::new(&container.socket, DOCKER_TIMEOUT)
                    .and_then(|docker| docker.selected(&container.which))
                    .map_err(|error| PollError::Permanent(error.to_string()))?
                    .map(AlertmanagerContainer::new);
                let netns = Netns::Container(container.clone());
                (
                    netns.to_string(),
                    found.as_ref().and_then(|found| found.process),
                    found.as_ref().is_some_and(|found| found.details.pid().is_some()),
                    found.is_some_and(|found| found.is_prepared())
                        || Netns::read_beside(config_path, &container.socket) == Some(netns),
                )
            }
        };

        if process.is_some() {
            return Ok(process);
        }
        if is_started {
            return Err(PollError::Transient(format!(
                "{name} runs, but no Alertmanager runs in it"
            )));
        }
        match find_member::processes().first() {
            // Another Alertmanager runs, so the given name may be misspelled.
            Some(other) if !is_attached => Err(PollError::Permanent(format!(
                "{name} does not run, but {} does. If that is the member, name it instead; otherwise start {name} \
                 first",
                other.describe()
            ))),
            _ => Ok(None),
        }
    }
}

fn only_alertmanager() -> Result<Option<Process>, PollError> {
    match find_member::processes()[..] {
        [] => Ok(None),
        [only] => Ok(Some(only)),
        _ => Err(PollError::Permanent(SEVERAL.to_owned())),
    }
}
