//! The errors with which hushwire exits. Each names the failure, its cause and a fix.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use crate::config;
use crate::control::uapi::BindError;
use crate::deployment::{Advice, Deployment};
use crate::overlay;
use crate::sys::sandbox::SandboxError;

const NO_RIGHT_TO_ENTER: &str = "another network namespace needs CAP_SYS_ADMIN, and a \
    container's also needs CAP_SYS_PTRACE, which this hushwire does not have";
const DROP_IN: &str = "`hushwire attach docker:NAME` gives them to the service, as does the drop-in \
    hushwire.service.d/container.conf";

/// The reason why hushwire cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The configuration has errors.
    #[error(transparent)]
    Configuration(#[from] config::Errors),
    /// The configuration has errors that only the worker can find, because it reads the keys.
    #[error("{0}")]
    Refused(String),
    /// Another hushwire on this machine already uses one of the configured addresses.
    #[error("{0}")]
    Taken(String),
    /// The worker has failed, and has logged the reason.
    #[error("the worker has exited ({0}); its last line in the log has the reason")]
    Worker(ExitStatus),
    /// The worker has not read its keys within this time.
    #[error(
        "the worker has not read its keys within {} s; check the files that the configuration names",
        .0.as_secs()
    )]
    Silent(Duration),
    /// The control socket cannot be created.
    #[error(transparent)]
    Control(BindError),
    /// The underlay port cannot be opened. The error names the port and the fix.
    #[error("{0}")]
    Underlay(io::Error),
    /// The metrics port cannot be opened. The error names the port and the fix.
    #[error("{0}")]
    Metrics(io::Error),
    /// The overlay interface or its firewall cannot be created.
    #[error(transparent)]
    Overlay(overlay::Error),
    /// The interface belongs in another network namespace, but a capability for that is missing.
    #[error("{NO_RIGHT_TO_ENTER}: {DROP_IN}")]
    NoRightToEnter,
    /// Privileges cannot be dropped.
    #[error(transparent)]
    Sandbox(SandboxError),
    /// The descriptor that this environment variable names is not the expected TUN or socket.
    #[error("{0}: {1}")]
    Adopt(&'static str, io::Error),
    /// The system refused a basic resource, such as a thread.
    #[error("cannot set up {0}: {1}")]
    Start(&'static str, io::Error),
    /// The last interface of the network namespace was removed, because its container has exited.
    #[error(
        "{0}, the last interface of this network namespace, was removed, because its container has \
         exited; if that container restarts, a restart policy brings hushwire back, but if it was \
         replaced, deploy the sidecar again"
    )]
    Stranded(String),
    /// The packet loop has stopped, which is a bug.
    #[error("the packet loop stopped unexpectedly, which is a bug: please report the lines above")]
    PacketLoop,
}

impl Error {
    /// Returns the error message, with the fix that applies to this deployment.
    pub(crate) fn describe(&self, deployment: &Deployment) -> String {
        match self {
            Self::Control(error) => error.describe(deployment),
            Self::NoRightToEnter => {
                format!("{NO_RIGHT_TO_ENTER}: {}", Advice::EnterNetns.or(deployment, DROP_IN))
            }
            _ => self.to_string(),
        }
    }

    /// Returns true if the configuration file is invalid, or needs a capability that this process
    /// can never get.
    ///
    /// After any other error, the same file may work later.
    pub(crate) fn is_caused_by_file(&self) -> bool {
        self.lacks_capability() || matches!(self, Self::Configuration(_) | Self::Refused(_))
    }

    /// Returns true if another process is using the port or the socket. That process may be about
    /// to exit.
    pub(crate) fn is_in_use(&self) -> bool {
        match self {
            Self::Underlay(error) => error.kind() == io::ErrorKind::AddrInUse,
            Self::Control(error) => matches!(error, BindError::InUse(_)),
            _ => false,
        }
    }

    /// Returns true if this process lacks a capability that the configuration file needs.
    pub(crate) fn lacks_capability(&self) -> bool {
        matches!(self, Self::NoRightToEnter)
    }

    /// Returns the exit code: 2 for configuration errors, the worker's own code if the worker has
    /// failed, and 1 otherwise.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Configuration(_) | Self::Refused(_) | Self::Taken(_) => 2,
            Self::Worker(status) => {
                status.code().and_then(|code| code.try_into().ok()).unwrap_or(1)
            }
            _ => 1,
        }
    }
}
