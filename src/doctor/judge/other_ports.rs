//! The rule for the clusters on the gossip ports after the first, such as Grafana's. Not every
//! machine needs a member in those clusters.

use super::check::{Check, Subject, THIS_MACHINE};
use crate::cause::{Cause, Context};
use crate::doctor::facts::gossip::{OtherCluster, OtherPort};

pub(super) fn check(OtherPort { own, cluster }: &OtherPort) -> Check {
    let skipped = |reason| Check::skipped(format!("members not checked: {own} {reason}"));
    let check = match cluster {
        OtherCluster::Labelled => skipped("refuses a request without its cluster label"),
        OtherCluster::Unlisted => skipped("does not list them"),
        OtherCluster::Listed { joined, apart, silent } => match (&apart[..], &silent[..]) {
            ([_, ..], _) => {
                let context = Context {
                    machine: THIS_MACHINE,
                    peer: &apart.join(" and "),
                    detail: &own.to_string(),
                };
                Check::failed(Cause::PortNotJoined, context)
            }
            ([], [name, ..]) => Check::note(format!(
                "{name} is no member, and does not answer on this port: if it should be one, check the firewalls"
            )),
            ([], []) if joined.is_empty() => Check::passed("no healthy peer listens on this port"),
            ([], []) => Check::passed(format!(
                "its cluster has every healthy peer that listens there: {}",
                joined.join(", ")
            )),
        },
    };
    check.about(Subject::GossipPort(own.port()))
}
