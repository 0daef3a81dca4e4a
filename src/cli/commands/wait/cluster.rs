//! The cluster of Alertmanagers, for `hushwire wait --cluster`: who must be in it, and what is missing.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use super::super::{Environment, Failure, read_or_kept};
use crate::alertmanager::listeners;
use crate::alertmanager::memberlist::{LIMIT, Member, Refusal, State, ask, differences};
use crate::config::{self, Config};
use crate::control::uapi::fetch_label;
use crate::doctor::OverlayNetns;
use crate::health::status::{PeerStatus, Status};

/// The time for all answers. An Alertmanager itself waits as long for the state of another one.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest one, when nothing is left of the time of the command.
const SHORTEST: Duration = Duration::from_secs(1);

pub(super) struct Cluster {
    config: Config,
    /// The label of the gossip, usually empty. None until the Alertmanager of this machine listens.
    label: Option<String>,
    /// The states of the first look at which all have answered.
    before: Option<Vec<(Member, State)>>,
}

impl Cluster {
    /// Reads the members from the configuration of the running hushwire.
    pub(super) fn new(
        status: &Status,
        label: Option<String>,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let Some(running) = &status.configuration else {
            let text = "--cluster needs a configuration file, and this interface has none";
            return Err(Failure::failed(text));
        };
        let parse = |text: &str| config::parse(text, &running.path, &environment.config);
        let (config, _) = read_or_kept(&running.path, environment, parse)?;
        Ok(Self { config, label, before: None })
    }

    /// Returns what keeps the Alertmanagers from being one cluster, with the same silences on all members.
    ///
    /// # Errors
    /// They cannot be asked, at no time.
    pub(super) fn look(&mut self, status: &Status, left: Duration) -> Result<Vec<String>, Failure> {
        let place = OverlayNetns::of(&status.interface, Some(&self.config));
        let (members, mut missing) = self.members(status);
        if members.is_empty() && missing.is_empty() {
            let file = self.config.path.display();
            return Err(Failure::failed(format_args!("no machine in {file} has an Alertmanager")));
        }
        let timeout = left.clamp(SHORTEST, TIMEOUT);
        let forbidden = |error| {
            let text = "cannot ask Alertmanager in the network namespace of the interface";
            Failure::failed(format_args!("{text}: {error}; run this as root"))
        };
        if self.label.is_none() {
            self.label = place.inside(|| self.find_label()).map_err(forbidden)??;
        }
        // From another container, Alertmanager's command line is out of sight, but its gossip is not.
        let label = self.label.clone().or_else(|| fetch_label(&status.interface.name));
        let (is_label_known, label) = (label.is_some(), &label.unwrap_or_default());
        let answers = place.inside(|| ask(&members, label, timeout)).map_err(forbidden)?;
        let mut states = Vec::new();
        for (member, answer) in members.into_iter().zip(answers) {
            match answer {
                Ok(state) => states.push((member, state)),
                Err(refusal) => missing.push(describe(&member, &refusal, is_label_known)),
            }
        }
        let is_complete = missing.is_empty();
        // A member that was away may have entries that the others have never had.
        let before = self.before.take().filter(|_| is_complete);
        missing.extend(place.inside(|| self.strays(&states)).map_err(forbidden)?);
        let time = status.time as i64;
        missing.extend(differences(&states, before.as_ref().unwrap_or(&states), time));
        self.before = before.or_else(|| is_complete.then_some(states));
        Ok(missing)
    }

    /// Names the members outside the overlay, unless the Alertmanager here listens on all addresses, as in a migration.
    fn strays(&self, states: &[(Member, State)]) -> Vec<String> {
        let all = states.iter().flat_map(|(_, state)| &state.alive).map(|(address, _)| address);
        let strays: BTreeSet<_> = all.filter(|it| !self.config.is_in_overlay(it.ip())).collect();
        let is_wildcard =
            |it: SocketAddr| it.ip().is_unspecified() && it.port() == self.config.gossip_port();
        if strays.is_empty() || listeners::all().iter().any(|it| is_wildcard(it.address)) {
            return Vec::new();
        }
        strays.iter().map(|address| format!("member {address} is outside the overlay")).collect()
    }

    /// Returns the Alertmanagers that can be asked, and why the others cannot.
    fn members(&self, status: &Status) -> (Vec<Member>, Vec<String>) {
        let config = &self.config;
        let (mut members, mut missing) = (Vec::new(), Vec::new());
        let member = |name: Option<&String>, ip| Member {
            name: name.map_or("this machine", String::as_str).to_owned(),
            address: SocketAddr::new(ip, config.gossip_port()),
        };
        if let Some(own) = config.own_address().filter(|_| config.interface.has_alertmanager) {
            members.push(member(config.interface.machine.as_ref(), own));
        }
        for peer in config.peers.iter().filter(|peer| peer.has_alertmanager) {
            let key = peer.public_key.to_string();
            let name = peer.name.as_ref().unwrap_or(&key);
            let is_same =
                |it: &&PeerStatus| it.public_key.parse().is_ok_and(|key| peer.has_key(&key));
            match (status.peers.iter().find(is_same), config.address_of(peer)) {
                (None, _) => missing.push(format!(
                    "the running hushwire does not know {name}, which is in the file: run `hushwire reload`"
                )),
                (Some(peer), _) if !peer.up => {
                    missing.push(format!("{name} is {}", peer.describe(status.time)));
                }
                (_, Some(ip)) => members.push(member(Some(name), ip)),
                // `hushwire alertmanager-flags` leaves it out as well.
                (_, None) => {}
            }
        }
        (members, missing)
    }

    /// Returns the label of the cluster, from the command line of the Alertmanager on this machine.
    ///
    /// # Errors
    /// Its gossip has TLS.
    fn find_label(&self) -> Result<Option<String>, Failure> {
        let own = self.config.own_address();
        let own = own.map(|ip| SocketAddr::new(ip, self.config.gossip_port()));
        let listener = listeners::all().into_iter().find(|it| Some(it.address) == own);
        let Some(program) = listener.and_then(|it| it.program) else { return Ok(None) };
        if program.flag("--cluster.tls-config").is_some_and(|file| !file.is_empty()) {
            return Err(Failure::failed(
                "Alertmanager has --cluster.tls-config, so that only members with a certificate can ask it",
            ));
        }
        Ok(Some(program.flag("--cluster.label").unwrap_or_default()))
    }
}

fn describe(Member { name, address }: &Member, refusal: &Refusal, is_label_known: bool) -> String {
    match refusal {
        Refusal::Unreachable(error) => match error.kind() {
            ErrorKind::ConnectionRefused => format!("{name}: nothing listens on {address}"),
            ErrorKind::TimedOut | ErrorKind::WouldBlock => {
                format!("{name}: {address} does not answer")
            }
            _ => format!("{name}: {address} cannot be reached: {error}"),
        },
        Refusal::NoAnswer if !is_label_known => format!(
            "{name}: {address} accepts connections and does not respond (with a --cluster.label, pass --label)"
        ),
        Refusal::NoAnswer => format!(
            "{name}: {address} takes connections and does not answer, as with --cluster.tls-config, or with a \
             --cluster.label other than that of the Alertmanager here"
        ),
        Refusal::Unreadable => format!(
            "{name}: {address} answers with over {} MiB, or not as Alertmanager does",
            LIMIT >> 20
        ),
    }
}
