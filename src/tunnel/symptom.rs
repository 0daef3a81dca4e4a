//! A symptom of a peer: its cause, the end of the tunnel that is at fault, and a detail.
//!
//! Nothing here lists causes. A row with `trouble:` in [`crate::cause`] and its detector are enough
//! for a symptom to reach the log, the status, the metrics, the outage log and the other machines.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::keys::PublicKey;
use crate::cause::{Cause, Observation, Side};
use crate::text::wrap::duration;

/// The reason why packets of a peer are lost. Its JSON is `"label"`, or `{"label": detail}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Symptom {
    pub(crate) cause: Cause,
    pub(crate) side: Side,
    pub(super) detail: Option<Detail>,
}

/// The value that is inserted into a symptom's message.
///
/// It is never free text, because it can come from a peer, and is printed to a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub(super) enum Detail {
    Seconds(u64),
    Endpoint(SocketAddr),
    Address(IpAddr),
    Key(PublicKey),
}

impl Symptom {
    /// Returns a symptom without a detail. The cause's row in [`crate::cause`] must have a trouble
    /// label for this side.
    pub(crate) const fn new(cause: Cause, side: Side) -> Self {
        Self { cause, side, detail: None }
    }

    /// Returns the label in metrics, `status --json`, reports and the outage log.
    pub(crate) fn label(self) -> &'static str {
        self.cause.peer_trouble_label(self.side).unwrap_or(self.cause.label())
    }

    /// Returns the symptom that takes precedence in the table of causes.
    pub(super) fn most_significant(
        observed: impl IntoIterator<Item = Option<Self>>,
    ) -> Option<Self> {
        observed.into_iter().flatten().max_by_key(|symptom| symptom.cause.precedence())
    }
}

impl From<Symptom> for Observation {
    fn from(Symptom { cause, side, detail }: Symptom) -> Self {
        let detail = detail.map(|detail| match detail {
            Detail::Seconds(seconds) => duration(seconds as f64),
            Detail::Endpoint(endpoint) => endpoint.to_string(),
            Detail::Address(address) => address.to_string(),
            Detail::Key(key) => key.to_string(),
        });
        Self { cause, side, detail }
    }
}

impl fmt::Display for Symptom {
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

impl Serialize for Symptom {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.detail {
            None => serializer.serialize_str(self.label()),
            Some(detail) => serializer.collect_map([(self.label(), detail)]),
        }
    }
}

impl<'de> Deserialize<'de> for Symptom {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Json {
            Label(String),
            Detailed(BTreeMap<String, Option<Detail>>),
        }
        let (label, detail) = match Json::deserialize(deserializer)? {
            Json::Label(label) => (label, None),
            Json::Detailed(mut entries) => entries.pop_first().unwrap_or_default(),
        };
        let row = Cause::TROUBLES.iter().find(|(.., known)| *known == label);
        let &(cause, side, _) = row.ok_or_else(|| D::Error::custom("unknown symptom"))?;
        Ok(Self { cause, side, detail })
    }
}
