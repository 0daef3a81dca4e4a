//! Finds the reason why gossip does not pass, for `hushwire doctor`. It changes nothing, and takes under 5 s.
//!
//! The running hushwire knows most reasons, see [`crate::health::status`]. This module adds those that only another process can
//! see, and judges what other machines report, see [`crate::health::cluster`]. Where one failure causes others, it reports the first
//! one alone.

mod alertmanager;
mod cluster_view;
mod conflicts;
mod host;
mod host_firewall;
mod latency;
mod peers;
mod ping;
mod pod;
mod stray;

// Paths of version 0.3.
#[doc(hidden)]
pub use crate::health::{
    cause::found,
    correlate::causes,
    history::report::{Past, PastOutage},
};

use std::fs;
use std::io;
use std::path::PathBuf;
use std::thread;

use serde::Serialize;

pub use conflicts::conflicts;
pub use host::missing_forwarding;
pub use pod::Pod;

use crate::config::{Config, Errors, Peer};
use crate::container::driver::SANDBOXES;
use crate::container::engine;
use crate::control::uapi::ClientError;
use crate::health::cluster::Cluster;
use crate::health::status::{InterfaceStatus, PeerStatus, Status};
use crate::overlay;
use crate::sys::namespace::Namespace;
use cluster_view::{HERE, Known};
use peers::Examined;

/// One claim that was checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// `this machine`, a peer, two other machines such as `machine2 and machine3`, or `Alertmanager`.
    pub about: String,
    pub result: Outcome,
    /// The state that was found.
    pub found: String,
    /// The way to correct a failure, or to be safer. Lines to copy follow in lines of their own.
    pub cure: Option<String>,
    /// The paragraph of hushwire(8) that explains a failure.
    pub manual: Option<&'static str>,
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Good,
    Failed,
    /// This user cannot check it, or a program does not answer.
    NotChecked,
}

impl Finding {
    fn good(found: String) -> Self {
        Self { about: String::new(), result: Outcome::Good, found, cure: None, manual: None }
    }

    fn not_checked(found: String) -> Self {
        Self { result: Outcome::NotChecked, ..Self::good(found) }
    }

    /// Returns a failure. Its text is the state, a semicolon and the cure, as in all errors of hushwire.
    fn failed(text: &str, manual: &'static str) -> Self {
        let (found, cure) = match text.split_once("; ") {
            Some((found, cure)) => (found, Some(cure.to_owned())),
            None => (text, None),
        };
        let manual = Some(manual);
        Self { result: Outcome::Failed, cure, manual, ..Self::good(found.to_owned()) }
    }
}

/// The present state of this machine, as far as hushwire knows it.
pub struct Seen {
    /// The interface of the overlay.
    pub interface: String,
    pub status: Result<Status, ClientError>,
    /// The reports of all machines. None if the running hushwire cannot ask them.
    pub cluster: Option<Cluster>,
    /// The errors of the configuration file.
    pub errors: Option<Errors>,
    /// The configuration in the file. If that has errors, the last one that worked.
    pub config: Option<Config>,
    /// The public key that belongs to the private key file, if that can be read.
    pub public_key: Option<String>,
    /// What another program has on this machine, although the configuration gives it to hushwire.
    pub conflicts: Vec<String>,
    /// The path of the last configuration that worked.
    pub kept: PathBuf,
    /// The cluster flags for Alertmanager.
    pub flags: String,
}

impl Seen {
    /// Returns true unless the filter is known to refuse gossip.
    fn allows_gossip(&self) -> bool {
        self.config.as_ref().is_none_or(Config::allows_gossip)
    }

    /// Returns true unless the `[[peer]]` block says that this peer has no Alertmanager.
    fn has_alertmanager(&self, peer: &PeerStatus) -> bool {
        self.configured(peer).is_none_or(|(_, peer)| peer.has_alertmanager)
    }

    /// Returns the configuration, and the peer in it.
    fn configured(&self, peer: &PeerStatus) -> Option<(&Config, &Peer)> {
        let config = self.config.as_ref()?;
        let is_same = |it: &&Peer| peer.public_key.parse().is_ok_and(|key| it.has_key(&key));
        config.peers.iter().find(is_same).map(|peer| (config, peer))
    }
}

