//! Another pod of the StatefulSet: tells whether it is plain, and exchanges a state with it.
//!
//! No state may pass between two pods with hushwire. Such a pod has its gossip port on the overlay,
//! or closed while it runs alone. During `--migrate` that port is open, but the pod is a member of
//! our cluster.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use super::plan::Plan;
use crate::alertmanager::flags::{self, Flags};
use crate::alertmanager::memberlist::{self, Alive, State};
use crate::alertmanager::observe::api::{self, Api};

/// The timeout for one exchange with a gossip port.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// A NetworkPolicy may drop connections to the API, and yet allow gossip.
const API_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A pod that may be plain.
pub(super) struct Sibling {
    /// `None` if it does not gossip, like the operator's single replica, or only with TLS.
    gossip: Option<SocketAddr>,
    label: String,
    /// Its API, if that has shown that the pod is plain.
    api: Option<Api>,
}

impl Sibling {
    /// Inspects a pod, without asking for its state. Returns `None` if it has hushwire.
    ///
    /// # Errors
    /// `PermissionDenied` if its API is protected, `Unsupported` if there is no telling whether it
    /// has hushwire, and another kind if its name does not resolve.
    pub(super) fn find(name: &str, plan: &Plan) -> io::Result<Option<Self>> {
        let addresses: Vec<_> = (name, plan.gossip_port).to_socket_addrs()?.collect();
        let is_own_family = |address: &&SocketAddr| address.is_ipv4() == plan.own_api.is_ipv4();
        let gossip = addresses.iter().find(is_own_family).or(addresses.first());
        let gossip = *gossip.ok_or(ErrorKind::NotFound)?;

        let address = SocketAddr::new(gossip.ip(), plan.own_api.port());
        let api = TcpStream::connect_timeout(&address, API_CONNECT_TIMEOUT)
            .map_err(|_| ErrorKind::NotFound.into())
            .and_then(|_| api::query(address));
        let api = match api {
            Ok(api) => api,
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {
                return Err(io::Error::new(error.kind(), format!("its API {error}")));
            }
            Err(_) => {
                let label = plan.label.clone();
                return Ok(Some(Self { gossip: Some(gossip), label, api: None }));
            }
        };

        let flags = api.flags();
        // The rollout may change the cluster label.
        let label = flags.as_ref().map_or_else(|| plan.label.clone(), Flags::label);
        if api.cluster_status() == "disabled" {
            let unknown = || io::Error::new(ErrorKind::Unsupported, "its API hides its flags");
            let is_plain = !is_launched_alone(&flags.ok_or_else(unknown)?);
            return Ok(is_plain.then_some(Self { gossip: None, label, api: Some(api) }));
        }
        if api.members().iter().any(|(member, _)| plan.overlay.contains(&member.ip())) {
            return Ok(None);
        }

        // Another address may be of an overlay that we don't know, as during a renumbering.
        let is_plain = api.advertised().is_some_and(|advertised| advertised.ip() == gossip.ip());
        let gossip = flags.is_none_or(|flags| !flags.has_tls()).then_some(gossip);
        Ok(Some(Self { gossip, label, api: is_plain.then_some(api) }))
    }

    /// Returns true if the pod's API has not shown it to be plain, and it is one of these members.
    pub(super) fn is_among(&self, members: &Alive) -> bool {
        let Some(gossip) = self.gossip.filter(|_| self.api.is_none()) else { return false };
        TcpStream::connect_timeout(&gossip, TIMEOUT).is_ok()
            && members.iter().any(|(_, name)| memberlist::ping(gossip, &self.label, name, TIMEOUT))
    }

    /// Returns the pod's state. If its gossip port refuses, that is only the silences of its API.
    pub(super) fn state(&self, retention: Duration) -> Option<State> {
        self.swap(&State::default()).or_else(|| {
            let silences = self.api.as_ref()?.silences().ok()?;
            Some(State::of_silences(&silences, retention))
        })
    }

    /// Gives the pod a state, and returns true if it has accepted it.
    pub(super) fn give(&self, state: &State) -> bool {
        // Send the state only to a port that has answered as a member with this label.
        self.swap(&State::default()).and_then(|_| self.swap(state)).is_some()
    }

    fn swap(&self, state: &State) -> Option<State> {
        memberlist::swap(self.gossip?, &self.label, state, TIMEOUT).ok()
    }
}

/// Returns true if these are the flags that the launcher gives a member without an overlay.
///
/// The operator's single replica has the same listen flag, but not last, and beside a peer flag.
fn is_launched_alone(flags: &Flags) -> bool {
    flags.addresses() == flags::alone() && flags.ends_with_listen_flag()
}
