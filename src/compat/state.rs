//! Converts between the typed state and its public views, for a command and a daemon of different
//! versions.
//!
//! Versions 0.3 and 0.4 send state as sentences in `conflicts`, and recognize each state by
//! comparing the text. The sentences here are therefore a wire format: never reword them. No other
//! file may parse them.

use std::collections::BTreeMap;

use crate::health::cluster::{Cluster, Machine, Report};
use crate::health::state::{ClusterState, DaemonState, Fallback, Symptoms};
use crate::health::status::{
    ConfigurationStatus, InterfaceStatus, PeerStatus, RELOAD_DELAYED, Refusal, Status,
};
use crate::health::warning::{Kind, Outside, Warning};

const STRAY_MEMBER: &str = "in the last minute, Alertmanager has gossiped to a member outside the overlay; \
    `hushwire doctor` names it";

impl DaemonState {
    /// Returns the state with the `conflicts` that a command of an earlier version expects.
    pub(crate) fn with_conflicts(mut self) -> Self {
        let warnings = self.warnings.iter().map(|warning| match warning.kind {
            Kind::Outside(Outside::StrayMember) => STRAY_MEMBER.to_owned(),
            _ => warning.text.clone(),
        });
        let up = self.peers.iter().filter(|peer| peer.up);
        let notes = up.filter_map(|peer| fallback_note(peer, self.fallback(peer)?));
        let conflicts = warnings.chain(notes).collect();
        if let Some(configuration) = &mut self.status.configuration {
            configuration.conflicts = conflicts;
        }
        self
    }
}

impl From<Status> for DaemonState {
    fn from(status: Status) -> Self {
        let mut conflicts: Vec<_> = status
            .configuration
            .iter()
            .flat_map(|configuration| &configuration.conflicts)
            .collect();
        let mut symptoms = Symptoms::new();
        let mut fallbacks = BTreeMap::new();
        for peer in &status.peers {
            let key = || peer.public_key.clone();
            let noted = [Fallback::Connecting, Fallback::Down].into_iter().find(|state| {
                let note = fallback_note(peer, *state);
                conflicts.extract_if(.., |text| Some(*text) == note.as_ref()).count() > 0
            });
            fallbacks.extend(noted.or(Fallback::of(peer, None)).map(|state| (key(), state)));
            symptoms.extend(peer.trouble.map(|trouble| (key(), trouble.into())));
        }
        let warning = |text: &String| Warning::new(kind_of(text).unwrap_or(Kind::Other), text);
        Self {
            warnings: conflicts.into_iter().map(warning).collect(),
            symptoms,
            fallbacks,
            status,
            members: None,
            settings_hash: None,
            unresolved: Vec::new(),
        }
    }
}

impl From<Cluster> for ClusterState {
    fn from(cluster: Cluster) -> Self {
        let symptoms = |machine: &Machine| {
            Some((machine.public_key.clone(), machine.report.as_ref()?.symptoms()))
        };
        let symptoms = cluster.machines.iter().filter_map(symptoms).collect();
        Self { symptoms, cluster, outside: None, clock_offsets: Default::default() }
    }
}

impl Report {
    /// Converts the [`trouble`](crate::health::cluster::PeerReport::trouble) of each peer to a
    /// symptom.
    pub(crate) fn symptoms(&self) -> Symptoms {
        let peers = self.peers.iter();
        peers.filter_map(|peer| Some((peer.public_key.clone(), peer.trouble?.into()))).collect()
    }
}

impl ConfigurationStatus {
    /// Returns why the last reload has not taken effect, parsed from the sentence that the daemon
    /// sends.
    pub(crate) fn last_refusal(&self) -> Option<Refusal<'_>> {
        self.refusal.as_deref().map(Refusal::parse)
    }
}

impl<'a> Refusal<'a> {
    pub(crate) fn parse(reason: &'a str) -> Self {
        if reason.starts_with(RELOAD_DELAYED) { Self::Delayed(reason) } else { Self::Final(reason) }
    }
}

