//! The overlay addresses of removed machines, in a file next to the last good configuration.
//!
//! Alertmanager remembers a member for hours, and keeps sending to it. Traffic to these addresses
//! must never be sent unencrypted, even after a reboot.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use ipnet::IpNet;
use tracing::warn;

use super::last_known_good::{self, LastKnownGood};
use crate::config::model::Config;
use crate::sys::file;

/// The maximum length of the list. Beyond it, the oldest addresses are unblocked.
const MAX_ADDRESSES: usize = 1000;
/// The maximum size of the list, in bytes.
const MAX_FILE_LEN: usize = 64 << 10;
const HEADER: &str = "\
# Overlay addresses that no machine in the configuration has any more. The firewall drops gossip for them,
# because Alertmanager remembers a removed member for hours. To use such an address for another cluster, delete
# its line, then run `hushwire reload`.
";

/// The addresses of the machines that were removed from one configuration file.
#[derive(Clone, Debug)]
pub(crate) struct Removed {
    path: PathBuf,
    /// The removed addresses, oldest first.
    addresses: Vec<IpAddr>,
    /// The overlay addresses of the last configuration.
    last_configured: Vec<IpNet>,
    /// True if the list has been saved to its file. The file is then authoritative, because an
    /// operator may edit it.
    is_written: bool,
}

impl Removed {
    /// Starts from the addresses of the last good configuration, to detect machines that were
    /// removed while hushwire was stopped. The saved list is read later, by `update`.
    pub(crate) fn read(last_known_good: &LastKnownGood) -> Self {
        // After a downgrade, this version may be unable to parse the last good copy. Then only the
        // addresses in the saved list count as removed.
        let last = last_known_good.read().and_then(|copy| copy.settings().ok());

        Self {
            path: Self::path_beside(last_known_good),
            addresses: Vec::new(),
            last_configured: last.iter().flat_map(Config::single_addresses).collect(),
            is_written: true,
        }
    }

    /// Returns the path of the list that belongs to a configuration file.
    pub(crate) fn path_beside(last_known_good: &LastKnownGood) -> PathBuf {
        last_known_good.path().with_extension("removed")
    }

    /// Returns the addresses in the file. An unreadable file counts as empty, and `hushwire up`
    /// warns of it.
    pub(crate) fn listed(last_known_good: &LastKnownGood) -> Vec<IpNet> {
        read(&Self::path_beside(last_known_good))
            .unwrap_or_default()
            .into_iter()
            .map(IpNet::from)
            .collect()
    }

    /// Returns the path of the list.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the addresses.
    pub(crate) fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// Adds the addresses that the previous configuration had and `config` lacks. Deletes the
    /// addresses that are back in `config`.
    pub(crate) fn update(&mut self, config: &Config) {
        if self.is_written {
            match read(&self.path) {
                Ok(addresses) => self.addresses = addresses,
                Err(error) => {
                    let path = self.path.display();
                    warn!(%error, "cannot read {path}: gossip to removed machines may be sent unencrypted");
                }
            }
        }

        let previous =
            std::mem::replace(&mut self.last_configured, config.single_addresses().collect());
        self.addresses.extend(previous.iter().map(IpNet::addr));

        let mut known = BTreeSet::new();
        self.addresses.retain(|address| !has_address(config, *address) && known.insert(*address));
        self.addresses.drain(..self.addresses.len().saturating_sub(MAX_ADDRESSES));
    }

    /// Removes and returns the addresses that other interfaces use.
    pub(crate) fn release(&mut self, is_foreign: impl Fn(IpAddr) -> bool) -> Vec<IpAddr> {
        self.addresses.extract_if(.., |address| is_foreign(*address)).collect()
    }

    /// Writes the list, unless the file is up to date.
    ///
    /// # Errors
    /// Fails if the directory is not writable. The list in memory then applies until the process
    /// exits.
    pub(crate) fn write(&mut self) -> io::Result<()> {
        // An unreadable file counts as empty, so it is replaced only if there is an address to
        // save. `update` has already warned of it.
        self.is_written = read(&self.path).unwrap_or_default() == self.addresses;
        if !self.is_written {
            let lines: String =
                self.addresses.iter().map(|address| format!("{address}\n")).collect();
            last_known_good::replace(&self.path, &format!("{HEADER}{lines}"))?;
            self.is_written = true;
        }
        Ok(())
    }
}

