//! This pod's place in its StatefulSet, found without the network.
//!
//! The names of the other pods come from this pod's own, and never from `--cluster.peer`, which may
//! also name the pods of another namespace or cluster.

use std::net::IpAddr;
use std::path::Path;

use crate::sys::{self, file};

pub(super) const DEFAULT_API_PORT: u16 = 9093;

/// A pod of a StatefulSet.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Pod {
    pub(super) address: IpAddr,
    pub(super) ordinal: u32,
    set: String,
    /// `SERVICE.NAMESPACE.svc.DOMAIN`
    domain: String,
}

impl Pod {
    /// Returns the pod of this process, or `None` if that is no pod of a StatefulSet.
    pub(super) fn own() -> Option<Self> {
        let hosts = file::read_text(Path::new("/etc/hosts"), file::MAX_LEN).ok()?;
        Self::parse(&hosts, &sys::host_name())
    }

    /// Returns the DNS name of the StatefulSet's pod with this ordinal, which need not exist.
    pub(super) fn name_of(&self, ordinal: u32) -> String {
        format!("{}-{ordinal}.{}", self.set, self.domain)
    }

    /// Returns the cluster label that the Prometheus operator sets by default, `NAMESPACE/NAME`.
    pub(super) fn operator_label(&self) -> Option<String> {
        let namespace = self.domain.split('.').nth(1)?;
        Some(format!("{namespace}/{}", self.set.strip_prefix("alertmanager-")?))
    }

    /// The kubelet writes the address and `SET-ORDINAL.SERVICE.NAMESPACE.svc.DOMAIN` to /etc/hosts.
    fn parse(hosts: &str, host_name: &str) -> Option<Self> {
        let pod = host_name.split('.').next()?;
        let (set, ordinal) = pod.rsplit_once('-')?;
        let (address, domain) = hosts.lines().find_map(|line| {
            let mut words = line.split_whitespace();
            let address = words.next()?.parse().ok().filter(|ip: &IpAddr| !ip.is_loopback())?;
            Some((address, words.find_map(|name| name.strip_prefix(pod)?.strip_prefix('.'))?))
        })?;
        Some(Self {
            address,
            ordinal: ordinal.parse().ok()?,
            set: set.into(),
            domain: domain.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTS: &str = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n\
        192.0.2.9\tam-10.other\n192.0.2.1\tam-1.pods.alerting.svc.cluster.local\tam-1\n";

    #[test]
    fn siblings_have_the_domain_of_the_pod() {
        for host_name in ["am-1", "am-1.pods.alerting.svc.cluster.local"] {
            let pod = Pod::parse(HOSTS, host_name).unwrap();
            assert_eq!((&*pod.address.to_string(), pod.ordinal), ("192.0.2.1", 1));
            assert_eq!(pod.name_of(0), "am-0.pods.alerting.svc.cluster.local");
        }
    }

    #[test]
    fn only_a_pod_with_the_operators_name_has_its_label() {
        let label = |set: &str| {
            let pod = Pod::parse(&HOSTS.replace("am-", &format!("{set}-")), &format!("{set}-1"));
            pod.unwrap().operator_label()
        };
        assert_eq!(label("alertmanager-main").as_deref(), Some("alerting/main"));
        assert_eq!(label("alertmanager"), None);
    }

    #[test]
    fn pod_of_a_deployment_and_a_node_are_in_no_statefulset() {
        for (hosts, host_name) in [
            ("192.0.2.1 am-5d8f7-24567", "am-5d8f7-24567"),
            ("192.0.2.1 am-x.pods.alerting", "am-x"),
            ("127.0.1.1 node-1.example.org node-1", "node-1"),
        ] {
            assert_eq!(Pod::parse(hosts, host_name), None, "{hosts}");
        }
    }
}