impl InterfaceStatus {
    /// Returns true if the daemon gives this conflict as the reason why the interface is not up.
    pub(crate) fn is_down_because_of(&self, conflict: &Warning) -> bool {
        self.detail.ends_with(&format!(": {}", conflict.text))
    }
}

fn fallback_note(peer: &PeerStatus, state: Fallback) -> Option<String> {
    let predicate = match state {
        Fallback::Up => return None,
        Fallback::Connecting => "is connecting",
        Fallback::Down => "has no connection; run `hushwire doctor`",
    };
    Some(format!("the TCP fallback to {} {predicate}", peer.label()))
}

fn kind_of(conflict: &str) -> Option<Kind> {
    let words: Vec<_> = conflict.split([' ', ',']).collect();
    match words[..] {
        [_, "overlaps", "with", address, ..] => address.parse().ok().map(Kind::Overlap),
        [network, "is", "not", "blocked" | "closed", ..] => {
            network.parse().ok().map(Kind::OpenNetwork)
        }
        ["there", "are", "no", "metrics", "yet:", "TCP", "port", port, ..]
        | ["no", "peer", "can", "connect", "by", "TCP", "yet:", "TCP", "port", port, ..] => {
            port.trim_end_matches(':').parse().ok().map(Kind::TcpPort)
        }
        _ => (conflict == STRAY_MEMBER).then_some(Kind::Outside(Outside::StrayMember)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a status with these conflicts, and two peers that are up and have a TCP endpoint.
    fn status(conflicts: &[&str]) -> Status {
        let mut status: Status =
            serde_json::from_str(include_str!("../../tests/running/status.json")).unwrap();
        for peer in &mut status.peers {
            (peer.up, peer.configured_endpoints) = (true, vec!["tcp:192.0.2.2:443".into()]);
        }
        status.configuration.as_mut().unwrap().conflicts =
            conflicts.iter().map(ToString::to_string).collect();
        status
    }

    #[test]
    fn sentences_of_earlier_versions_have_their_kind() {
        let network = Kind::OpenNetwork("10.99.0.0/24".parse().unwrap());
        for (sentence, kind) in [
            (
                "fd99::1/128 overlaps with fd99::1, an address of eth0; give",
                Kind::Overlap("fd99::1".parse().unwrap()),
            ),
            (
                "fd99::/64 overlaps with fd99::, an address of eth0; give",
                Kind::Overlap("fd99::".parse().unwrap()),
            ),
            ("10.99.0.0/24 is not closed beside the tunnel, because", network),
            ("10.99.0.0/24 is not blocked outside the tunnel, because", network),
            ("there are no metrics yet: TCP port 9586 of [metrics]: in use", Kind::TcpPort(9586)),
            ("no peer can connect by TCP yet: TCP port 443: in use", Kind::TcpPort(443)),
            ("packets to 10.99.0.2 leave by tun0 instead of hush0", Kind::Other),
        ] {
            let state = DaemonState::from(status(&[sentence]));
            assert_eq!(state.warnings, [Warning::new(kind, sentence)]);
        }
    }

    #[test]
    fn earlier_commands_get_their_sentences_whatever_the_wording_is() {
        let earlier = status(&[
            "in the last minute, Alertmanager has gossiped to a member outside the overlay; `hushwire doctor` names it",
            "the TCP fallback to machine2 is connecting",
            "the TCP fallback to machine3 has no connection; run `hushwire doctor`",
        ]);
        let mut state = DaemonState { status: status(&[]), ..earlier.clone().into() };
        let fallbacks: Vec<_> = state.peers.iter().map(|peer| state.fallback(peer)).collect();
        assert_eq!(fallbacks, [Some(Fallback::Connecting), Some(Fallback::Down)]);
        state.warnings[0].text = "reworded".into();
        let reply = serde_json::to_string(&state.with_conflicts()).unwrap();
        assert_eq!(serde_json::from_str::<Status>(&reply).unwrap(), earlier);
    }
}