/// Returns true if a machine of the configuration has this address, or a subnet that contains it.
fn has_address(config: &Config, address: IpAddr) -> bool {
    config.peers.iter().flat_map(|peer| &peer.allowed_ips).any(|net| net.contains(&address))
        || config.own_addresses().contains(&address)
}

/// Reads the addresses from the file at `path`. Lines that are not an address are ignored.
fn read(path: &Path) -> io::Result<Vec<IpAddr>> {
    if !path.exists() {
        return Ok(Vec::new());
    }

    let text = file::read_text(path, MAX_FILE_LEN)?;
    Ok(text.lines().filter_map(|line| line.trim().parse().ok()).take(MAX_ADDRESSES).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::tunnel::PrivateKey;

    /// Returns the configuration with these machines.
    fn file(machines: &[u8]) -> String {
        let block = |machine: &u8| {
            let key = PrivateKey::from_random([*machine; 32]).public_key();
            format!("[[peer]]\npublic_key = \"{key}\"\nallowed_ips = [\"10.99.0.{machine}\"]\n")
        };
        machines.iter().map(block).collect()
    }

    fn parse(machines: &[u8]) -> Config {
        crate::config::parser::parse_for_all(&file(machines), Path::new("t.toml")).unwrap()
    }

    /// Updates the list for a configuration with these machines, and returns the last byte of each
    /// removed address.
    fn after(removed: &mut Removed, machines: &[u8]) -> Vec<u8> {
        removed.update(&parse(machines));
        let last = |address: &IpAddr| address.to_string().rsplit('.').next()?.parse().ok();
        removed.addresses().iter().filter_map(last).collect()
    }

    #[test]
    fn address_stays_in_the_list_until_a_file_has_it_again() {
        let directory = tempfile::tempdir().unwrap();
        let last_known_good = LastKnownGood::of(Path::new("t.toml"), Some(directory.path()));
        last_known_good.write(&file(&[1, 2, 3])).unwrap();
        // The machine was removed while hushwire was stopped.
        let mut removed = Removed::read(&last_known_good);
        assert_eq!(after(&mut removed, &[1, 2]), [3]);
        removed.write().unwrap();
        last_known_good.write(&file(&[1, 2])).unwrap();
        let mut removed = Removed::read(&last_known_good);
        assert_eq!(after(&mut removed, &[1]), [3, 2]);
        removed.write().unwrap();
        assert_eq!(after(&mut removed, &[1, 3]), [2]);
        removed.write().unwrap();
        // An operator deletes the list.
        fs::remove_file(removed.path()).unwrap();
        assert_eq!(after(&mut removed, &[1]), [3]);
    }

    #[test]
    fn list_that_cannot_be_read_is_reported_and_unblocks_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let last_known_good = LastKnownGood::of(Path::new("t.toml"), Some(directory.path()));
        last_known_good.write(&file(&[1, 2])).unwrap();
        let mut removed = Removed::read(&last_known_good);
        assert_eq!(after(&mut removed, &[1]), [2]);
        removed.write().unwrap();

        // Make the file too large to read. Removing its read permission would not stop root.
        fs::write(removed.path(), "10.99.0.2\n".repeat(MAX_FILE_LEN)).unwrap();
        let log = directory.path().join("log");
        let logger = tracing_subscriber::fmt().with_writer(fs::File::create(&log).unwrap());
        let _guard = tracing::subscriber::set_default(logger.finish());

        assert_eq!(after(&mut removed, &[1]), [2]);
        assert!(fs::read_to_string(log).unwrap().contains("cannot read"));
    }

    #[test]
    fn list_counts_although_it_cannot_be_written() {
        let last_known_good = LastKnownGood::of(Path::new("t.toml"), Some(Path::new("/dev/null")));
        let mut removed = Removed::read(&last_known_good);
        assert!(after(&mut removed, &[1, 2]).is_empty());
        for _ in 0..2 {
            assert_eq!(after(&mut removed, &[1]), [2]);
            assert!(removed.write().is_err());
        }
    }
}
