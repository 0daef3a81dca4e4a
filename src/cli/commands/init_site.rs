//! `hushwire init-site`: writes the keys of a Kubernetes site to a directory, and prints its
//! `[[peer]]` blocks.
//!
//! The blocks depend only on the arguments and the key files, so the command can be repeated. It
//! never deletes or overwrites a key.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ipnet::{IpAdd, IpNet};

use super::init::block;
use super::keyfile::{KeyFile, NotWritten};
use super::keys::new_private_key;
use super::{Failure, remark};
use crate::cli::output::Output;
use crate::cli::single_address;
use crate::config::{self, PeerEndpoint, Protocol};
use crate::tunnel::{PrivateKey, PublicKey};

/// Generate the keys and peer blocks of a Kubernetes site
///
/// Writes a private key for each replica to the directory NAME, which becomes the
/// Secret "hushwire". Prints the public peer blocks, for the Helm chart at all
/// sites. Existing keys are kept, so run it again to add a replica or to change an
/// endpoint. A .gitignore in the directory keeps the keys out of git.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example, for two replicas:
  hushwire init-site west --address 172.29.94.10 \\
      west.example.org:31820 west.example.org:31821 > west.toml

Exit codes:
  0  done
  1  the arguments conflict, or a key cannot be read or written"
)]
pub(crate) struct InitSiteArgs {
    /// The name of the site; its peers are NAME-0, NAME-1 and so on
    #[arg(value_parser = site_name)]
    name: String,
    /// The endpoint of each replica, in order, as all peers reach it
    #[arg(required = true, value_name = "HOST:PORT")]
    endpoints: Vec<PeerEndpoint>,
    /// The overlay address of the first replica; the others count up from it
    #[arg(long, value_parser = single_address)]
    address: IpNet,
    /// Add no TCP fallback, for a load balancer that cannot mix UDP and TCP
    #[arg(long)]
    udp_only: bool,
    /// Start a key rotation: generate new keys, and rename the current ones to *.old
    ///
    /// The blocks list both public keys until you delete those files.
    #[arg(long)]
    rotate: bool,
}

/// Validates a site's name, which becomes part of the names of Kubernetes Services.
fn site_name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-');
    let has_valid_ends = text.starts_with(|c: char| c.is_ascii_lowercase()) && !text.ends_with('-');
    match has_valid_ends && text.len() <= 40 && is_plain {
        true => Ok(text.to_owned()),
        false => Err("use up to 40 lowercase letters, digits and inner hyphens, a letter first"),
    }
}

pub(super) fn run(site: &InitSiteArgs, out: &mut Output) -> Result<(), Failure> {
    let replicas =
        (0..).zip(&site.endpoints).map(|(ordinal, endpoint)| Replica::new(site, ordinal, endpoint));
    let replicas = replicas.collect::<Result<Vec<_>, _>>()?;

    if let Some(key) = key_without_endpoint(site) {
        return Err(Failure::failed(format_args!(
            "{} has no endpoint\n\
             The blocks would lock its replica out. Give one endpoint for each replica, or\n\
             delete the key if you have removed its replica.",
            key.display()
        )));
    }

    DirBuilder::new().recursive(true).mode(0o700).create(&site.name).map_err(|error| {
        Failure::failed(format_args!("cannot create the directory {}: {error}", site.name))
    })?;

    // The directory is usually in a clone, beside files to commit. `*` also matches this file.
    let ignore = Path::new(&site.name).join(".gitignore");
    if !ignore.exists() {
        fs::write(&ignore, "*\n").map_err(|error| cannot_write(&ignore, &error))?;
    }

    let mut blocks = Vec::new();
    for replica in &replicas {
        if site.rotate {
            fs::rename(&replica.key, &replica.old_key)
                .map_err(|error| cannot_write(&replica.old_key, &error))?;
        }
        let keys = replica.public_keys()?;
        blocks.push(block(&replica.name, &keys, &replica.endpoints, &[replica.address]));
    }
    Ok(write!(out, "{}", blocks.join("\n"))?)
}

