//! Another pod of the StatefulSet: tells whether it is outside the member's cluster, and exchanges
//! a state with it.
//!
//! Between two pods with hushwire, a state may only pass through the tunnel. Such a pod has its
//! gossip port on the overlay, or closed while it runs alone. During `--migrate` that port is open
//! at the pod's address too, but the pod is a member of our cluster.
#![cfg_attr(
    not(test),
    deny(clippy::unwrap_used, clippy::expect_used, clippy::indexing_slicing, clippy::panic)
)]

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::Once;
use std::time::Duration;

use super::plan::{Plan, Replica};
use crate::alertmanager::flags::{self, Flags};
use crate::alertmanager::memberlist::{self, Alive, State};
use crate::alertmanager::observe::api::{self, Api};
use crate::alertmanager::silence::Silence;
use crate::launcher::log::warn;

/// The timeout for one exchange with a gossip port.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// A NetworkPolicy may drop connections to one port, and yet allow another.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// A pod that may be outside the member's cluster.
pub(super) struct Sibling {
    /// `None` if it does not gossip, like the operator's single replica, or only with TLS.
    gossip: Option<SocketAddr>,
    /// Its cluster label is one of these.
    labels: Vec<String>,
    kind: Kind,
}

enum Kind {
    /// This API has shown that the pod has no hushwire.
    Plain(Box<Api>),
    /// The pod has hushwire and another label, so its gossip port is on the overlay.
    OtherLabel,
    /// Nothing has shown whether the pod has hushwire.
    Unknown,
}

impl Sibling {
    /// Inspects a pod. Returns `None` if it has hushwire, and runs alone or has the member's label.
    ///
    /// # Errors
    /// `PermissionDenied` if its API is protected, `Unsupported` if there is no telling whether it
    /// has hushwire, and another kind if its name does not resolve.
    pub(super) fn find(replica: &Replica, plan: &Plan) -> io::Result<Option<Self>> {
        let addresses: Vec<_> = (&*replica.name, plan.gossip_port).to_socket_addrs()?.collect();
        let is_own_family = |address: &&SocketAddr| address.is_ipv4() == plan.own_api.is_ipv4();
        let gossip = addresses.iter().find(is_own_family).or(addresses.first());
        let gossip = *gossip.ok_or(ErrorKind::NotFound)?;

        let address = SocketAddr::new(gossip.ip(), plan.own_api.port());
        match listens(address).then(|| api::query(address)) {
            Some(Ok(api)) => Self::with_api(api, gossip, plan),
            Some(Err(error)) if error.kind() == ErrorKind::PermissionDenied => {
                Err(io::Error::new(error.kind(), format!("its API {error}")))
            }
            _ => Ok(Self::without_api(gossip, replica.on_overlay, plan)),
        }
    }

    fn with_api(api: Api, gossip: SocketAddr, plan: &Plan) -> io::Result<Option<Self>> {
        let flags = api.flags();
        // The rollout may change the cluster label.
        let labels =
            flags.as_ref().map_or_else(|| plan.likely_labels(), |flags| vec![flags.label()]);
        if api.cluster_status() == "disabled" {
            let unknown = || io::Error::new(ErrorKind::Unsupported, "its API hides its flags");
            let is_plain = !is_launched_alone(&flags.ok_or_else(unknown)?);
            return Ok(is_plain.then(|| Self {
                gossip: None,
                labels,
                kind: Kind::Plain(api.into()),
            }));
        }

        let is_on_overlay = |address: &SocketAddr| plan.overlay.contains(&address.ip());
        if api.members().iter().any(|(member, _)| is_on_overlay(member)) {
            let gossip = api.advertised().filter(is_on_overlay);
            let label = match flags {
                Some(flags) => Some(flags.label()),
                None => gossip.and_then(|gossip| find_label(gossip, plan)),
            };
            return Ok(gossip
                .zip(label)
                .and_then(|(at, label)| Self::if_other_label(at, label, plan)));
        }

        // Another address may be of an overlay that we don't know, as during a renumbering.
        let is_plain = api.advertised().is_some_and(|advertised| advertised.ip() == gossip.ip());
        let gossip = flags.is_none_or(|flags| !flags.has_tls()).then_some(gossip);
        let kind = if is_plain { Kind::Plain(api.into()) } else { Kind::Unknown };
        Ok(Some(Self { gossip, labels, kind }))
    }

