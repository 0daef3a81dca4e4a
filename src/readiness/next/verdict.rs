//! Decides how `wait --next` must check the cluster of the local member. Nothing here does I/O.
//!
//! A member that should have a cluster never passes while it is alone or blocked.

use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::survey::{Identity, other_members, own_member};
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::readiness::joined::{describe_blocked, restore_launcher};
use crate::readiness::rejoined;

const NO_CLUSTER_HINT: &str =
    "If it is meant to have no cluster, run `hushwire wait --ready --alert-resend` instead";

/// What this machine's setup says about its member.
#[derive(Default)]
pub(super) struct Setup<'a> {
    pub(super) config: Option<&'a Config>,
    /// True if the member is attached, or may be: its process is hidden, or hushwire runs with it
    /// in a container.
    pub(super) belongs_on_overlay: bool,
    /// True if the launcher has started the member; `None` if its process is hidden.
    pub(super) has_launcher: Option<bool>,
    /// Why the launcher has started the member without a cluster.
    pub(super) reason_for_running_alone: Option<String>,
    /// True if a hushwire answers on its control socket.
    pub(super) tunnel_runs: bool,
}

#[derive(Debug, PartialEq)]
pub(super) enum Check {
    /// The member has no cluster, as intended. The text says so.
    None(&'static str),
    /// The check of `wait --joined`, through the tunnel.
    Joined,
    /// [`judge_outside`], at the addresses that the members advertise.
    Rejoined,
}

/// Returns the check for a member whose API answers, or why no check can pass at the moment.
pub(super) fn choose_check(
    local: &LocalMember,
    setup: &Setup<'_>,
    deployment: &Deployment,
) -> Result<Check, String> {
    if let Some(reason) = &setup.reason_for_running_alone {
        return Err(format!("the launcher has started Alertmanager alone: {reason}"));
    }
    let is_only_member = setup.config.is_some_and(|config| {
        other_members(config).into_iter().chain(own_member(config)).count() == 1
    });
    if is_only_member && !local.has_other_members() {
        return Ok(Check::None("the configuration has no other member"));
    }
    if local.gossip.is_none() {
        return match setup.belongs_on_overlay {
            true => Err(explain_alone("has its gossip port closed", setup, deployment)),
            false => Ok(Check::None("its gossip port is closed, so it has no cluster")),
        };
    }

    let has_moved = setup.config.is_some_and(|config| local.has_moved(config));
    if has_moved && !local.has_tls() {
        Ok(Check::Joined)
    } else if local.is_cut_off() {
        Err(describe_blocked(deployment))
    } else if local.has_other_members() {
        Ok(Check::Rejoined)
    } else if local.listed.is_err() && !local.has_tls() {
        Err("Alertmanager does not list its members; run `hushwire doctor`".to_owned())
    } else {
        Err(explain_alone("lists no other member", setup, deployment))
    }
}

/// Judges a member that lists others, and describes its cluster. `unreachable` are the members that
/// do not answer a ping.
pub(super) fn judge_outside(local: &LocalMember, unreachable: &Alive) -> Result<String, String> {
    let listed = || local.listed.iter().flatten();
    // Alertmanager 0.25 can list a killed member for ever, beside its successor. Behind proxies,
    // all members have the same loopback address.
    let is_replaced = |(address, _): &&Identity| {
        !address.ip().is_loopback()
            && listed().any(|other| other.0 == *address && !unreachable.contains(other))
    };
    let (replaced, missing): (Vec<_>, Vec<_>) = unreachable.iter().partition(is_replaced);
    let count = listed().count() - replaced.len();
    let verdict = match count {
        1 => Err("it runs alone".to_owned()),
        _ => rejoined::judge(local, &missing.into_iter().cloned().collect()),
    };
    match (verdict, count) {
        (Ok(()), 0) => Ok("other members are connected to it".to_owned()),
        (Ok(()), _) => Ok(format!("it is in a cluster of {count} members")),
        (Err(cause), _) => {
            Err(format!("Alertmanager has not rejoined its cluster: {cause}. {}", rejoined::ADVICE))
        }
    }
}

/// `symptom` completes "Alertmanager …".
fn explain_alone(symptom: &str, setup: &Setup<'_>, deployment: &Deployment) -> String {
    let advice = match (setup.has_launcher, setup.belongs_on_overlay, setup.tunnel_runs) {
        (Some(false), true, _) => {
            format!("It runs without the launcher. {}", restore_launcher(deployment))
        }
        (Some(false), false, true) => format!("It runs without the launcher. {}", rejoined::ADVICE),
        (Some(false) | None, false, false) => rejoined::ADVICE.to_owned(),
        _ => "`hushwire doctor` names the cause".to_owned(),
    };
    format!("Alertmanager {symptom}. {advice}. {NO_CLUSTER_HINT}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::fixtures::{
        Change, config, list, move_to_overlay, moved, not_moved, old_member, stall, with_tls,
    };

    fn alone(local: &mut LocalMember) {
        list(local, &[not_moved(1)]);
    }

    fn closed(local: &mut LocalMember) {
        stall(local);
        local.gossip = None;
    }

    fn moved_with_tls(local: &mut LocalMember) {
        move_to_overlay(local);
        with_tls(local);
    }

    fn verdict(change: Change, setup: &Setup<'_>) -> String {
        let check = choose_check(&old_member(change), setup, &Deployment::Host);
        check.map_or_else(|cause| cause, |check| format!("{check:?}"))
    }

    #[test]
    fn state_of_the_member_selects_the_check() {
        let config = config();
        let setup = Setup { config: Some(&config), ..Setup::default() };
        let rows: [(Change, &str); _] = [
            (|_| {}, "Rejoined"),
            (with_tls, "Rejoined"),
            (move_to_overlay, "Joined"),
            (|it| list(it, &[moved(1), not_moved(2)]), "Joined"),
            (moved_with_tls, "Rejoined"),
            (closed, "None(\"its gossip port is closed"),
            (alone, "Alertmanager lists no other member. Check its own"),
            (
                |it| {
                    moved_with_tls(it);
                    list(it, &[moved(1)]);
                },
                "Alertmanager lists no other member",
            ),
            (
                |it| {
                    moved_with_tls(it);
                    stall(it);
                },
                "Alertmanager lists no other member",
            ),
            (stall, "Alertmanager does not list its members"),
            (
                |it| it.is_covered_by_strict = true,
                "Alertmanager runs without the launcher, and strict",
            ),
        ];
        for (change, expected) in rows {
            let verdict = verdict(change, &setup);
            assert!(verdict.starts_with(expected), "{verdict}");
        }
    }

    #[test]
    fn closed_port_fails_for_a_member_that_belongs_on_the_overlay() {
        let attached = || Setup { belongs_on_overlay: true, ..Setup::default() };
        let waits = Some("hush0 has no address".to_owned());
        for (setup, expected) in [
            (attached(), "`hushwire doctor` names the cause"),
            (Setup { has_launcher: Some(false), ..attached() }, "It runs without the launcher"),
            (Setup { reason_for_running_alone: waits, ..Setup::default() }, "hush0 has no address"),
        ] {
            let verdict = verdict(closed, &setup);
            assert!(verdict.contains(expected), "{verdict}");
        }
    }

    #[test]
    fn only_member_of_the_configuration_may_be_alone() {
        let mut config = config();
        config.peers.clear();
        let setup = Setup { config: Some(&config), belongs_on_overlay: true, ..Setup::default() };
        assert!(verdict(alone, &setup).starts_with("None"));
        assert_eq!(verdict(|_| {}, &setup), "Rejoined");
    }

    #[test]
    fn killed_predecessor_neither_fails_nor_counts() {
        let killed = (not_moved(1).0, b"killed".to_vec());
        let verdict = |listed: &[Identity]| {
            let local =
                LocalMember { listed: Ok(listed.iter().cloned().collect()), ..old_member(|_| {}) };
            judge_outside(&local, &[killed.clone()].into())
        };
        let pair = verdict(&[not_moved(1), killed.clone(), not_moved(2)]);
        assert_eq!(pair.unwrap(), "it is in a cluster of 2 members");
        assert!(verdict(&[not_moved(1), killed.clone()]).unwrap_err().contains("it runs alone"));
    }

    #[test]
    fn listed_member_must_answer() {
        let local = old_member(|_| {});
        assert_eq!(
            judge_outside(&local, &Alive::new()).unwrap(),
            "it is in a cluster of 2 members"
        );
        let cause = judge_outside(&local, &[not_moved(2)].into()).unwrap_err();
        assert!(cause.contains("it cannot reach 192.0.2.2:9094"), "{cause}");
    }
}
