//! The overlay that the parent keeps, with its sockets and its worker.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::Path;
use std::rc::Rc;

use ipnet::IpNet;
use rustix::fs::{MemfdFlags, memfd_create};

use super::child::Child;
use super::container;
use super::member::{self, MemberWatch};
use super::overlay_status::Standing;
use super::sockets::Sockets;
use crate::alertmanager::strict;
use crate::config::strict::Strict;
use crate::config::{self, Config, Errors, Mtu, Peer, Revoked, Rule};
use crate::container::driver::Endpoint;
use crate::health::status::{ConfigurationStatus, ParentStatus};
use crate::overlay::{self, Overlay, Place, Reconciler};
use crate::process::channel::{State, ToWorker};
use crate::process::clock;
use crate::process::error::Error;
use crate::sys::sandbox;

/// The MTU before the paths to the peers are known: a path of 1500 bytes over IPv6 carries such packets.
const UNKNOWN_PATH: u16 = 1420;

/// The text of a configuration without errors.
pub(super) struct Text {
    pub(super) text: String,
    /// The configuration for all machines.
    config: Config,
    strict: Strict,
    /// The problem of the file if this is not its text, but the last one that worked.
    pub(super) problem: Option<String>,
    /// Public keys that the file no longer has. No peer may use them.
    pub(super) revoked: Revoked,
    /// A file with the changes of `wg set` since the text was read, for the next worker. The parent does not read it.
    settings: OnceCell<OwnedFd>,
    hash: u64,
    /// The Unix time at which it was read.
    loaded: f64,
}

impl Text {
    /// Reads a text. `path` is that of the file.
    ///
    /// # Errors
    /// All errors, except those of keys.
    pub(super) fn read(text: String, path: &Path) -> Result<Self, Errors> {
        let (config, config::Additions { strict, .. }) = config::parse_with_additions(&text, path)?;
        let (hash, loaded) = (config::hash(&text), clock::unix_time());
        let (revoked, settings) = (Revoked::new(), OnceCell::new());
        Ok(Self { text, config, strict, problem: None, revoked, settings, hash, loaded })
    }

    /// Returns the file for the changes of `wg set`.
    pub(super) fn settings(&self) -> io::Result<BorrowedFd<'_>> {
        if self.settings.get().is_none() {
            let _ = self.settings.set(memfd_create("settings", MemfdFlags::CLOEXEC)?);
        }
        self.settings.get().map(AsFd::as_fd).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Returns the configuration for all machines, those included that the file no longer has.
    pub(super) fn for_all(&self) -> &Config {
        &self.config
    }

    /// Returns the configuration of the machine with this `[[peer]]` block.
    pub(super) fn for_block(&self, block: Option<usize>) -> Config {
        let mut config = self.config.clone().for_block(block);
        config.revoke(&self.revoked, None);
        config
    }
}

/// An overlay, its sockets, and the worker that serves it.
pub(super) struct Serving {
    /// `None` while it is replaced. Declared first, so that it ends first: it has copies of all descriptors.
    pub(super) worker: Option<Child>,
    pub(super) text: Rc<Text>,
    pub(super) config: Config,
    pub(super) reconciler: Reconciler,
    pub(super) sockets: Sockets,
    /// The container that has the interface.
    pub(super) container: Option<Endpoint>,
    /// The worker's summary of its peers; empty until packets can pass.
    pub(super) line: String,
    pub(super) standing: Standing,
    /// True once packets have passed with this configuration.
    pub(super) is_proven: bool,
    /// The reason why the last reload was refused. The log has all of it.
    pub(super) refusal: Option<String>,
    /// The reason why a start with a faulty file would not find this configuration.
    pub(super) unsaved: Option<String>,
    /// Addresses, names and ports of the configuration that other programs use.
    pub(super) conflicts: Vec<String>,
    /// Overlay addresses of peers to which packets leave by another interface.
    pub(super) astray: Vec<IpAddr>,
    pub(super) member: MemberWatch,
}

impl Serving {
    /// Returns an overlay that has no worker yet.
    pub(super) fn new(
        text: Rc<Text>,
        config: Config,
        reconciler: Reconciler,
        sockets: Sockets,
        container: Option<Endpoint>,
    ) -> Self {
        Self {
            worker: None,
            text,
            config,
            reconciler,
            sockets,
            container,
            line: String::new(),
            standing: Standing::default(),
            is_proven: false,
            refusal: None,
            unsaved: None,
            conflicts: Vec::new(),
            astray: Vec::new(),
            member: MemberWatch::default(),
        }
    }

    /// Changes to another overlay, in place of the present one, or beside it if the interface gets another name. `finish`
    /// is the last step.
    ///
    /// Returns the reconciler of the present overlay if that can be removed now.
    ///
    /// # Errors
    /// The other overlay cannot come up, but the present one can, and is declared again. This counts for a reload alone.
    pub(super) fn change_overlay(
        &mut self,
        wanted: Overlay,
        place: Place,
        is_reload: bool,
        finish: impl FnOnce() -> Result<(), Error>,
    ) -> Result<Option<Reconciler>, Error> {
        let must_work = is_reload && !matches!(self.reconciler.apply(), overlay::State::Down(_));
        let finish = |state| match state {
            overlay::State::Down(error) if must_work => Err(Error::Overlay(error)),
            _ => finish(),
        };
        let before = self.reconciler.overlay().clone();
        if before.interface == wanted.interface {
            let place_before = self.reconciler.place().clone();
            self.reconciler.declare(wanted, place);
            let result = finish(self.reconciler.apply());
            return match result {
                Ok(()) => Ok(None),
                Err(error) => {
                    self.reconciler.declare(before, place_before);
                    Err(error)
                }
            };
        }
        // Make the interface first: its name may be taken, and the firewall would interrupt the present overlay.
        let tun = match overlay::make_bare(&wanted.interface, wanted.mtu) {
            Err(error) if must_work => return Err(Error::Overlay(error)),
            made => made.ok(),
        };
        let mut other = Reconciler::new(wanted, place, tun);
        match finish(other.apply()) {
            Ok(()) => Ok(Some(std::mem::replace(&mut self.reconciler, other))),
            Err(error) => {
                other.remove();
                Err(error)
            }
        }
    }

