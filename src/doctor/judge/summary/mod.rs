//! Answers the three main questions of `doctor`: is gossip encrypted, are all members there, and
//! will the local member start again?
//!
//! An answer claims only what was observed. It never contains the marker that labels a check as
//! passed or failed, because guides and scripts count those markers in the output.

mod encrypted;
mod members;
mod next_start;

use std::net::SocketAddr;

use super::check::Check;
use crate::alertmanager::memberlist::Alive;
use crate::doctor::facts::alertmanager::{Alertmanager, State};
use crate::doctor::facts::{Facts, Observations};
use crate::doctor::finding::Summary;

const NOTHING_ATTACHED: &str = "nothing is attached to hushwire";

pub(super) fn summarize(facts: &Facts, seen: &Observations, checks: &[Check]) -> Summary {
    if seen.host.run_container.is_some() {
        return Summary::unknown("run this in the container");
    }
    let Some(config) = &facts.config else {
        return without_config(facts, seen);
    };

    let local = match config.interface.has_alertmanager {
        true => LocalMember::find(facts, seen),
        false => Err("this machine has no Alertmanager"),
    };
    Summary {
        encrypted: encrypted::answer(facts, config, seen, &local),
        members: members::answer(facts, config, seen, &local),
        next_start: match config.interface.has_alertmanager {
            true if seen.host.is_unused => NOTHING_ATTACHED.to_owned(),
            true => next_start::answer(facts, seen, checks),
            false => next_start::without_member(checks),
        },
    }
}

/// Returns the summary if neither the file nor a last good copy can be loaded with its keys.
fn without_config(facts: &Facts, seen: &Observations) -> Summary {
    if seen.host.is_unprivileged {
        return Summary::unknown("this user cannot load the configuration; run this as root");
    }
    let summary = Summary::unknown("there is no valid configuration");

    // A missing file may only mean that hushwire is not set up here, or that --config is wrong.
    let is_in_use = facts.status().is_some_and(|status| status.configuration.is_some());
    if facts.errors.as_ref().is_none_or(|errors| errors.is_missing_file() && !is_in_use) {
        return summary;
    }
    let next_start = "hushwire cannot start without a valid configuration and key, so a restarted \
        member runs alone";
    Summary { next_start: next_start.to_owned(), ..summary }
}

/// This machine's Alertmanager, on the overlay or not.
struct LocalMember<'a> {
    /// The address of its gossip port; `None` if the port is closed.
    address: Option<SocketAddr>,
    has_tls: bool,
    member_list: Result<&'a Alive, &'static str>,
}

impl<'a> LocalMember<'a> {
    /// Finds the local Alertmanager, or returns the reason why it was not found.
    fn find(facts: &Facts, seen: &'a Observations) -> Result<Self, &'static str> {
        let Alertmanager { member, off_overlay, netns_error, .. } = &seen.alertmanager;
        let unreadable = "Alertmanager's member list cannot be read";
        match (off_overlay, member) {
            (Some(found), _) => Ok(Self {
                address: found.address,
                has_tls: found.has_tls,
                member_list: found.member_list.as_ref().ok_or(unreadable),
            }),
            (None, Some(member)) if matches!(member.state, State::Hung) => {
                Err("Alertmanager does not respond")
            }
            (None, Some(member))
                if member.bound_address.is_some() || member.member_list.is_some() =>
            {
                Ok(Self {
                    address: member
                        .bound_address
                        .or_else(|| member.flags.as_ref()?.listen_address())
                        .or(member.advertised_address),
                    has_tls: member.has_tls(),
                    member_list: member.member_list.as_ref().ok_or(unreadable),
                })
            }
            _ => Err(netns_error.unwrap_or(match facts.status() {
                _ if seen.host.is_unprivileged => "run this as root",
                None if seen.host.is_unused => NOTHING_ATTACHED,
                None => "hushwire is not running, and no Alertmanager was found",
                Some(_) => "no Alertmanager is on the overlay",
            })),
        }
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.member_list.into_iter().flatten().map(|(address, _)| *address)
    }
}
