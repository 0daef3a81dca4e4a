//! `NAME.toml`: the public peer blocks of a Kubernetes site, which `init-site` writes and reads.
//!
//! The file holds the arguments of the last run. It is replaced as a whole, and only if it belongs
//! to the site.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use ipnet::IpNet;

use super::Failure;
use crate::config::parser::parse_for_all;
use crate::config::{Peer, PeerEndpoint};
use crate::sys::file;

/// The blocks of an earlier run: one for each replica, in order.
pub(super) struct SiteFile {
    pub(super) peers: Vec<Peer>,
    settings_hash: u64,
}

impl SiteFile {
    /// Returns the path of a site's file, which is beside the directory of its keys.
    pub(super) fn path(site: &str) -> PathBuf {
        format!("{site}.toml").into()
    }

    /// Reads a site's file. Returns `None` if it is missing, or empty, as after `> NAME.toml`.
    pub(super) fn read(site: &str) -> Result<Option<Self>, Failure> {
        let path = Self::path(site);
        let shown = path.display();
        let text = match file::read_text(&path, file::MAX_LEN) {
            Ok(text) if text.trim().is_empty() => return Ok(None),
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => {
                return Err(Failure::failed(format_args!("cannot read {shown}: {error}")));
            }
        };

        let way_out = "Correct the file, or move it away and give the endpoints and --address.";
        let config = parse_for_all(&text, &path).map_err(|errors| {
            Failure::failed(format_args!("{shown} is invalid\n{errors}\n{way_out}"))
        })?;
        let is_replica = |(n, peer): (usize, &Peer)| peer.name == Some(format!("{site}-{n}"));
        if config.peers.is_empty() || !config.peers.iter().enumerate().all(is_replica) {
            return Err(Failure::failed(format_args!(
                "{shown} must list only this site's replicas, from {site}-0 upwards\n{way_out}"
            )));
        }
        Ok(Some(Self { peers: config.peers, settings_hash: config.settings_hash }))
    }

    /// Replaces a site's file, or the target of that link, and keeps its mode.
    pub(super) fn write(site: &str, blocks: &str) -> io::Result<()> {
        let path = fs::canonicalize(Self::path(site)).unwrap_or_else(|_| Self::path(site));
        let mode = path.metadata().map_or(0o644, |old| old.permissions().mode() & 0o777);
        file::replace(&path, blocks.as_bytes(), mode)
    }

    /// Returns the overlay address of the first replica.
    pub(super) fn address(&self) -> Option<IpNet> {
        self.peers.first()?.allowed_ips.first().copied()
    }

    /// Returns the first endpoint of each replica.
    pub(super) fn endpoints(&self) -> Vec<PeerEndpoint> {
        self.peers.iter().filter_map(|peer| peer.endpoints.first().cloned()).collect()
    }

    pub(super) fn is_udp_only(&self) -> bool {
        self.peers.iter().all(|peer| peer.tcp_endpoints().next().is_none())
    }

    /// Returns true if these blocks have the values of the file, whatever their layout.
    pub(super) fn equals(&self, blocks: &str) -> bool {
        parse_for_all(blocks, Path::new(""))
            .is_ok_and(|new| new.settings_hash == self.settings_hash)
    }
}