    /// Inspects a pod that is starting, or whose API a NetworkPolicy closes.
    fn without_api(gossip: SocketAddr, overlay: Option<SocketAddr>, plan: &Plan) -> Option<Self> {
        let peer =
            overlay.filter(|at| listens(*at)).and_then(|at| Some((at, find_label(at, plan)?)));
        match peer {
            // The overlay address is a guess, so it must not hide a plain pod.
            Some((at, label)) if label != plan.label || !listens(gossip) => {
                Self::if_other_label(at, label, plan)
            }
            _ => Some(Self {
                gossip: Some(gossip),
                labels: plan.likely_labels(),
                kind: Kind::Unknown,
            }),
        }
    }

    fn if_other_label(gossip: SocketAddr, label: String, plan: &Plan) -> Option<Self> {
        (label != plan.label).then(|| Self {
            gossip: Some(gossip),
            labels: vec![label],
            kind: Kind::OtherLabel,
        })
    }

    /// Returns the words for the log that say why and how a state is exchanged with the pod.
    pub(super) fn describe(&self) -> &'static str {
        match self.kind {
            Kind::OtherLabel => "which has another cluster label, through the tunnel",
            Kind::Plain(_) | Kind::Unknown => "which has no hushwire, in plaintext",
        }
    }

    /// Returns true if the pod is of unknown kind, and is one of these members.
    pub(super) fn is_among(&self, members: &Alive) -> bool {
        let (Kind::Unknown, Some(gossip), Some(label)) =
            (&self.kind, self.gossip, self.labels.first())
        else {
            return false;
        };
        TcpStream::connect_timeout(&gossip, TIMEOUT).is_ok()
            && members.iter().any(|(_, name)| memberlist::ping(gossip, label, name, TIMEOUT))
    }

    /// Returns the pod's state. If its gossip port refuses, that is only the silences of its API.
    pub(super) fn state(&mut self, retention: Duration) -> Option<State> {
        self.pull().or_else(|| match &self.kind {
            Kind::Plain(api) => Some(state_of(&api.silences().ok()?, retention)),
            Kind::OtherLabel | Kind::Unknown => None,
        })
    }

    /// Gives the pod a state, and returns true if it has accepted it.
    pub(super) fn give(&mut self, state: &State) -> bool {
        // Send the state only to a port that has answered as a member with this label.
        self.pull().is_some() && self.labels.iter().any(|label| self.swap(label, state).is_some())
    }

    /// Returns the state of the gossip port, and keeps only the label with which it has answered.
    fn pull(&mut self) -> Option<State> {
        let pull = |label: &String| Some((label.clone(), self.swap(label, &State::default())?));
        let (label, state) = self.labels.iter().find_map(pull)?;
        self.labels = vec![label];
        Some(state)
    }

    fn swap(&self, label: &str, state: &State) -> Option<State> {
        memberlist::swap(self.gossip?, label, state, TIMEOUT).ok()
    }
}

/// Returns a state with the silences of an API, and warns once if it lacks any of them.
pub(super) fn state_of(silences: &[Silence], retention: Duration) -> State {
    static WARNING: Once = Once::new();
    let state = State::of_silences(silences, retention);
    let (all, skipped) = (silences.len(), silences.len().saturating_sub(state.silence_count()));
    if skipped > 0 {
        WARNING.call_once(|| {
            warn(&format!(
                "cannot copy {skipped} of {all} silences, which lack a matcher or a valid time: \
                 create them again"
            ));
        });
    }
    state
}

fn listens(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
}

/// Returns the likely label with which a gossip port on the overlay answers.
fn find_label(gossip: SocketAddr, plan: &Plan) -> Option<String> {
    let answers =
        |label: &String| memberlist::swap(gossip, label, &State::default(), TIMEOUT).is_ok();
    plan.likely_labels().into_iter().find(answers)
}

/// Returns true if these are the flags that the launcher gives a member without an overlay.
///
/// The operator's single replica has the same listen flag, but not last, and beside a peer flag.
fn is_launched_alone(flags: &Flags) -> bool {
    flags.addresses() == flags::alone() && flags.ends_with_listen_flag()
}
