//! Finds this pod's address and the names of the other pods of its StatefulSet, without the
//! network.
//!
//! The names come from the pod's own, and never from `--cluster.peer`, which may also name the pods
//! of another namespace or cluster.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alertmanager::flags::Flags;
use crate::alertmanager::membership::Membership;
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::sys::{self, file};

const DEFAULT_API_PORT: u16 = 9093;
/// Alertmanager's default for `--data.retention`.
const DEFAULT_RETENTION: Duration = Duration::from_secs(120 * 3600);

/// What a handover must know about the member and its StatefulSet.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// The member's API, at the pod's own address.
    pub(super) own_api: SocketAddr,
    /// The member's gossip port on the overlay; `None` while it runs alone.
    pub(super) own_gossip: Option<SocketAddr>,
    /// The overlay addresses of all members.
    pub(super) overlay: Vec<IpAddr>,
    /// The DNS names of the other pods, which need not exist.
    pub(super) siblings: Vec<String>,
    /// The gossip port of a plain pod.
    pub(super) gossip_port: u16,
    pub(super) label: String,
    pub(super) retention: Duration,
}

impl Plan {
    /// Returns `None` if this is no pod of a StatefulSet. `flags` are Alertmanager's original ones.
    pub(crate) fn new(flags: &Flags, membership: Option<&Membership>) -> Option<Self> {
        let hosts = file::read(Path::new("/etc/hosts"), file::MAX_LEN).ok()?;
        // The flags name each replica, or one Service for all. One more replica may be new.
        let reach = flags.peers().len().saturating_sub(1).max(1);
        let (address, siblings) =
            find_pods(&String::from_utf8_lossy(&hosts), &sys::host_name(), reach)?;
        Some(Self {
            own_api: SocketAddr::new(address, flags.api_port().unwrap_or(DEFAULT_API_PORT)),
            // We do not speak the gossip's TLS.
            own_gossip: membership.filter(|_| !flags.has_tls()).map(|membership| membership.own),
            overlay: membership.into_iter().flat_map(Membership::addresses).collect(),
            siblings,
            gossip_port: flags.gossip_port().unwrap_or(DEFAULT_GOSSIP_PORT),
            label: flags.label(),
            retention: flags.duration("--data.retention").unwrap_or(DEFAULT_RETENTION),
        })
    }
}

/// Returns the pod's address, and the names of the pods whose ordinal is within `reach` of its own.
///
/// The kubelet writes the address and `SET-ORDINAL.SERVICE.NAMESPACE.svc.DOMAIN` to /etc/hosts.
fn find_pods(hosts: &str, host_name: &str, reach: usize) -> Option<(IpAddr, Vec<String>)> {
    let pod = host_name.split('.').next()?;
    let (set, ordinal) = pod.rsplit_once('-')?;
    let own: usize = ordinal.parse().ok()?;
    let (address, domain) = hosts.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        let address = words.next()?.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback())?;
        Some((address, words.find_map(|name| name.strip_prefix(pod)?.strip_prefix('.'))?))
    })?;

    let ordinals = own.saturating_sub(reach)..=own.saturating_add(reach);
    let others = ordinals.filter(|ordinal| *ordinal != own);
    Some((address, others.map(|ordinal| format!("{set}-{ordinal}.{domain}")).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n\
        192.0.2.9\tam-10.other\n192.0.2.1\tam-1.pods.alerting.svc.cluster.local\tam-1\n";

    #[test]
    fn siblings_have_the_domain_of_the_pod() {
        for host_name in ["am-1", "am-1.pods.alerting.svc.cluster.local"] {
            let (address, siblings) = find_pods(HOSTS, host_name, 2).unwrap();
            assert_eq!(address.to_string(), "192.0.2.1");
            let expected = [0, 2, 3].map(|n| format!("am-{n}.pods.alerting.svc.cluster.local"));
            assert_eq!(siblings, expected);
        }
    }

    #[test]
    fn pod_of_a_deployment_and_a_node_have_no_siblings() {
        for (hosts, host_name) in [
            ("192.0.2.1 am-5d8f7-24567", "am-5d8f7-24567"),
            ("192.0.2.1 am-x.pods.alerting", "am-x"),
            ("127.0.1.1 node-1.example.org node-1", "node-1"),
        ] {
            assert_eq!(find_pods(hosts, host_name, 1), None, "{hosts}");
        }
    }
}
