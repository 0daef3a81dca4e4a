//! Finds the public keys that the operator has removed from a configuration file, even if that file
//! is invalid.
//!
//! If the file is invalid at startup, hushwire falls back to the last good configuration. That must
//! not restore access for a machine that has since been removed.

use std::collections::BTreeSet;

use super::model::{Config, Keys};
use super::{Peer, plain};
use crate::tunnel::PublicKey;

/// Public keys that no machine may use.
pub type Revoked = BTreeSet<PublicKey>;

/// The length of a key in base64, without the trailing `=`.
const UNPADDED_KEY_LEN: usize = 43;

impl Config {
    /// Returns the public keys that are missing from the text of a newer file.
    ///
    /// `self` must be the configuration for all machines, not narrowed to one. A text without any
    /// key revokes nothing, because an editor can leave an empty file when the disk is full.
    pub(crate) fn keys_missing_in(&self, text: &str) -> Revoked {
        let present_keys = keys(text);
        if present_keys.is_empty() {
            return Revoked::new();
        }

        let all =
            self.peers.iter().flat_map(|peer| peer.other_key.into_iter().chain([peer.public_key]));
        all.filter(|key| !present_keys.contains(key)).collect()
    }

    /// Removes the revoked public keys. A peer with no key left is removed with its preshared key.
    pub(crate) fn revoke(&mut self, revoked: &Revoked, keys: Option<&mut Keys>) {
        let mut stays = Vec::new();
        for peer in &mut self.peers {
            stays.push(peer.revoke(revoked));
        }

        retain_marked(&mut self.peers, &stays);
        if let Some(keys) = keys {
            retain_marked(&mut keys.preshared, &stays);
        }
    }
}

impl Peer {
    /// Removes public keys. Returns false if none is left.
    fn revoke(&mut self, revoked: &Revoked) -> bool {
        self.other_key.take_if(|key| revoked.contains(key));
        if revoked.contains(&self.public_key) {
            let Some(other) = self.other_key.take() else { return false };
            self.public_key = other;
        }
        true
    }
}

/// Keeps the items at whose index `marks` is true.
fn retain_marked<T>(items: &mut Vec<T>, marks: &[bool]) {
    let mut marks = marks.iter();
    items.retain(|_| marks.next() == Some(&true));
}

/// Returns everything that looks like a key in a text, which may be invalid TOML.
///
/// Comments are ignored: commenting out a block removes the machine.
fn keys(text: &str) -> BTreeSet<PublicKey> {
    let text = plain(text);
    let code = text.lines().filter_map(|line| line.split('#').next());
    code.flat_map(|line| line.split(|c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/'))
        .filter(|word| word.len() == UNPADDED_KEY_LEN)
        .filter_map(|word| format!("{word}=").parse().ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::parser::parse_for_all;
    use crate::tunnel::KEY_LEN;

    fn key(number: u8) -> PublicKey {
        PublicKey::from_bytes([number; KEY_LEN])
    }

    fn block(number: u8) -> String {
        let key = key(number);
        format!("[[peer]]\npublic_key = \"{key}\"\nallowed_ips = [\"10.99.0.{number}/32\"]\n")
    }

    #[test]
    fn key_that_the_file_no_longer_has_is_removed() {
        let both = format!("[\"{}\", \"{}\"]", key(4), key(6));
        let copy = [3, 4, 5].map(block).concat().replace(&format!("\"{}\"", key(4)), &both);
        let all = parse_for_all(&copy, Path::new("a")).unwrap();
        let commented_out = block(4).replace('\n', "\n# ");
        for (file, gone) in [
            (block(3) + &block(5) + "[interface", vec![4, 6]),
            (format!("{}# {commented_out}{}", block(5), block(3)), vec![4, 6]),
            (format!("public_key={}", key(6)), vec![3, 4, 5]),
            (format!("# all\r{}", [3, 4].map(block).concat().replace('\n', "\r")), vec![5, 6]),
            (format!("peers = ['{}', '{}', '{}']", key(3), key(4), key(6)), vec![5]),
            (String::new(), vec![]),
            ("[interface]\nmtu = 5".to_owned(), vec![]),
        ] {
            let revoked = all.keys_missing_in(&file);
            assert_eq!(revoked, gone.iter().copied().map(key).collect(), "{file}");
            // Our own block supplies our address, and is not a peer.
            let mut config = all.clone().for_block(Some(0));
            config.revoke(&revoked, None);
            let left = config.peers.iter().map(|peer| (peer.public_key, peer.other_key));
            let left = left.flat_map(|(first, other)| [Some(first), other]).flatten();
            let expected = [4, 6, 5].into_iter().filter(|number| !gone.contains(number)).map(key);
            assert_eq!(left.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{file}");
        }
    }
}
