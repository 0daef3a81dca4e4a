//! This machine's Alertmanager as plain data. It is gathered once, and [`crate::readiness`] judges
//! it without further I/O.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::find_member::is_proxy;
use super::flags::Flags;
use super::memberlist::{Alive, Error};
use super::observe::discover::{self, Process};
use super::observe::observed::Observed;
use super::observe::{listeners, sockets};
use super::{membership, strict, survey};
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::config::model::Config;
use crate::control::uapi::fetch_label;
use crate::overlay;

/// What an Alertmanager of this machine shows of itself and of its cluster.
pub(crate) struct LocalMember {
    /// `None` if the process is hidden, as from a sidecar.
    pub(crate) process: Option<Process>,
    /// The result of [`Observed::age`].
    pub(crate) age: Option<Duration>,
    pub(crate) flags: Option<Flags>,
    /// The result of [`choose_label`].
    pub(crate) label: Option<String>,
    /// The address of its gossip port; `None` if the port is closed.
    pub(crate) gossip: Option<SocketAddr>,
    /// The user who owns the gossip socket; `None` if that is in another network namespace.
    pub(crate) uid: Option<u32>,
    pub(crate) api: ApiState,
    /// True if the port of the API is open. A member that is only slow to respond keeps its alerts.
    pub(crate) is_api_open: bool,
    /// The gossip address that it advertises, if its API shows that.
    pub(crate) advertised: Option<SocketAddr>,
    /// Its member list, from its API or else from its gossip port.
    pub(crate) listed: Result<Alive, Error>,
    /// The listed addresses that an interface of its namespace has.
    pub(crate) assigned: BTreeSet<SocketAddr>,
    /// The clients of a gossip port with TLS, if the API is not readable either. Such members keep
    /// their connections open, so the kernel shows them.
    pub(crate) tls_clients: Vec<IpAddr>,
    /// True if the installed rules of `strict` apply to its gossip port.
    pub(crate) is_covered_by_strict: bool,
    /// True if no interface has its gossip address any more.
    pub(crate) is_address_gone: bool,
    /// True if a proxy has the host's gossip port, while a listed member is outside the overlay.
    pub(crate) has_proxy_on_host: bool,
}

/// What the API of an Alertmanager reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApiState {
    Ready,
    Settling,
    /// The API requires a password or TLS.
    Protected,
    /// Alertmanager's process is visible, but its API does not respond.
    Silent,
    /// Alertmanager's process is not visible, and no API responds.
    NotFound,
}

/// Whether the API gets the password. A guess may be another team's Alertmanager, and must not.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    Member,
    Guess,
}

/// Returns the cluster label from the first source that has one: the user, Alertmanager's flags, or
/// the gossip that the daemon has seen on an interface. It sees none until a member has moved.
pub(crate) fn choose_label(
    given: Option<&str>,
    flags: Option<&Flags>,
    interface: Option<&str>,
) -> Option<String> {
    given.map(str::to_owned).or_else(|| flags.map(Flags::label)).or_else(|| fetch_label(interface?))
}

impl LocalMember {
    /// Observes a process in its network namespace; `None` if that cannot be entered.
    pub(crate) fn of_process(
        process: Process,
        trust: Trust,
        config: Option<&Config>,
    ) -> Option<Self> {
        Self::of_process_if(process, trust, config, |_| true)
    }

    /// Like [`Self::of_process`], but returns `None` until the API answers. Opening the API is the
    /// last step of a start, and the gossip port gets no request before it.
    pub(crate) fn of_started(
        process: Process,
        trust: Trust,
        config: Option<&Config>,
    ) -> Option<Self> {
        Self::of_process_if(process, trust, config, Observed::has_started)
    }

    fn of_process_if(
        process: Process,
        trust: Trust,
        config: Option<&Config>,
        is_wanted: fn(&Observed) -> bool,
    ) -> Option<Self> {
        let observe = if trust == Trust::Member { Observed::of_member } else { Observed::of };
        let gather =
            || Some(Self::of_observed(&Some(observe(process)).filter(is_wanted)?, config, None));
        let local = process.in_its_netns(gather)??;
        Some(Self { uid: local.uid.filter(|_| process.is_in_this_namespace()), ..local })
    }

    /// Observes the Alertmanager that accepts gossip on one of these overlay addresses, in the
    /// caller's network namespace. `label` is the user's choice.
    pub(crate) fn on_overlay(addresses: &[IpAddr], config: &Config, label: Option<&str>) -> Self {
        Self::of_observed(
            &Observed::on_overlay(addresses, config.gossip_port()),
            Some(config),
            label,
        )
    }

    /// Observes the Alertmanager of the caller's network namespace, whose process the caller may
    /// not inspect: from a sidecar, in the container of `run`, or without root.
    pub(crate) fn of_hidden(config: Option<&Config>, label: Option<&str>) -> Self {
        let may_be_it = |found: &Process| found.is_hidden() && found.other_container().is_none();
        let candidates = Vec::from_iter(discover::alertmanagers().filter(may_be_it));
        let only = candidates.first().filter(|_| candidates.len() == 1);

        let overlay = Vec::from_iter(config.and_then(Config::own_address));
        let port = config.map_or(DEFAULT_GOSSIP_PORT, Config::gossip_port);
        let observed = Observed::of_hidden(only.map(Process::flags), &overlay, port);
        let local = Self::of_observed(&observed, config, label);
        Self { age: local.age.or_else(|| only?.age()), ..local }
    }

