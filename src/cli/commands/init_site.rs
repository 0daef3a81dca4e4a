//! `hushwire init-site`: writes the keys of a Kubernetes site to a directory, and prints its `[[peer]]` blocks.
//!
//! The blocks follow from the arguments and the key files alone, so the command can be repeated. It never deletes or
//! overwrites a key.

use std::fs::{self, DirBuilder};
use std::io::{self, Write};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use ipnet::{IpAdd, IpNet};

use super::init::block;
use super::keyfile::{KeyFile, NotWritten};
use super::keys::new_private_key;
use super::{Failure, remark};
use crate::cli::additions::InitSite;
use crate::config::{self, PeerEndpoint, Protocol};
use crate::tunnel::{PrivateKey, PublicKey};

pub(super) fn run(site: &InitSite, out: &mut dyn Write) -> Result<(), Failure> {
    let replicas = (0..).zip(&site.endpoints).map(|(ordinal, it)| Replica::new(site, ordinal, it));
    let replicas = replicas.collect::<Result<Vec<_>, _>>()?;
    DirBuilder::new().recursive(true).mode(0o700).create(&site.name).map_err(|error| {
        Failure::failed(format_args!("cannot create the directory {}: {error}", site.name))
    })?;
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
    fn new(site: &InitSite, ordinal: u32, endpoint: &PeerEndpoint) -> Result<Self, Failure> {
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
        let file = |suffix| Path::new(&site.name).join(format!("{ordinal}.private.key{suffix}"));
        let (key, old_key) = (file(""), file(".old"));
        if site.rotate && old_key.exists() {
            return Err(Failure::failed(format_args!(
                "a key rotation is in progress; finish it, and delete {}",
                old_key.display()
            )));
        }
        // Blocks without the key in use would lock the running replica out.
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

    /// Returns the old public key if there is one, and the current one, which is generated if missing.
    fn public_keys(&self) -> Result<Vec<PublicKey>, Failure> {
        match KeyFile::write(&self.key, &new_private_key()?.to_base64()) {
            Ok(file) => {
                file.keep();
                remark(format_args!("Wrote the new key {}. Keep it secret.", self.key.display()));
            }
            Err(NotWritten::Exists) => {}
            Err(NotWritten::Failed(error)) => return Err(cannot_write(&self.key, &error)),
        }
        let files = self.old_key.exists().then_some(&self.old_key).into_iter().chain([&self.key]);
        let read = |path: &PathBuf| config::read_key::<PrivateKey>(path).map_err(Failure::failed);
        files.map(|path| Ok(read(path)?.public_key())).collect()
    }
}

fn cannot_write(path: &Path, error: &io::Error) -> Failure {
    Failure::failed(format_args!("cannot write {}: {error}", path.display()))
}
