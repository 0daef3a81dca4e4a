//! `hushwire init-site`: writes the keys of a Kubernetes site to a directory, and its `[[peer]]`
//! blocks to a file beside it.
//!
//! The blocks depend only on the arguments, which default to those in that file, and on the key
//! files. So the command can be repeated. It never deletes or overwrites a key.

use std::fs::{self, DirBuilder};
use std::io::{self, IsTerminal};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use clap::Args;
use ipnet::{IpAdd, IpNet};

use super::init::block;
use super::keyfile::{KeyFile, NotWritten};
use super::keys::new_private_key;
use super::site_file::SiteFile;
use super::{Failure, remark};
use crate::cli::output::Output;
use crate::cli::single_address;
use crate::config::{self, PeerEndpoint, Protocol};
use crate::tunnel::{PrivateKey, PublicKey};

/// Generate the keys and peer blocks of a Kubernetes site
///
/// Writes a private key for each replica to the directory NAME, which becomes the
/// Secret "hushwire". Writes the public peer blocks to NAME.toml, for the Helm
/// chart at all sites, and prints them unless the output is a terminal.
///
/// Existing keys are kept, so run it again to add a replica or to change an
/// endpoint. Omitted endpoints and an omitted --address are taken from NAME.toml.
/// A .gitignore in the directory keeps the keys out of git.
#[derive(Debug, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example, for two replicas:
  hushwire init-site west --address 172.29.94.10 \\
      west.example.org:31820 west.example.org:31821

To start a key rotation:
  hushwire init-site west --rotate

Exit codes:
  0  done
  1  the arguments conflict, or a file cannot be read or written"
)]
pub(crate) struct InitSiteArgs {
    /// The name of the site; its peers are NAME-0, NAME-1 and so on
    #[arg(value_parser = site_name)]
    name: String,
    /// The endpoint of each replica, in order, as all peers reach it
    #[arg(value_name = "HOST:PORT")]
    endpoints: Vec<PeerEndpoint>,
    /// The overlay address of the first replica; the others count up from it
    #[arg(long, value_parser = single_address)]
    address: Option<IpNet>,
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

pub(super) fn run(arguments: &InitSiteArgs, out: &mut Output) -> Result<(), Failure> {
    let (name, path) = (&arguments.name, SiteFile::path(&arguments.name));
    let file = SiteFile::read(name)?;
    if file.is_some() && !Path::new(name).exists() {
        return Err(Failure::failed(format_args!(
            "{name}.toml lists keys, but the directory {name} is missing\n\
             Restore {name} from your secret store, or delete {name}.toml to create new keys."
        )));
    }

    let site = &Site::new(arguments, file.as_ref())?;
    let replicas = site.replicas()?;
    if arguments.rotate {
        replicas.iter().try_for_each(|replica| replica.check_rotation(name))?;
    }
    if let Some(key) = key_without_endpoint(site) {
        return Err(Failure::failed(format_args!(
            "{} has no endpoint\n\
             The blocks would lock its replica out. Give one endpoint for each replica, or\n\
             delete the key if you have removed its replica.",
            key.display()
        )));
    }

    DirBuilder::new().recursive(true).mode(0o700).create(site.name).map_err(|error| {
        Failure::failed(format_args!("cannot create the directory {}: {error}", site.name))
    })?;

    // The directory is usually in a clone, beside files to commit. `*` also matches this file.
    let ignore = Path::new(site.name).join(".gitignore");
    if !ignore.exists() {
        fs::write(&ignore, "*\n").map_err(|error| cannot_write(&ignore, &error))?;
    }

    let mut blocks = Vec::new();
    for replica in &replicas {
        if arguments.rotate {
            fs::rename(&replica.key, &replica.old_key)
                .map_err(|error| cannot_write(&replica.old_key, &error))?;
        }
        blocks.push(replica.block(&replica.public_keys()?));
    }
    let blocks = blocks.join("\n");
    SiteFile::write(name, &blocks).map_err(|error| cannot_write(&path, &error))?;
    remark(format_args!("Wrote the public peer blocks to {}.", path.display()));
    if !io::stdout().is_terminal() {
        write!(out, "{blocks}")?;
    }
    Ok(())
}

/// All that determines a site's blocks, apart from its keys.
struct Site<'a> {
    name: &'a str,
    endpoints: Vec<PeerEndpoint>,
    address: IpNet,
    udp_only: bool,
}

