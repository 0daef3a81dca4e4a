//! Gives each [`Trouble`] of the tunnel its cause, label and wording.
//!
//! A variant of `Trouble`, an arm here and a row with `trouble:` in the table are enough for a
//! trouble to reach the log, the status, the metrics, the outage log and the other machines.

use std::fmt;

use super::{Cause, Observation, Side};
use crate::text::duration;
use crate::tunnel::Trouble;

impl Trouble {
    pub(crate) fn cause(self) -> Cause {
        self.fault().0
    }

    /// Returns the end of the tunnel that is at fault.
    pub(crate) fn side(self) -> Side {
        self.fault().1
    }

    /// Returns the label in metrics, `status --json`, reports and the outage log.
    pub fn label(self) -> &'static str {
        self.cause().peer_trouble_label(self.side()).unwrap_or(self.cause().label())
    }

    fn fault(self) -> (Cause, Side) {
        match self {
            Trouble::DisallowedSource(_) => (Cause::DisallowedSource, Side::Peer),
            Trouble::OurKeyChanged => (Cause::UnknownKey, Side::Observer),
            Trouble::TheirKeyChanged(_) => (Cause::UnknownKey, Side::Peer),
            Trouble::PresharedKey => (Cause::PresharedKey, Side::Peer),
            Trouble::OurKeyInUse => (Cause::CopiedKey, Side::Observer),
            Trouble::KeyInUseAt(_) => (Cause::CopiedKey, Side::Peer),
            Trouble::ClockSetBack(_) => (Cause::ClockSetBack, Side::Peer),
            Trouble::LeadsHere => (Cause::EndpointLoops, Side::Observer),
            Trouble::NoEndpoint => (Cause::NoEndpoint, Side::Observer),
            Trouble::NoRoute => (Cause::NoRoute, Side::Observer),
            Trouble::FirewallOut => (Cause::EgressFirewall, Side::Observer),
            Trouble::FirewallIn => (Cause::IngressFirewall, Side::Observer),
            Trouble::FirewallThere => (Cause::ConnectionsUnanswered, Side::Peer),
            Trouble::Deaf => (Cause::OneDirection, Side::Observer),
            Trouble::Silent => (Cause::Silent, Side::Peer),
        }
    }
}

impl From<Trouble> for Observation {
    fn from(trouble: Trouble) -> Self {
        let detail = match trouble {
            Trouble::TheirKeyChanged(key) => Some(key.to_string()),
            Trouble::ClockSetBack(seconds) => Some(duration(seconds as f64)),
            Trouble::KeyInUseAt(endpoint) => Some(endpoint.to_string()),
            Trouble::DisallowedSource(address) => Some(address.to_string()),
            _ => None,
        };
        Self { cause: trouble.cause(), side: trouble.side(), detail }
    }
}

impl fmt::Display for Trouble {
    /// Completes a sentence about the peer: "machine2 is down: it does not answer".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const PEER: &str = "the peer";
        let message = Observation::from(*self).message("this machine", PEER);
        match message.strip_prefix(PEER) {
            Some(predicate) => write!(f, "it{predicate}"),
            None => f.write_str(&message),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use super::*;
    use crate::tunnel::PublicKey;

    /// Parses the JSON of the trouble with this label.
    fn trouble(label: &str) -> Trouble {
        let key = format!("\"{}\"", PublicKey::from_bytes([9; 32]));
        let details = ["null", "1", "\"192.0.2.1\"", "\"192.0.2.1:1\"", &key];
        let parse = |detail| serde_json::from_str(&format!("{{\"{label}\": {detail}}}")).ok();
        details.into_iter().find_map(parse).expect(label)
    }

    #[test]
    fn json_of_every_trouble_has_the_label_of_its_cause() {
        for &(cause, side, label) in Cause::TROUBLES {
            let trouble = trouble(label);
            assert_eq!((trouble.cause(), trouble.side(), trouble.label()), (cause, side, label));
        }
    }

    #[test]
    fn tunnel_ranks_its_troubles_as_the_table_ranks_their_causes() {
        let mut troubles = Vec::from_iter(Cause::TROUBLES.iter().map(|(.., label)| trouble(label)));
        troubles.sort();
        assert!(troubles.is_sorted_by_key(|it| Reverse(it.cause().precedence())), "{troubles:?}");
    }

    #[test]
    fn trouble_completes_a_sentence_about_the_peer() {
        assert_eq!(Trouble::Silent.to_string(), "it does not answer");
        assert_eq!(Trouble::Deaf.to_string(), "this machine cannot reach the peer");
        let clock = "the clock of the peer was set back by 1 h 0 min";
        assert_eq!(Trouble::ClockSetBack(3600).to_string(), clock);
    }
}
