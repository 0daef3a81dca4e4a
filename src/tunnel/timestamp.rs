//! Reads the timestamp in a handshake initiation, which boringtun compares but does not return.
//!
//! An initiation must be newer than its sender's previous one, so a peer whose clock was set back
//! is rejected. Comparing the timestamps of both initiations shows how far the clock went back.

use std::time::Duration;

use blake2::Blake2s256;
use blake2::digest::{Digest, FixedOutput, KeyInit, Update};
use hmac::SimpleHmac;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use x25519_dalek::{PublicKey, StaticSecret};

const CONSTRUCTION: &[u8] = b"Noise_IKpsk2_25519_ChaChaPoly_BLAKE2s";
const IDENTIFIER: &[u8] = b"WireGuard v1 zx2c4 Jason@zx2c4.com";
/// The Unix epoch as a TAI64 label. Leap seconds do not matter for a difference.
const EPOCH: u64 = 1 << 62;

/// Returns the timestamp of an initiation, as the time since the Unix epoch (section 5.4.2 of the
/// paper).
pub(super) fn read(secret: &StaticSecret, peer: &PublicKey, initiation: &[u8]) -> Option<Duration> {
    let ephemeral: [u8; 32] = initiation.get(8..40)?.try_into().ok()?;
    let key = initiation.get(40..88)?;
    let timestamp = initiation.get(88..116)?;
    let chain = hash(&[CONSTRUCTION]);
    let transcript = hash(&[&hash(&[&chain, IDENTIFIER]), PublicKey::from(secret).as_bytes()]);
    let transcript = hash(&[&hash(&[&transcript, &ephemeral]), key]);
    let [chain, _] = derive(&chain, &ephemeral)?;
    let shared = secret.diffie_hellman(&PublicKey::from(ephemeral));
    let [chain, _] = derive(&chain, shared.as_bytes())?;
    let [_, key] = derive(&chain, secret.diffie_hellman(peer).as_bytes())?;
    let key = LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, &key).ok()?);
    let nonce = Nonce::assume_unique_for_key([0; 12]);
    let mut timestamp = timestamp.to_vec();
    let text = key.open_in_place(nonce, Aad::from(transcript), &mut timestamp).ok()?;
    let (seconds, nanos) = text.split_first_chunk()?;
    let seconds = u64::from_be_bytes(*seconds).checked_sub(EPOCH)?;
    Some(Duration::new(seconds, u32::from_be_bytes(nanos.try_into().ok()?)))
}

fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Blake2s256::new();
    for part in parts {
        Digest::update(&mut hash, part);
    }
    hash.finalize().into()
}

/// Derives the next chaining key and a key for a message (the paper's `KDF2`).
fn derive(chain: &[u8], input: &[u8]) -> Option<[[u8; 32]; 2]> {
    let first = mac(chain, &[input])?;
    let next = mac(&first, &[&[1]])?;
    Some([next, mac(&first, &[&next, &[2]])?])
}

fn mac(key: &[u8], parts: &[&[u8]]) -> Option<[u8; 32]> {
    let mut mac = SimpleHmac::<Blake2s256>::new_from_slice(key).ok()?;
    for part in parts {
        mac.update(part);
    }
    Some(mac.finalize_fixed().into())
}
