//! `hushwire-site.toml`: which Kubernetes site a pod belongs to. The Helm chart puts it beside the
//! configuration.
//!
//! It is a file of its own, because all sites share `hushwire.toml`. Unknown keys are ignored, so
//! that a later chart can add some.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use toml::de::DeTable;

use super::error::ValueError;
use super::model::Config;
use super::text::is_alphanumeric_or;
use super::{Host, PeerEndpoint};
use crate::sys::{self, file};

const FILE: &str = "hushwire-site.toml";

/// A Kubernetes site: the replicas `NAME-0`, `NAME-1` and so on, which run in one Kubernetes
/// namespace.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Site {
    name: String,
    /// The prefix that turns a replica's name into the name of its Service; `None` if there are no
    /// Services.
    service_prefix: Option<String>,
}

impl Site {
    /// Returns the path of the file that belongs to a configuration.
    pub(crate) fn path_beside(configuration: &Path) -> PathBuf {
        configuration.with_file_name(FILE)
    }

    /// Reads the file beside a configuration, if there is one.
    ///
    /// # Errors
    /// The file is unreadable or invalid. The error is meant as a warning, because the tunnel works
    /// without the file.
    pub(crate) fn read(configuration: &Path) -> Result<Option<Self>, ValueError> {
        let problem = match file::read_text(&Self::path_beside(configuration), file::MAX_LEN) {
            Ok(text) => match Self::parse(&text) {
                Some(site) => return Ok(Some(site)),
                None => "it is invalid".to_owned(),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => error.to_string(),
        };

        Err(ValueError::new(format!("{FILE} is ignored: {problem}"))
            .allowed("TOML with a line such as site = \"west\""))
    }

    fn parse(text: &str) -> Option<Self> {
        let table = DeTable::parse(text).ok()?.into_inner();
        let [name, service_prefix] = ["site", "service_prefix"].map(|key| {
            let value = table.get(key)?.get_ref().as_str()?;
            is_alphanumeric_or(value, "-").then(|| value.to_owned())
        });
        Some(Self { name: name?, service_prefix })
    }

    /// Checks that the pod with this ordinal may use the key of the block named `owner`.
    ///
    /// With another replica's key, the pod would take that replica's address and traffic.
    pub(super) fn check_key(&self, owner: &str, ordinal: Option<u32>) -> Result<(), ValueError> {
        let site = &self.name;
        let pod = match (self.ordinal_of(owner), ordinal) {
            (Some(_), None) => return Ok(()),
            (Some(key_ordinal), Some(ordinal)) if key_ordinal == ordinal => return Ok(()),
            (_, Some(ordinal)) => format!("{site}-{ordinal}"),
            (None, None) => format!("in {site}"),
        };

        Err(ValueError::new(format!("this is the key of {owner}, but this pod is {pod}")).hint(
            format!(
                "create the Secret from the directory {site} of `hushwire init-site`, or correct the chart's value `site`"
            ),
        ))
    }

    /// Prepends the Kubernetes Service to the endpoints of each replica in this site. The Service
    /// comes first because the configured endpoints may route through a node that is gone.
    pub(crate) fn add_services(&self, config: &mut Config) {
        let Some(prefix) = &self.service_prefix else { return };
        for peer in &mut config.peers {
            let Some(name) = peer.name.as_ref().filter(|name| self.ordinal_of(name).is_some())
            else {
                continue;
            };

            let host = Host::Name(format!("{prefix}{name}"));
            // The Service has the ports on which the replica listens.
            let ports = peer.udp_endpoints().take(1).chain(peer.tcp_endpoints());
            let services = ports.map(|endpoint| PeerEndpoint { host: host.clone(), ..*endpoint });

            let mut endpoints = Vec::new();
            for endpoint in services.chain(peer.endpoints.iter().cloned()) {
                if !endpoints.contains(&endpoint) {
                    endpoints.push(endpoint);
                }
            }
            peer.endpoints = endpoints;
        }
    }

    /// Returns the ordinal of a replica of this site, and `None` for any other name.
    fn ordinal_of(&self, name: &str) -> Option<u32> {
        name.strip_prefix(&self.name)?.strip_prefix('-')?.parse().ok()
    }
}

/// Returns N on a host whose name ends in `-N`, such as a pod of a StatefulSet.
pub(super) fn own_ordinal() -> Option<u32> {
    let host_name = sys::host_name();
    let (_, ordinal) = host_name.split('.').next()?.rsplit_once('-')?;
    ordinal.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::parser::parse_for_all;
    use crate::tunnel::{KEY_LEN, PublicKey};

    fn west() -> Site {
        Site::parse("site = 'west'\nservice_prefix = 'hushwire-'\nof_a_later_chart = 1").unwrap()
    }

    #[test]
    fn pod_accepts_only_the_key_of_its_site_and_ordinal() {
        for (owner, ordinal, is_accepted) in [
            ("west-1", Some(1), true),
            ("west-0", Some(1), false),
            ("east-1", Some(1), false),
            ("west-2-1", Some(1), false),
            ("vm", Some(1), false),
            ("west-1", None, true),
            ("east-1", None, false),
        ] {
            assert_eq!(west().check_key(owner, ordinal).is_ok(), is_accepted, "{owner}");
        }
    }

    #[test]
    fn replicas_of_the_site_prefer_their_services() {
        for (name, endpoints, expected) in [
            (
                "west-1",
                "['a:1', 'b:2', 'tcp:a:3', 'tcp:b:3']",
                "hushwire-west-1:1 tcp:hushwire-west-1:3 a:1 b:2 tcp:a:3 tcp:b:3",
            ),
            ("west-1", "'hushwire-west-1:1'", "hushwire-west-1:1"),
            ("east-1", "'a:1'", "a:1"),
            ("west-2-1", "'a:1'", "a:1"),
        ] {
            let key = PublicKey::from_bytes([1; KEY_LEN]);
            let text = format!(
                "[[peer]]\nname = '{name}'\npublic_key = '{key}'\nallowed_ips = '10.9.0.1'\nendpoint = {endpoints}"
            );
            let mut config = parse_for_all(&text, Path::new("t.toml")).unwrap();
            west().add_services(&mut config);
            let all: Vec<_> = config.peers[0].endpoints.iter().map(ToString::to_string).collect();
            assert_eq!(all.join(" "), expected);
        }
    }

    #[test]
    fn invalid_file_is_a_warning_and_a_missing_one_is_nothing() {
        let directory = tempfile::TempDir::new().unwrap();
        let configuration = directory.path().join("hushwire.toml");
        assert_eq!(Site::read(&configuration), Ok(None));
        for text in ["", "site = west", "site = 1", "site = \"a\\u001b\""] {
            std::fs::write(Site::path_beside(&configuration), text).unwrap();
            assert!(Site::read(&configuration).is_err(), "{text}");
        }
    }
}
