//! The keys that the commands create. These tests need no namespace.

use std::fs;
use std::process::Command;

use base64ct::{Base64, Encoding};

use crate::support::Scratch;
use crate::support::process::succeed;
use crate::support::randomness::random_bits;
use crate::support::tunnel::HUSHWIRE;

/// X25519 fixes five bits of a private key (RFC 7748, section 5).
const PRIVATE_KEY_BITS: usize = 256 - 5;

/// Runs a command in a new directory. Returns the key in `file`, or else the key that it prints.
fn new_key(arguments: &str, file: Option<&str>) -> Vec<u8> {
    let directory = Scratch::new("keys");
    let mut command = Command::new(HUSHWIRE);
    let printed = succeed(command.args(arguments.split(' ')).current_dir(directory.path()));
    let text = file.map_or(printed, |it| fs::read_to_string(directory.path().join(it)).unwrap());
    Base64::decode_vec(text.trim()).unwrap()
}

#[test]
fn every_bit_of_a_new_key_is_random() {
    let init = "init --name a --address 10.99.0.1 --config hushwire.toml";
    let init_site = "init-site west --address 10.99.0.1 192.0.2.1:51820";
    for (arguments, file, bits) in [
        ("genkey", None, PRIVATE_KEY_BITS),
        ("genpsk", None, 256),
        (init, Some("private.key"), PRIVATE_KEY_BITS),
        (init_site, Some("west/0.private.key"), PRIVATE_KEY_BITS),
    ] {
        assert_eq!(random_bits(|| new_key(arguments, file)), bits, "{arguments}");
    }
}
