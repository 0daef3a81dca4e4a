//! Finds the members that have not moved to the overlay. Nothing here does I/O.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::survey::{Reply, Survey};
use crate::config::model::Config;

/// The other machines whose member answers on the overlay, and has not moved there.
#[derive(Default)]
pub(crate) struct PeersOutside {
    pub(crate) names: Vec<String>,
    /// The members that accepted a connection but could not be identified, so that we do not know
    /// whether they have moved.
    pub(crate) unidentified: Vec<Member>,
}

impl PeersOutside {
    pub(crate) fn of(peers: &Survey, config: &Config) -> Self {
        let mut outside = Self::default();
        for Reply { member, answer } in &peers.replies {
            match answer.as_ref().map(|answer| &answer.identity) {
                Ok(Some((advertised, _))) if !config.is_in_overlay(advertised.ip()) => {
                    outside.names.push(member.name.clone());
                }
                Ok(None) | Err(Error::Timeout(_) | Error::Truncated(_)) => {
                    outside.unidentified.push(member.clone());
                }
                _ => {}
            }
        }
        outside
    }
}

/// Returns the members outside the overlay, to which the other members send plaintext gossip unless
/// `strict` blocks that gossip.
pub(crate) fn listed<'a>(
    config: &Config,
    lists: impl IntoIterator<Item = &'a Alive>,
) -> BTreeSet<SocketAddr> {
    let addresses = lists.into_iter().flatten().map(|(address, _)| *address);
    addresses.filter(|address| !config.is_in_overlay(address.ip())).collect()
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{answer, config, frozen, moved, not_moved, refused, survey};
    use super::*;
    use crate::alertmanager::survey::Answer;

    #[test]
    fn peer_is_outside_only_if_it_has_named_such_an_address() {
        let unacknowledged = answer(&[not_moved(2)]).map(|it| Answer { identity: None, ..it });
        for (reply, names, unidentified) in [
            (answer(&[not_moved(2), moved(1)]), &["machine2"][..], 0),
            (answer(&[moved(2), not_moved(1)]), &[], 0),
            (refused(), &[], 0),
            (Err(Error::Tls), &[], 0),
            (frozen(), &[], 1),
            (unacknowledged, &[], 1),
        ] {
            let outside = PeersOutside::of(&survey([(2, reply)]), &config());
            assert_eq!(
                (outside.names, outside.unidentified.len()),
                (Vec::from_iter(names.iter().map(ToString::to_string)), unidentified)
            );
        }
    }
}
