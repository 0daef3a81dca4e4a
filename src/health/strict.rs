//! Whether `strict` is on, and if not, why. `status` and `doctor` print the reason.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::text;

/// How to turn `strict` off for a cluster outside the overlay. It completes a sentence.
pub(crate) const TURN_OFF: &str = "set `strict = false` below [filter] in the shared file, in \
    place of any other `strict`, and roll that out; a new [filter] also needs `allow = [\"all\"]`. \
    Delete `strict = false` again once all members have moved to the overlay";

/// The state of `strict` in a running hushwire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum StrictState {
    /// The file or the latch has turned it on.
    On,
    /// The file has `strict = false`.
    Disabled,
    /// No member listens only on this machine's overlay address.
    NoMember,
    /// The member shares its user with a cluster outside the overlay.
    SecondCluster,
    /// The member has lately sent gossip outside the tunnel.
    GossipOutside,
    /// Nothing speaks against it, but that has not held for long enough.
    FirstMinute,
}

impl StrictState {
    /// How long gossip outside the tunnel stays the reported reason, after its last packet.
    pub(crate) const OUTSIDE_TTL: Duration = Duration::from_secs(20);

    /// Returns true while hushwire watches the member's gossip, in order to turn `strict` on.
    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::SecondCluster | Self::GossipOutside | Self::FirstMinute)
    }

    /// Returns why `strict` is off, as a clause; `None` if it is on. `outside` names the members
    /// that have not moved, and `awaited` those that have lately been sent no datagram.
    pub(crate) fn reason_for_off(self, outside: &[String], awaited: &[String]) -> Option<String> {
        Some(match self {
            Self::On => return None,
            Self::Disabled => {
                "the file has `strict = false`; delete that line once all members have moved".into()
            }
            Self::NoMember => "no Alertmanager listens only on the overlay here".into(),
            Self::SecondCluster => {
                "it would block a second cluster that has Alertmanager's user".into()
            }
            _ if !outside.is_empty() => {
                format!("it waits for {} to move to the overlay", text::list(outside))
            }
            _ if !awaited.is_empty() => format!(
                "it waits for {}, to which Alertmanager has sent no datagram lately; with TLS, it sends none",
                text::list(awaited)
            ),
            Self::GossipOutside => {
                format!(
                    "Alertmanager has gossiped outside the overlay in the last {} s",
                    Self::OUTSIDE_TTL.as_secs()
                )
            }
            Self::FirstMinute => {
                "it turns itself on once all gossip has stayed in the tunnel for a minute".into()
            }
        })
    }
}
