//! The errors with which hushwire exits. Each names the failure, its cause and a fix.

use std::fmt;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use crate::config;
use crate::control::uapi::BindError;
use crate::overlay;
use crate::sys::sandbox::SandboxError;

/// The reason why hushwire cannot start or continue.
#[derive(Debug)]
pub enum Error {
    /// The configuration has errors.
    Configuration(config::Errors),
    /// The configuration has errors that only the worker can find, because it reads the keys.
    Refused(String),
    /// Another hushwire on this machine has an address of the configuration.
    Taken(String),
    /// The worker has failed, and has logged the reason.
    Worker(ExitStatus),
    /// The worker has not read its keys within this time.
    Silent(Duration),
    /// The control socket cannot be created.
    Control(BindError),
    /// The underlay port cannot be opened. The error names the port and the fix.
    Underlay(io::Error),
    /// The metrics port cannot be opened. The error names the port and the fix.
    Metrics(io::Error),
    /// The network driver's socket cannot be created.
    Driver(BindError),
    /// The overlay interface or its firewall cannot be created.
    Overlay(overlay::Error),
    /// The interface belongs in another network namespace, but a capability for that is missing.
    NoRightToEnter,
    /// Docker's network driver needs a capability that is missing.
    NoRightForDocker,
    /// Privileges cannot be dropped.
    Sandbox(SandboxError),
    /// The descriptor in this environment variable is not of the right kind.
    Adopt(&'static str, io::Error),
    /// The system refused a basic resource, such as a thread.
    Start(&'static str, io::Error),
    /// The last interface of the network namespace was removed, because its container has exited.
    Stranded(String),
    /// The packet loop has stopped, which is a bug.
    PacketLoop,
}

impl Error {
    /// Returns true if the configuration file is invalid, or needs a capability that this process can never get.
    ///
    /// After any other error, the same file may work later.
    pub(crate) fn is_caused_by_file(&self) -> bool {
        self.lacks_capability() || matches!(self, Self::Configuration(_) | Self::Refused(_))
    }

    /// Returns true if another process has the port or the socket. It may be about to exit.
    pub fn is_in_use(&self) -> bool {
        match self {
            Self::Underlay(error) => error.kind() == io::ErrorKind::AddrInUse,
            Self::Control(error) => matches!(error, BindError::InUse(_)),
            _ => false,
        }
    }

    /// Returns true if this process lacks a capability that the configuration file needs.
    pub(crate) fn lacks_capability(&self) -> bool {
        matches!(self, Self::NoRightToEnter | Self::NoRightForDocker)
    }

    /// Returns the exit code: 2 for errors in the configuration, that of a failed worker, or 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Configuration(_) | Self::Refused(_) | Self::Taken(_) => 2,
            Self::Worker(status) => {
                status.code().and_then(|code| code.try_into().ok()).unwrap_or(1)
            }
            _ => 1,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Configuration(errors) => errors.fmt(f),
            Self::Refused(error) | Self::Taken(error) => f.write_str(error),
            Self::Worker(status) => write!(f, "the worker has exited ({status}); its last line in the log has the reason"),
            Self::Silent(time) => write!(
                f,
                "the worker has not read its keys within {} s; check the files that the configuration names",
                time.as_secs()
            ),
            Self::Control(error) => error.fmt(f),
            Self::Underlay(error) | Self::Metrics(error) => error.fmt(f),
            Self::Driver(BindError::InUse(path)) => write!(
                f,
                "another hushwire serves {}; a machine has one network driver: stop that one, or remove \
                 `plugin = true` from [docker]",
                path.display()
            ),
            Self::Driver(error) => write!(f, "network driver: {error}"),
            Self::Overlay(error) => error.fmt(f),
            Self::NoRightForDocker => f.write_str(
                "`plugin = true` in [docker] needs CAP_SYS_ADMIN, which this hushwire does not have: remove that \
                 line, and on machines with Docker use hushwire.service.d/docker-plugin.conf",
            ),
            Self::NoRightToEnter => f.write_str(
                "another network namespace needs CAP_SYS_ADMIN, and that of a container CAP_SYS_PTRACE as well, which \
                 this hushwire does not have: start it again as root, or see hushwire.service.d/container.conf",
            ),
            Self::Sandbox(error) => error.fmt(f),
            Self::Adopt(variable, error) => write!(f, "{variable}: {error}"),
            Self::Start(resource, error) => write!(f, "cannot set up {resource}: {error}"),
            Self::Stranded(interface) => write!(
                f,
                "{interface}, the last interface of this network namespace, was removed, because its container has \
                 exited; start hushwire again in the new container (a restart policy does that)"
            ),
            Self::PacketLoop => f.write_str(
                "the packet loop stopped unexpectedly, which is a bug: please report the lines above",
            ),
        }
    }
}

impl std::error::Error for Error {}

impl From<config::Errors> for Error {
    fn from(errors: config::Errors) -> Self {
        Self::Configuration(errors)
    }
}
