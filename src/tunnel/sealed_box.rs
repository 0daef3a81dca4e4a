//! Encrypts bytes for the owner of a public key, like libsodium's sealed box but with the
//! primitives of WireGuard.
//!
//! A box is an ephemeral public key, followed by the ciphertext. It does not authenticate its
//! sender, and is never sent to a peer.

use blake2::Blake2s256;
use blake2::digest::Digest;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use x25519_dalek::StaticSecret;
use zeroize::Zeroizing;

use super::keys::{KEY_LEN, PrivateKey, PublicKey};
use crate::sys::locked::wipe_stack;

/// Domain separation from the keys that WireGuard's handshake derives.
const LABEL: &[u8] = b"hushwire sealed box 1";
/// A constant nonce is safe, because each derived key encrypts only one box.
const NONCE: [u8; 12] = [0; 12];

/// Returns a box for a recipient; `None` if its public key is invalid. `ephemeral` must be random,
/// and used only here.
pub(crate) fn seal(ephemeral: &PrivateKey, recipient: &PublicKey, text: &[u8]) -> Option<Vec<u8>> {
    let sender = ephemeral.public_key();
    let mut sealed = text.to_vec();
    let result = with_key(ephemeral, recipient, [&sender, recipient], |key, nonce| {
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed).ok()
    });
    wipe_stack();
    result.map(|()| [sender.as_bytes(), &sealed[..]].concat())
}

/// Returns the contents of a box; `None` if it is for another key, or damaged.
pub(crate) fn open(own: &PrivateKey, sealed: &[u8]) -> Option<Vec<u8>> {
    let (sender, text) = sealed.split_first_chunk::<KEY_LEN>()?;
    let sender = PublicKey::from_bytes(*sender);
    let mut text = text.to_vec();
    let length = with_key(own, &sender, [&sender, &own.public_key()], |key, nonce| {
        key.open_in_place(nonce, Aad::empty(), &mut text).ok().map(|text| text.len())
    });
    wipe_stack();
    text.truncate(length?);
    Some(text)
}

/// Runs a function with the key of a box. Must not be inlined, so that [`wipe_stack`] overwrites
/// its copies of secrets.
#[inline(never)]
fn with_key<T>(
    own: &PrivateKey,
    other: &PublicKey,
    [sender, recipient]: [&PublicKey; 2],
    run: impl FnOnce(&LessSafeKey, Nonce) -> Option<T>,
) -> Option<T> {
    let shared = StaticSecret::from(*own.as_bytes()).diffie_hellman(&(*other.as_bytes()).into());
    if !shared.was_contributory() {
        return None;
    }
    let mut hash = Blake2s256::new_with_prefix(LABEL);
    for part in [shared.as_bytes(), sender.as_bytes(), recipient.as_bytes()] {
        hash.update(part);
    }
    let key: Zeroizing<[u8; KEY_LEN]> = Zeroizing::new(hash.finalize().into());
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &*key).ok()?);
    run(&key, Nonce::assume_unique_for_key(NONCE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recipient_opens_a_box_and_only_if_it_is_intact() {
        let [ephemeral, own, other] = [1, 2, 3].map(|it| PrivateKey::from_random([it; KEY_LEN]));
        let sealed = seal(&ephemeral, &own.public_key(), b"gossip").unwrap();
        assert!(!sealed.windows(6).any(|bytes| bytes == b"gossip"));
        assert_eq!(open(&own, &sealed).as_deref(), Some(&b"gossip"[..]));
        assert_eq!(open(&other, &sealed), None);
        // Both public keys are no secret, so they must not be enough for the box's key.
        let opens = |private: &PrivateKey| {
            let (sender, mut text) = (ephemeral.public_key(), sealed[KEY_LEN..].to_vec());
            let opened = with_key(private, &sender, [&sender, &own.public_key()], |key, nonce| {
                key.open_in_place(nonce, Aad::empty(), &mut text).ok().map(drop)
            });
            opened.is_some()
        };
        assert_eq!((opens(&own), opens(&other)), (true, false));
        for index in [0, KEY_LEN, sealed.len() - 1] {
            let mut damaged = sealed.clone();
            damaged[index] ^= 1;
            assert_eq!((open(&own, &damaged), open(&own, &sealed[..index])), (None, None));
        }
        // Anyone could open a box for a point of low order.
        assert_eq!(seal(&ephemeral, &PublicKey::from_bytes([0; KEY_LEN]), b"gossip"), None);
    }
}