impl<'a> Site<'a> {
    /// Completes the arguments from the site's file. Complete arguments take nothing from it.
    fn new(arguments: &'a InitSiteArgs, file: Option<&SiteFile>) -> Result<Self, Failure> {
        let InitSiteArgs { name, endpoints, address, udp_only, .. } = arguments;
        let endpoints = (!endpoints.is_empty()).then(|| endpoints.clone());
        if let (Some(endpoints), Some(address)) = (endpoints.clone(), *address) {
            return Ok(Self { name, endpoints, address, udp_only: *udp_only });
        }

        let Some(file) = file else {
            return Err(Failure::failed(format_args!(
                "{name}.toml is missing or empty, so give the endpoints and --address\n\
                 If the site exists, run this beside its file, and without `> {name}.toml`."
            )));
        };
        let Some(stored) = Self::stored(name, file) else {
            return Err(Failure::failed(format_args!(
                "{name}.toml has been edited, and this would undo the changes\n\
                 To replace the file anyway, give the endpoints and --address."
            )));
        };
        Ok(Self {
            name,
            endpoints: endpoints.unwrap_or(stored.endpoints),
            address: address.unwrap_or(stored.address),
            udp_only: *udp_only || stored.udp_only,
        })
    }

    /// Returns the site from which the file was written, or `None` if no site gives that file.
    fn stored(name: &'a str, file: &SiteFile) -> Option<Self> {
        let (endpoints, address) = (file.endpoints(), file.address()?);
        let site = Self { name, endpoints, address, udp_only: file.is_udp_only() };
        let replicas = site.replicas().ok()?;
        let blocks = replicas.iter().zip(&file.peers).map(|(replica, peer)| {
            replica.block(&Vec::from_iter([peer.public_key].into_iter().chain(peer.other_key)))
        });
        file.equals(&blocks.collect::<String>()).then_some(site)
    }

    fn replicas(&self) -> Result<Vec<Replica>, Failure> {
        let numbered = (0..).zip(&self.endpoints);
        numbered.map(|(ordinal, endpoint)| Replica::new(self, ordinal, endpoint)).collect()
    }
}

/// Returns the first key in the site's directory whose replica has no endpoint.
fn key_without_endpoint(site: &Site<'_>) -> Option<PathBuf> {
    let ordinal = |key: &Path| -> Option<usize> {
        key.file_name()?.to_str()?.strip_suffix(".private.key")?.parse().ok()
    };
    let files = fs::read_dir(site.name).ok()?.flatten().map(|entry| entry.path());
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
    fn new(site: &Site<'_>, ordinal: u32, endpoint: &PeerEndpoint) -> Result<Self, Failure> {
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

        let key = Path::new(site.name).join(format!("{ordinal}.private.key"));
        let old_key = key.with_extension("key.old");
        let fallback = (!site.udp_only).then(|| format!("tcp:{endpoint}"));
        Ok(Self {
            name: format!("{}-{ordinal}", site.name),
            endpoints: [endpoint.to_string()].into_iter().chain(fallback).collect(),
            address: address.into(),
            key,
            old_key,
        })
    }

    /// Checks that the replica's key can be rotated, before any file is changed.
    fn check_rotation(&self, site: &str) -> Result<(), Failure> {
        if self.old_key.exists() {
            return Err(Failure::failed(format_args!(
                "a key rotation is in progress: {} exists\n\
                 To write the blocks again, run this without --rotate. Before another\n\
                 rotation, finish this one, and delete {site}/*.old.",
                self.old_key.display()
            )));
        }
        // A rotation needs the current key. Without it, the blocks would lack the public
        // key of the running replica, and lock that replica out.
        if !self.key.exists() {
            return Err(Failure::failed(format_args!(
                "cannot rotate {}: it does not exist\n\
                 Restore the directory from your secret store. For a new replica, or to replace\n\
                 a lost key, run this without --rotate.",
                self.key.display()
            )));
        }
        // Fail for an invalid key before another replica's key is renamed.
        read_public_key(&self.key).map(drop)
    }

    fn block(&self, keys: &[PublicKey]) -> String {
        block(&self.name, keys, &self.endpoints, &[self.address])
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
