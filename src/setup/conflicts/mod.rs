//! The conflicts of a configuration with this machine: addresses, ports and names that are already
//! in use, and a live cluster that `strict` would split. `init`, `check` and `doctor` share this
//! list, and each decides what it refuses.
//!
//! A conflict is not an error in the file, which all machines share. Before first use it is an
//! error all the same, because nothing depends on hushwire yet, and the other program was there
//! first. `up` tests only the real addresses, so that a start never depends on who is logged in.

mod addresses;
mod host;
mod ports;

use std::path::Path;

use crate::config::Errors;
use crate::config::model::Config;
use crate::control::uapi::{ClientError, fetch_status};
use crate::daemon::{InService, LastKnownGood};
use crate::deployment::Deployment;
use crate::health::status::Status;
use crate::health::warning::{Kind, Warning};
use crate::pages::MIGRATION_PAGE;
use crate::readiness::live::split::split_by_strict;

/// What a conflict is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// An overlay address is a real address of this machine.
    RealAddress,
    Subnet,
    UdpPort,
    /// A port of the TCP fallback, or of the metrics.
    TcpPort,
    GossipPort,
    /// `strict` would split a cluster that gossips outside the overlay.
    LiveCluster,
    /// The interface's name, its namespace, and other interfaces in the overlay's range. None of
    /// these takes anything from another program, so none is ever an error.
    Host,
}

impl Subject {
    /// The subjects that need no request to an Alertmanager, and can be an error.
    pub(crate) const ADDRESSES_AND_PORTS: &[Self] =
        &[Self::RealAddress, Self::Subnet, Self::UdpPort, Self::TcpPort, Self::GossipPort];
    /// The subjects of the tunnel itself. The gossip port belongs to the member, so it is absent.
    pub(crate) const OF_TUNNEL: &[Self] =
        &[Self::RealAddress, Self::Subnet, Self::UdpPort, Self::TcpPort];
}

pub(crate) struct Conflict {
    pub(crate) subject: Subject,
    pub(crate) problem: String,
    /// `None` if the problem's text has the fix.
    fix: Option<String>,
    /// True if hushwire would take something that has never been in service here.
    pub(crate) is_error: bool,
    kind: Kind,
}

impl Conflict {
    fn error(subject: Subject, problem: String, fix: impl Into<String>) -> Self {
        Self { subject, problem, fix: Some(fix.into()), is_error: true, kind: Kind::Other }
    }

    fn warning(subject: Subject, Warning { kind, text }: Warning) -> Self {
        Self { subject, problem: text, fix: None, is_error: false, kind }
    }

    /// Returns the problem and its fix as one text.
    pub(crate) fn to_warning(&self) -> Warning {
        let fix = self.fix.iter().map(|fix| format!("; {fix}"));
        Warning::new(self.kind, self.problem.clone() + &fix.collect::<String>())
    }
}

/// Fails with the first conflict that is an error. `path` names the configuration.
pub(crate) fn refuse_errors(conflicts: &[Conflict], path: &Path) -> Result<(), Errors> {
    conflicts.iter().find(|conflict| conflict.is_error).map_or(Ok(()), |conflict| {
        Err(Errors::conflict(path, &conflict.problem, conflict.fix.as_deref().unwrap_or_default()))
    })
}

/// A configuration that is to be compared with this machine.
pub(crate) struct Proposal<'a> {
    config: &'a Config,
    /// The path at which the service will read the configuration.
    service_path: &'a Path,
    deployment: &'a Deployment,
    /// The hushwire that runs with the configuration's interface, or with that path.
    daemon: Option<&'a Status>,
    /// What has been in service; `None` if a hushwire runs but has saved no record of that.
    in_service: Option<InService>,
    /// True if the operator has said that the member is a container, which may not exist yet.
    expects_container: bool,
}