/// Checks this machine, its peers and its Alertmanager, and names what other machines have reported.
pub fn examine(seen: &Seen) -> Vec<Finding> {
    let status = match &seen.status {
        Ok(status) => status,
        Err(error) => {
            let here = about(HERE, vec![host::why_it_does_not_run(seen, error)]);
            return [
                here,
                about("Alertmanager", alertmanager::check_launch().into_iter().collect()),
            ]
            .concat();
        }
    };
    let place = Place::of(&status.interface, seen.config.as_ref());
    thread::scope(|scope| {
        let alertmanager = scope.spawn(|| {
            let view = alertmanager::look(seen, status, &place);
            let listed = view.iter().flatten().flat_map(alertmanager::View::members).collect();
            (view, stray::find(seen, status, &place, listed))
        });
        let mut findings = about(HERE, host::check(seen, status));
        let mut known = Known::new(seen, status);
        let peers = peers::examine(seen, status, &place, &known);
        known.add(&status.peers, &peers);
        let is_good = |(peer, found): &(&PeerStatus, &Examined)| {
            let has_failure = found.findings.iter().any(|it| it.result == Outcome::Failed);
            !has_failure && !known.has_cause(peer) && seen.has_alertmanager(peer)
        };
        let good = status.peers.iter().zip(&peers).filter(|_| seen.allows_gossip());
        let good: Vec<_> = good.filter(is_good).map(|(peer, _)| peer).collect();
        let (view, mut strays) = join(alertmanager);
        if !strays.is_empty() {
            findings.retain(|finding| finding.found != host::FIREWALL_HOLDS);
        }
        let alertmanager = view.map(|view| match view {
            Ok(view) => {
                let mut found = view.judge(&good, !strays.is_empty());
                // If this is the stray member, its own failure has the cause and the fix.
                let failure = found.iter_mut().find(|it| it.result == Outcome::Failed);
                if let (Some(failure), Some(own)) =
                    (failure, view.advertised().filter(|it| strays.contains(it)))
                {
                    failure.found += &format!(
                        ". {}",
                        stray::failure(seen, status, own).found.replacen("member", "Member", 1)
                    );
                    strays.retain(|address| *address != own);
                }
                found
            }
            Err(_) => vec![Finding::not_checked("not checked: run this as root".into())],
        });
        let alertmanager =
            alertmanager.unwrap_or_else(|| alertmanager::check_launch().into_iter().collect());

        let mut causes = known.findings(seen, status);
        // The checks of this machine may have found the same.
        causes.retain(|cause| {
            cause.about != HERE || findings.iter().all(|it| it.manual != cause.manual)
        });
        let mut take = |subject: &str| {
            let (of_it, rest) = causes.drain(..).partition(|it| it.about == subject);
            causes = rest;
            let of_it: Vec<Finding> = of_it;
            of_it
        };
        findings.extend(take(HERE));
        for (peer, found) in status.peers.iter().zip(peers) {
            findings.extend(about(peer.label(), found.findings));
            findings.extend(take(peer.label()));
            findings.extend(about(peer.label(), found.tcp));
        }
        // Those between other machines.
        findings.extend(causes);
        findings.extend(about("Alertmanager", alertmanager));
        let strays = strays.into_iter().map(|address| stray::failure(seen, status, address));
        findings.extend(about("Alertmanager", strays.collect()));
        findings
    })
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn about(subject: &str, findings: Vec<Finding>) -> Vec<Finding> {
    findings.into_iter().map(|it| Finding { about: subject.to_owned(), ..it }).collect()
}

/// The network namespace of the overlay interface.
pub(crate) enum Place {
    /// That of this process.
    Own,
    Other(Namespace),
    /// This process may not look for it.
    Unknown,
}

impl Place {
    pub(crate) fn of(interface: &InterfaceStatus, config: Option<&Config>) -> Self {
        let is_here = || {
            let present = overlay::addresses_of_others(|_, _| false);
            interface.address.iter().any(|own| present.iter().any(|(it, _)| *it == own.addr()))
        };
        let opened = match &interface.netns {
            Some(_) => config
                .and_then(|config| config.interface.netns.as_ref())
                .and_then(engine::namespace),
            None if is_here() => return Self::Own,
            // A container on a network of Docker has the interface.
            None => fs::read_dir(SANDBOXES).ok().and_then(|all| {
                let mut all = all.flatten().flat_map(|file| Namespace::open(&file.path()));
                all.find(|there| there.inside(is_here).unwrap_or(false))
            }),
        };
        opened.map_or(Self::Unknown, Self::Other)
    }

    /// Runs `work` in the namespace.
    pub(crate) fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> io::Result<T> {
        match self {
            Self::Own => Ok(work()),
            Self::Other(there) => there.inside(work),
            Self::Unknown => Err(io::ErrorKind::PermissionDenied.into()),
        }
    }
}