    /// Declares the rules for `strict`, with the present uids of its users.
    pub(super) fn confine(&mut self, is_sidecar: bool) {
        let here = strict::confined(&self.text.strict, &self.config, is_sidecar);
        self.reconciler.confine(self.text.strict != Strict::Off, here);
    }

    /// Tells the worker if Alertmanager has started since the last call.
    pub(super) fn poll_alertmanager(&mut self, is_sidecar: bool) {
        let Some(own) = self.config.own_address() else { return };
        let list = || member::listeners((own, self.config.gossip_port()).into());
        let listeners = match self.reconciler.place() {
            Place::Own => list(),
            _ => self.reconciler.in_its_namespace(list).unwrap_or(Ok(Vec::new())),
        };
        if listeners.is_ok_and(|listeners| self.member.has_started(listeners)) {
            if let Some(worker) = &self.worker {
                worker.send(&ToWorker::AlertmanagerStarted, &[]);
            }
            // Its user may be new, or dynamic.
            self.confine(is_sidecar);
        }
    }

    /// Returns the state as one line.
    pub(super) fn line(&self) -> String {
        let name = &self.config.interface.name;
        let peers = if self.line.is_empty() { "starting" } else { &self.line };
        let detail = &self.standing.detail;
        let separator = if detail.is_empty() { "" } else { "; " };
        let refused = if self.refusal.is_some() { "; reload refused, see the log" } else { "" };
        let problem =
            if self.text.problem.is_some() { "; old configuration, see the log" } else { "" };
        format!("{name}: {peers}{separator}{detail}{refused}{problem}")
    }

    /// Sends the worker the state of the machine, unless it has that.
    pub(super) fn publish(&mut self, parent: &ParentStatus) {
        let Some(worker) = &mut self.worker else { return };
        worker.publish(State {
            attached: self.standing.is_up,
            detail: self.standing.detail.clone(),
            missing: self.standing.missing.clone(),
            astray: self.astray.clone(),
            mtu: self.reconciler.overlay().mtu,
            parent: ParentStatus { capabilities: sandbox::capabilities(), ..parent.clone() },
            configuration: ConfigurationStatus {
                path: self.config.path.clone(),
                problem: self.text.problem.clone(),
                hash: self.text.hash,
                reload_successful: self.refusal.is_none() && self.text.problem.is_none(),
                refusal: self.refusal.clone(),
                unsaved: self.unsaved.clone(),
                conflicts: self.conflicts.clone(),
                loaded: self.text.loaded,
            },
            container: self.container.clone(),
        });
    }

    /// Makes the interface for a container that Docker is starting, or removes it.
    pub(super) fn set_container(&mut self, container: Option<Endpoint>) {
        self.reconciler.set_place(match &container {
            Some(container) => Place::Docker {
                sandbox: container::namespace(container),
                routes: {
                    let all = self.reconciler.overlay().routes.iter().copied();
                    all.filter(|it| container.has_ipv6 || it.addr().is_ipv4()).collect()
                },
            },
            None => Place::Nowhere,
        });
        self.container = container;
        if self.container.is_none() {
            container::forget();
        }
    }
}

/// Returns the overlay of a configuration. `mtu` is that of the paths to the peers, if it is known.
pub(in crate::process) fn declared(config: &Config, mtu: Option<u16>) -> Overlay {
    Overlay {
        interface: config.interface.name.clone(),
        mtu: match config.interface.mtu {
            Mtu::Fixed(mtu) => mtu,
            Mtu::Auto => mtu.unwrap_or(UNKNOWN_PATH),
        },
        addresses: config.interface.address.iter().copied().collect(),
        routes: config.peers.iter().flat_map(|peer| &peer.allowed_ips).map(IpNet::trunc).collect(),
        closed: BTreeSet::new(),
        behind: config.interface.behind.iter().copied().collect(),
        networks: {
            let behind = config.interface.behind.iter().copied();
            behind.chain(config.peers.iter().flat_map(Peer::networks)).collect()
        },
        gossip_ports: config.gossip.ports.clone(),
        allow: config.filter.clone(),
        exceptions: exceptions(config),
    }
}

/// Returns the addresses of peers with rules of their own. Peers with the same rules are together.
fn exceptions(config: &Config) -> Vec<(BTreeSet<IpNet>, Vec<Rule>)> {
    let mut exceptions: Vec<(BTreeSet<IpNet>, Vec<Rule>)> = Vec::new();
    for peer in &config.peers {
        let Some(allow) = &peer.allow else { continue };
        match exceptions.iter_mut().find(|(_, rules)| rules == allow) {
            Some((networks, _)) => networks.extend(&peer.allowed_ips),
            None => exceptions.push((peer.allowed_ips.iter().copied().collect(), allow.clone())),
        }
    }
    exceptions
}
