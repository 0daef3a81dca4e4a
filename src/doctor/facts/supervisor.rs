//! The facts that `doctor` learns from the `hushwire run` process, beyond those that the listening
//! sockets show.

use std::net::SocketAddr;
use std::path::PathBuf;

use super::alertmanager::Files;
use crate::alertmanager::flags::Flags;

#[derive(Default)]
pub(crate) struct Supervisor {
    /// True if it is not root, and lacks `CAP_NET_ADMIN`.
    pub(crate) is_unprivileged: bool,
    /// True if it lacks `CAP_KILL`, which it needs to signal an Alertmanager that runs as another
    /// user.
    pub(crate) cannot_signal: bool,
    /// The flags of its Alertmanager; `None` if Alertmanager is not running.
    pub(crate) flags: Option<Flags>,
    /// True if the launcher has closed Alertmanager's gossip port.
    pub(crate) is_member_alone: bool,
    /// Another program that listens on the gossip port, unless the probe of Alertmanager has
    /// already found it.
    pub(crate) port_holder: Option<PortHolder>,
    /// The Alertmanager flags that the operator has given. Set only during the first deploy of a
    /// migration, in which `hushwire run` has `--migrate=listen`.
    pub(crate) first_deploy_flags: Option<Flags>,
    pub(crate) files: Files,
    /// The key files that Alertmanager's user can read.
    pub(crate) readable_keys: Vec<PathBuf>,
}

pub(crate) struct PortHolder {
    /// The name of the listening process, if visible.
    pub(crate) program: Option<String>,
    pub(crate) address: SocketAddr,
}
