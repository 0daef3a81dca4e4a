//! The observations of a `hushwire run`. Its process shows what the sockets alone do not.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::alertmanager::Files;
use crate::alertmanager::flags::Flags;

#[derive(Default)]
pub(crate) struct Supervisor {
    /// True if it is not root, and lacks `CAP_NET_ADMIN`.
    pub(crate) is_unprivileged: bool,
    /// True if it lacks `CAP_KILL`, which it needs for an Alertmanager of another user.
    pub(crate) cannot_signal: bool,
    /// The flags of its Alertmanager; `None` if that does not run.
    pub(crate) flags: Option<Flags>,
    /// True if the launcher has closed Alertmanager's gossip port.
    pub(crate) is_member_alone: bool,
    /// The listener that keeps that port closed, unless it is known already.
    pub(crate) port_holder: Option<PortHolder>,
    /// The operator's own flags, if it has `--migrate=listen`.
    pub(crate) first_deploy: Option<Flags>,
    pub(crate) files: Files,
    /// The key files that Alertmanager's user can read.
    pub(crate) readable_keys: Vec<PathBuf>,
}

pub(crate) struct PortHolder {
    /// The name of its process, if that is visible.
    pub(crate) program: Option<String>,
    pub(crate) address: SocketAddr,
}
