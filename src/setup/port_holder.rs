//! Finds another program that holds the gossip port, and so keeps the member from listening on the
//! overlay.
//!
//! Call each function in the member's network namespace. A socket whose process we cannot see is
//! never reported.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use crate::alertmanager::find_member::is_proxy;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners::{self, Listener};
use crate::health::cause::{Cause, Context};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A process with a socket that conflicts with the member's gossip address.
pub(crate) struct PortHolder {
    pub(crate) process: Process,
    address: SocketAddr,
}

impl PortHolder {
    /// Returns the process that holds the gossip address `own`, unless the socket is the member's
    /// own gossip socket.
    pub(crate) fn find(
        listeners: &[Listener],
        own: SocketAddr,
        is_member: impl Fn(Process) -> bool,
    ) -> Option<Self> {
        listeners.iter().filter(|listener| listener.accepts(own)).find_map(|listener| {
            let process = listener.process?;
            // An Alertmanager that gossips elsewhere, or not at all, can have its API on this port.
            let is_api = process.is_alertmanager() && has_api_on(process, own.port());
            let is_other = is_api || !is_member(process);
            (is_other && covers_family(listener, own))
                .then_some(Self { process, address: listener.address })
        })
    }

    /// Returns true if the holder is a proxy, which may carry the gossip of a cluster that has not
    /// moved yet.
    pub(crate) fn is_proxy(&self) -> bool {
        is_proxy(self.process)
    }

    /// Says which process listens on which address.
    pub(crate) fn describe(&self) -> String {
        let Self { process, address } = self;
        let unit = process.unit().map(|unit| format!(", {unit}")).unwrap_or_default();
        format!("{} (PID {}{unit}) listens on {address}", process.name(), process.pid)
    }

    pub(crate) fn message(&self) -> String {
        Cause::PortInUse.message(Context { detail: &self.describe(), ..Context::default() })
    }

    pub(crate) fn fix(&self) -> String {
        let release = match self.is_proxy() {
            true => "If that proxy has carried the old gossip, remove this port from it instead",
            false => "Or move that listener to another port",
        };
        format!("{}. {release}", Cause::PortInUse.fix(Context::default()))
    }
}

fn has_api_on(alertmanager: Process, port: u16) -> bool {
    let flags = alertmanager.flags();
    flags.api_port() == Some(port) && flags.gossip_port() != Some(port)
}

/// Returns false for a listener on `[::]` that accepts only IPv6, if `own` is an IPv4 address.
fn covers_family(listener: &Listener, own: SocketAddr) -> bool {
    if !(listener.is_tcp && listener.address.is_ipv6() && own.is_ipv4()) {
        return true;
    }

    // The list of sockets does not show IPV6_V6ONLY, so test it by connecting over IPv4.
    let ipv4 = listeners::local(listener.address);
    let connected = TcpStream::connect_timeout(&ipv4, CONNECT_TIMEOUT);
    !connected.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
}
