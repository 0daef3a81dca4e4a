//! Decides whether a member is in its cluster at the addresses that the members advertise, as after
//! a rollback. That needs no tunnel. Nothing here does I/O.

use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::memberlist::Alive;
use crate::text;

pub(crate) const ADVICE: &str =
    "Check its own --cluster.peer flags, and that the old gossip port is open on all machines";

/// Returns why the member has not rejoined.
///
/// `unreachable` are the listed members that do not answer a ping. Being listed is not enough:
/// members also meet through the tunnel, and list each other for a while even if the old port is
/// closed.
pub(crate) fn judge(local: &LocalMember, unreachable: &Alive) -> Result<(), String> {
    match &local.listed {
        // If the member's own flags close the gossip port, it has no cluster to rejoin.
        _ if local.gossip.is_none() => Ok(()),
        Ok(listed) if listed.len() == 1 => Err("it runs alone".to_owned()),
        Err(_) if !local.has_tls() => Err("it does not list its members".to_owned()),
        _ if unreachable.is_empty() => Ok(()),
        _ => Err(format!(
            "it cannot reach {}",
            text::list(unreachable.iter().map(|(address, _)| address))
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readiness::fixtures::{Change, list, not_moved, old_member, stall, with_tls};

    #[test]
    fn each_member_has_its_verdict() {
        let rows: [(Change, &[_], &str); _] = [
            (|_| {}, &[], ""),
            (|_| {}, &[not_moved(2)], "it cannot reach 192.0.2.2:9094"),
            (|it| list(it, &[not_moved(1)]), &[], "it runs alone"),
            (stall, &[], "it does not list its members"),
            (
                |it| {
                    with_tls(it);
                    stall(it);
                },
                &[],
                "",
            ),
            (
                |it| {
                    stall(it);
                    it.gossip = None;
                },
                &[],
                "",
            ),
        ];
        for (change, unreachable, cause) in rows {
            let verdict = judge(&old_member(change), &unreachable.iter().cloned().collect());
            assert_eq!(verdict.err().unwrap_or_default(), cause);
        }
    }
}