    /// Completes an observation, in the same network namespace.
    pub(crate) fn of_observed(
        observed: &Observed,
        config: Option<&Config>,
        label: Option<&str>,
    ) -> Self {
        let (gossip, api) = (observed.gossip, ApiState::of(observed));
        let interface = config.map(|config| config.interface.name.as_str());
        let label = choose_label(label, observed.flags.as_ref(), interface);
        let socket = observed
            .listeners
            .iter()
            .find(|socket| socket.is_tcp && Some(socket.address) == gossip);
        let uid = socket.map(|socket| socket.uid);

        let hidden_port = gossip.filter(|_| observed.has_tls() && observed.api.is_err());
        let tls_clients =
            hidden_port.iter().flat_map(|gossip| sockets::clients(gossip.port())).collect();
        let listed = match (&observed.api, gossip) {
            (Ok(api), _) => Ok(api.members()),
            (Err(_), None) => Err(Error::Connect(ErrorKind::ConnectionRefused.into())),
            (Err(_), Some(_)) if observed.has_tls() && observed.is_protected() => Err(Error::Tls),
            (Err(_), Some(gossip)) => survey::list_of(listeners::local(gossip), label.as_deref()),
        };
        let addresses = || listed.iter().flatten().map(|(address, _)| *address);

        Self {
            process: observed.process,
            age: observed.age(),
            flags: observed.flags.clone(),
            label,
            gossip,
            uid,
            api,
            is_api_open: observed.is_api_open,
            advertised: observed.advertised(),
            assigned: addresses().filter(|address| membership::is_assigned(*address)).collect(),
            tls_clients,
            is_covered_by_strict: gossip.zip(config).is_some_and(|(gossip, config)| {
                let installed = || overlay::installed_strict(&config.interface.name).ok().flatten();
                !config.is_in_overlay(gossip.ip())
                    && installed().is_some_and(|users| strict::covers(&users, uid, gossip, config))
            }),
            is_address_gone: gossip.is_some_and(|gossip| {
                !gossip.ip().is_loopback() && strict::is_address_gone(gossip)
            }),
            has_proxy_on_host: config.is_some_and(|config| {
                addresses().any(|address| !config.is_in_overlay(address.ip()))
                    && proxy_holds_host_port(config.gossip_port())
            }),
            listed,
        }
    }

    /// Pings the other listed members at the addresses that they advertise, and returns those that
    /// do not answer. With TLS it sends nothing, because we have no certificate.
    pub(crate) fn ping_members(&self) -> Alive {
        let (Some(gossip), Ok(listed), false) = (self.gossip, &self.listed, self.has_tls()) else {
            return Alive::new();
        };
        let label = self.label.as_deref().unwrap_or_default();
        let ping = || survey::unreachable(listeners::local(gossip), listed, label);
        match self.process {
            Some(process) => process.in_its_netns(ping).unwrap_or_else(|| listed.clone()),
            None => ping(),
        }
    }

    /// Returns true if it listens on an overlay address, or advertises one.
    pub(crate) fn has_moved(&self, config: &Config) -> bool {
        self.gossip.iter().chain(&self.advertised).any(|address| config.is_in_overlay(address.ip()))
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.flags.as_ref().is_some_and(Flags::has_tls)
    }

    /// Returns the addresses in its `--cluster.peer` flags, as written.
    pub(crate) fn peer_flags(&self) -> Vec<String> {
        self.flags.as_ref().map(Flags::peers).unwrap_or_default()
    }

    /// Returns true if `strict` blocks its gossip. It may still list members that it reaches
    /// through the tunnel.
    pub(crate) fn is_cut_off(&self) -> bool {
        self.is_covered_by_strict && !self.has_tls()
    }

    /// Returns true if it lists another member, or has a connection from one.
    pub(crate) fn has_other_members(&self) -> bool {
        self.listed.as_ref().is_ok_and(|listed| listed.len() > 1) || !self.tls_clients.is_empty()
    }

    /// Returns true if it lists a member with an overlay address, which may be itself.
    pub(crate) fn lists_moved_member(&self, config: &Config) -> bool {
        self.listed.iter().flatten().any(|(address, _)| config.is_in_overlay(address.ip()))
    }
}

impl ApiState {
    pub(crate) fn of(observed: &Observed) -> Self {
        match observed.api.as_ref().map(|api| api.cluster_status()) {
            Ok("settling") => Self::Settling,
            Ok(_) => Self::Ready,
            Err(_) if observed.is_protected() => Self::Protected,
            Err(_) if observed.process.is_some() => Self::Silent,
            Err(_) => Self::NotFound,
        }
    }

    pub(crate) fn is_readable(self) -> bool {
        matches!(self, Self::Ready | Self::Settling)
    }

    /// Returns true if the API answers, if only to ask for a password or TLS.
    pub(crate) fn answers(self) -> bool {
        self.is_readable() || self == Self::Protected
    }
}

/// Returns true if a proxy listens on a port of the host. The calling thread may be in a
/// container's namespace.
fn proxy_holds_host_port(port: u16) -> bool {
    let on_host = Process { pid: std::process::id() }.in_its_netns(listeners::all);
    let on_port = on_host.into_iter().flatten().filter(|listener| listener.address.port() == port);
    on_port.filter_map(|listener| listener.process).any(is_proxy)
}