/// Returns the first key in the site's directory whose replica has no endpoint.
fn key_without_endpoint(site: &InitSiteArgs) -> Option<PathBuf> {
    let ordinal = |key: &Path| -> Option<usize> {
        key.file_name()?.to_str()?.strip_suffix(".private.key")?.parse().ok()
    };
    let files = fs::read_dir(&site.name).ok()?.flatten().map(|entry| entry.path());
    files.filter(|key| ordinal(key) >= Some(site.endpoints.len())).min_by_key(|key| ordinal(key))
}

struct Replica {
    name: String,
    endpoints: Vec<String>,
    address: IpNet,
    /// The file that the sidecar looks for in the Secret.
    key: PathBuf,
    /// The previous key, during a rotation.
    old_key: PathBuf,
}

impl Replica {
    /// Validates a replica, before any file is changed.
    fn new(site: &InitSiteArgs, ordinal: u32, endpoint: &PeerEndpoint) -> Result<Self, Failure> {
        if endpoint.protocol == Protocol::Tcp {
            return Err(Failure::failed(format_args!(
                "{endpoint}: leave out tcp:, since each endpoint gets a TCP fallback on its port"
            )));
        }
        if site.endpoints.iter().filter(|other| *other == endpoint).count() > 1 {
            return Err(Failure::failed(format_args!(
                "{endpoint} is given twice; each replica needs a host or a port of its own"
            )));
        }

        let address = match site.address.addr() {
            IpAddr::V4(first) if u32::from(first.octets()[3]) + ordinal > 254 => {
                return Err(Failure::failed(format_args!(
                    "counting up from {first}, the addresses would pass .254; choose a lower --address"
                )));
            }
            IpAddr::V4(first) => IpAddr::from(first.saturating_add(ordinal)),
            IpAddr::V6(first) => IpAddr::from(first.saturating_add(ordinal.into())),
        };

        let key = Path::new(&site.name).join(format!("{ordinal}.private.key"));
        let old_key = key.with_extension("key.old");
        if site.rotate && old_key.exists() {
            return Err(Failure::failed(format_args!(
                "a key rotation is in progress: {} exists\n\
                 To print the blocks again, as for a file that `>` has just emptied, run this\n\
                 without --rotate. Before another rotation, finish this one, and delete\n\
                 {}/*.old.",
                old_key.display(),
                site.name
            )));
        }
        // A rotation needs the current key. Without it, the printed blocks would lack the public
        // key of the running replica, and lock that replica out.
        if site.rotate && !key.exists() {
            return Err(Failure::failed(format_args!(
                "cannot rotate {}: it does not exist\n\
                 Restore the directory from your secret store. For a new replica, or to replace\n\
                 a lost key, run this without --rotate.",
                key.display()
            )));
        }

        let fallback = (!site.udp_only).then(|| format!("tcp:{endpoint}"));
        Ok(Self {
            name: format!("{}-{ordinal}", site.name),
            endpoints: [endpoint.to_string()].into_iter().chain(fallback).collect(),
            address: address.into(),
            key,
            old_key,
        })
    }

    /// Returns the old public key, if any, and the current public key. Generates the current key if
    /// it is missing.
    fn public_keys(&self) -> Result<Vec<PublicKey>, Failure> {
        match KeyFile::write(&self.key, &new_private_key()?.to_base64()) {
            Ok(file) => {
                file.keep();
                remark(format_args!("Wrote the new key {}. Keep it secret.", self.key.display()));
            }
            Err(NotWritten::Exists) => {}
            Err(NotWritten::Failed(error)) => return Err(cannot_write(&self.key, &error)),
        }

        let mut keys = Vec::new();
        if self.old_key.exists() {
            keys.push(read_public_key(&self.old_key)?);
        }
        keys.push(read_public_key(&self.key)?);
        Ok(keys)
    }
}

/// Returns the public key that belongs to a private key file.
fn read_public_key(path: &Path) -> Result<PublicKey, Failure> {
    Ok(config::read_key::<PrivateKey>(path).map_err(Failure::failed)?.public_key())
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format_args!("cannot write {}: {error}", path.display()))
}
