//! The rule for the clusters on the gossip ports after the first, such as Grafana's. Not every
//! machine needs a member in those clusters.

use super::check::{Check, Subject, THIS_MACHINE};
use crate::doctor::facts::gossip::{OtherCluster, OtherPort};
use crate::health::cause::{Cause, Context};
use crate::text;

pub(super) fn check(OtherPort { own, cluster }: &OtherPort) -> Check {
    let skipped = |reason| Check::skipped(format!("members not checked: {own} {reason}"));
    let check = match cluster {
        OtherCluster::Labelled => skipped("refuses a request without its cluster label"),
        OtherCluster::Unlisted => skipped("does not list them"),
        OtherCluster::Listed { joined_peers, listening_peers, silent_peers } => {
            match (&listening_peers[..], &silent_peers[..]) {
                ([_, ..], _) => {
                    let context = Context {
                        machine: THIS_MACHINE,
                        peer: &text::list(listening_peers),
                        detail: &own.to_string(),
                    };
                    Check::failed(Cause::PortNotJoined, context)
                }
                ([], [name, ..]) => Check::note(format!(
                    "{name} is no member, and does not answer on this port: if it should be one, check the firewalls"
                )),
                ([], []) if joined_peers.is_empty() => {
                    Check::passed("no healthy peer listens on this port")
                }
                ([], []) => Check::passed(format!(
                    "its cluster has every healthy peer that listens there: {}",
                    joined_peers.join(", ")
                )),
            }
        }
    };
    check.about(Subject::GossipPort(own.port()))
}

#[cfg(test)]
mod tests {
    use super::super::scene::{address, after};
    use super::*;

    #[test]
    fn only_a_peer_that_listens_must_have_joined() {
        let with = |cluster| {
            after(|scene| {
                scene
                    .seen
                    .gossip
                    .other_ports
                    .push(OtherPort { own: address("10.99.0.1:9095"), cluster })
            })
        };
        let listed = |counts: [usize; 3]| {
            let [joined_peers, listening_peers, silent_peers] =
                counts.map(|count| vec!["machine2".to_owned(); count]);
            with(OtherCluster::Listed { joined_peers, listening_peers, silent_peers })
        };
        listed([1, 0, 0])
            .passes("gossip port 9095: its cluster has every healthy peer that listens there");
        listed([0, 1, 0]).fails(Cause::PortNotJoined, "10.99.0.1:9095 lacks machine2");
        listed([0, 0, 1]).notes("check the firewalls");
        listed([0, 0, 0]).passes("no healthy peer listens");
        with(OtherCluster::Labelled).skips("cluster label");
        with(OtherCluster::Unlisted).skips("does not list them");
    }
}
