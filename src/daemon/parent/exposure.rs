//! Watches whether the local Alertmanager is outside the overlay, and keeps the rules of `strict`
//! up to date.

use crate::alertmanager::observe::sockets::Sockets;
use crate::alertmanager::strict::{self, Confinement};
use crate::config::model::Config;
use crate::config::strict::Strict;
use crate::deployment::Deployment;
use crate::health::warning::{Outside, Warning};
use crate::overlay::StrictRules;

/// The sockets in hushwire's own network namespace (`here`), and in the interface's namespace if
/// that is a different one (`there`).
#[derive(Clone, PartialEq, Eq)]
pub(super) struct NamespaceSockets {
    pub(super) here: Sockets,
    pub(super) there: Option<Sockets>,
}

impl NamespaceSockets {
    /// Returns the sockets in the namespace of the interface.
    pub(super) fn in_interface_netns(&self) -> &Sockets {
        self.there.as_ref().unwrap_or(&self.here)
    }

    /// Returns the cookies of the TCP listeners in hushwire's own namespace.
    fn listeners_here(&self) -> Vec<u64> {
        self.here.tcp.iter().map(|socket| socket.cookie).collect()
    }
}

#[derive(Default)]
pub(super) struct Exposure {
    deployment: Deployment,
    /// The sockets for which the rules were last derived.
    last_sockets: Option<NamespaceSockets>,
    /// The socket cookies of the listeners that already existed when hushwire started.
    initial_listeners: Option<Vec<u64>>,
    /// The socket cookies of the host's listeners, recorded while the member was on the overlay.
    /// They belong to other programs, so they cause no warning after the member has exited.
    unrelated_listeners: Vec<u64>,
    own_confinement: Confinement,
    interface_confinement: Confinement,
    /// True if the expected member does not listen on its overlay address, but something listens on
    /// the gossip port at the wildcard address or another non-loopback address.
    is_member_replaced: bool,
    /// The warning to show if the member does not listen on the overlay, and a gossip port is open
    /// outside the overlay.
    warning: Option<Warning>,
}

impl Exposure {
    pub(super) fn new(deployment: Deployment) -> Self {
        Self { deployment, ..Self::default() }
    }

    pub(super) fn outside_warning(&self, outside: Outside) -> Warning {
        Warning::outside(outside, &self.deployment)
    }

    /// Returns the rules of `strict` for hushwire's own namespace and for the interface's
    /// namespace, in that order. Returns `None` if no socket has changed since the last call.
    pub(super) fn update(
        &mut self,
        config: &Config,
        shares_netns: bool,
        observed: &NamespaceSockets,
    ) -> Option<[Option<StrictRules>; 2]> {
        if self.last_sockets.as_ref() == Some(observed) {
            return None;
        }
        self.last_sockets = Some(observed.clone());

        let expects_member = config.interface.has_alertmanager;
        let own = strict::in_own_namespace(config, shares_netns);
        let is_here = expects_member && observed.there.is_none();
        let here = self.own_confinement.update(&own, config, &observed.here, is_here);
        let interface_strict = if config.is_strict() { Strict::Namespace } else { Strict::Off };
        let there = self.interface_confinement.update(
            &interface_strict,
            config,
            observed.in_interface_netns(),
            expects_member,
        );

        let sockets = observed.in_interface_netns();
        let own = config.own_gossip();
        let is_member_missing =
            expects_member && !sockets.tcp.iter().any(|socket| Some(socket.address) == own);
        self.is_member_replaced = is_member_missing
            && sockets.tcp.iter().any(|socket| {
                socket.address.port() == config.gossip_port() && !socket.address.ip().is_loopback()
            });

        self.initial_listeners.get_or_insert_with(|| observed.listeners_here());
        if is_member_missing {
            let confined = if observed.there.is_some() { &there } else { &here };
            self.warning = self.explain_missing_member(config, observed, confined.as_ref());
        } else {
            self.unrelated_listeners = observed.listeners_here();
            self.warning = None;
        }
        Some([here, there])
    }

    /// Returns a warning if a socket suggests that the member gossips outside the overlay.
    ///
    /// `confined` has the rules of `strict` in the interface's namespace.
    fn explain_missing_member(
        &self,
        config: &Config,
        observed: &NamespaceSockets,
        confined: Option<&StrictRules>,
    ) -> Option<Warning> {
        let sockets = observed.in_interface_netns();
        let is_elsewhere = observed.there.is_some();
        if !is_elsewhere
            && sockets.gossiping().any(|socket| strict::is_address_gone(socket.address))
        {
            return Some(self.outside_warning(Outside::OutdatedAddress));
        }

        if let Some(socket) = strict::outside_overlays(sockets, config).first() {
            let is_confined = confined.is_some_and(|rules| rules.users.contains(socket.uid));
            let predates_start =
                self.initial_listeners.iter().flatten().any(|cookie| *cookie == socket.cookie);
            return Some(match is_confined {
                true if predates_start => Warning::not_attached_yet(),
                true => self.outside_warning(Outside::CutOff),
                false => self.outside_warning(Outside::Plaintext),
            });
        }

        if is_elsewhere {
            // Look for a gossip port on the host too. Docker may have published it for an
            // Alertmanager container that hushwire does not know.
            let mut on_host = strict::outside_overlays(&observed.here, config);
            on_host.retain(|socket| !self.unrelated_listeners.contains(&socket.cookie));
            return on_host.first().map(|socket| Warning::port_on_host(socket.address));
        }

        match config.strict {
            Strict::Users(_) => self.own_confinement.other_port(config).map(Warning::other_port),
            Strict::Off | Strict::Namespace => None,
        }
    }

    /// Makes the next update derive the rules again, because a reload has changed the
    /// configuration.
    pub(super) fn invalidate(&mut self) {
        self.last_sockets = None;
        self.own_confinement.forget_users();
    }

    /// Returns the warning for the log and the status.
    pub(super) fn warning(&self) -> Option<Warning> {
        self.warning.clone()
    }

    /// Like [`Self::warning`], for use when `strict` has recently refused gossip.
    pub(super) fn warning_after_refused_gossip(&self) -> Option<Warning> {
        // Refused gossip proves what the sockets alone cannot: that `strict` cuts the member off
        // from a cluster, or that a TLS listener is an Alertmanager. So it justifies a stronger
        // warning.
        let is_unexplained =
            self.warning.as_ref().is_none_or(|known| *known == Warning::not_attached_yet());
        if self.is_member_replaced && is_unexplained {
            return Some(self.outside_warning(Outside::CutOff));
        }
        self.warning.clone()
    }
}