impl<'a> Proposal<'a> {
    pub(crate) fn new(
        config: &'a Config,
        service_path: &'a Path,
        state_directory: Option<&Path>,
        deployment: &'a Deployment,
    ) -> Self {
        let status = fetch_status(&config.interface.name);
        Self::with_status(config, service_path, state_directory, deployment, status.as_ref())
    }

    /// Like [`Self::new`], for a caller that has requested the interface's status already.
    pub(crate) fn with_status(
        config: &'a Config,
        service_path: &'a Path,
        state_directory: Option<&Path>,
        deployment: &'a Deployment,
        status: Result<&Status, &ClientError>,
    ) -> Self {
        let running = status.ok().and_then(|status| status.configuration.as_ref());
        let is_running = running.is_some() || matches!(status, Err(ClientError::Silent(..)));
        // The file may be the operator's copy of the one with which hushwire runs.
        let path = running.map_or(service_path, |running| &running.path);
        let saved = InService::read(&LastKnownGood::of(path, state_directory));
        let in_service = (!is_running || !saved.is_empty()).then_some(saved);
        Self {
            config,
            service_path,
            deployment,
            daemon: None,
            in_service,
            expects_container: false,
        }
    }

    /// Names the running hushwire, whose own interface and ports are no conflict.
    pub(crate) fn beside(self, daemon: Option<&'a Status>) -> Self {
        Self { daemon, ..self }
    }

    /// Disregards what has been in service, for a configuration that begins a new cluster.
    pub(crate) fn for_new_cluster(self) -> Self {
        Self { in_service: Some(InService::default()), ..self }
    }

    /// Says whether the member is known to be a container.
    pub(crate) fn for_container(self, expects_container: bool) -> Self {
        Self { expects_container, ..self }
    }

    /// Returns the conflicts about these subjects, in their order.
    pub(crate) fn conflicts(&self, subjects: &[Subject]) -> Vec<Conflict> {
        let mut found = Vec::new();
        for subject in subjects {
            match subject {
                Subject::RealAddress => found.extend(addresses::real_address(self)),
                Subject::Subnet => found.extend(addresses::used_subnet(self)),
                Subject::UdpPort => found.extend(ports::udp(self)),
                Subject::TcpPort => found.extend(ports::tcp(self)),
                Subject::GossipPort => found.extend(ports::gossip(self)),
                Subject::LiveCluster => found.extend(self.live_cluster()),
                Subject::Host => found.extend(host::conflicts(self)),
            }
        }

        // An address that is refused overlaps with the overlay too, which says nothing more.
        if found
            .iter()
            .any(|conflict| matches!(conflict.subject, Subject::RealAddress | Subject::Subnet))
        {
            found.retain(|conflict| {
                !matches!(conflict.kind, Kind::Overlap(_) | Kind::OpenNetwork(_))
            });
        }
        found
    }

    /// Fails with the first conflict about these subjects that is an error.
    pub(crate) fn refuse(&self, subjects: &[Subject]) -> Result<(), Errors> {
        refuse_errors(&self.conflicts(subjects), &self.config.path)
    }

    fn live_cluster(&self) -> Option<Conflict> {
        let split = split_by_strict(self.config, self.deployment)?;
        if split.is_guess || !self.is_new_on_host(InService::is_empty) {
            return Some(Conflict::warning(Subject::LiveCluster, Warning::other(split.warning())));
        }
        let fix = format!(
            "delete strict from the shared file: it turns itself on once all members have moved; see \
             {MIGRATION_PAGE}"
        );
        Some(Conflict::error(Subject::LiveCluster, split.problem, fix))
    }

    /// Returns true if the record of what has been in service is known, and `lacks` something.
    fn is_new(&self, lacks: impl FnOnce(&InService) -> bool) -> bool {
        self.in_service.as_ref().is_some_and(lacks)
    }

    /// Like [`Self::is_new`], but false under `run` and in a sidecar. They start with any valid
    /// file, so a refusal would be untrue there.
    fn is_new_on_host(&self, lacks: impl FnOnce(&InService) -> bool) -> bool {
        self.deployment.is_host() && self.is_new(lacks)
    }
}
