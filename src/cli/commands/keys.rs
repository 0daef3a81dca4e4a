//! `hushwire genkey`, `pubkey` and `genpsk`, with the input, output and exit codes of `wg`.
//!
//! One difference: `wg` ignores a write error, while hushwire reports it. Secret keys are wiped
//! from memory. They are read and written without the buffers of std, which are not wiped.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use zeroize::Zeroizing;

use super::keyfile::{KeyFile, NotWritten};
use super::{Failure, remark};
use crate::cli::output::Output;
use crate::config::ValueError;
use crate::sys::file;
use crate::tunnel::{KEY_BASE64_LEN, KEY_LEN, PresharedKey, PrivateKey, PublicKey};

/// Print a new private key, as `wg genkey` does
#[derive(Debug, Default, Args)]
#[command(after_long_help = "\
Example:
  hushwire genkey --out private.key

Exit codes:
  0  done
  1  the key could not be generated or written")]
pub(crate) struct GenkeyArgs {
    #[command(flatten)]
    pub(crate) output: KeyOutput,
}

/// Read a private key and print its public key, as `wg pubkey` does
#[derive(Debug, Default, Args)]
#[command(after_long_help = "\
Example:
  hushwire pubkey < private.key

Exit codes:
  0  done
  1  the input is not a key")]
pub(crate) struct PubkeyArgs {}

/// Print a new preshared key, as `wg genpsk` does
#[derive(Debug, Default, Args)]
#[command(after_long_help = "\
Example:
  hushwire genpsk --out cluster.psk

Exit codes:
  0  done
  1  the key could not be generated or written")]
pub(crate) struct GenpskArgs {
    #[command(flatten)]
    pub(crate) output: KeyOutput,
}

#[derive(Debug, Default, Args)]
pub(crate) struct KeyOutput {
    /// Write the key to this new file, with mode 0600, instead of printing it
    ///
    /// An existing file is never overwritten.
    #[arg(long, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub(super) fn genkey(arguments: &GenkeyArgs, out: &mut Output) -> Result<(), Failure> {
    write_key(&new_private_key()?.to_base64(), arguments.output.out.as_deref(), out)
}

pub(super) fn genpsk(arguments: &GenpskArgs, out: &mut Output) -> Result<(), Failure> {
    write_key(
        &PresharedKey::from_bytes(*random_bytes()?).to_base64(),
        arguments.output.out.as_deref(),
        out,
    )
}

/// Writes a key to a new file, or prints it.
fn write_key(key: &str, file: Option<&Path>, out: &mut Output) -> Result<(), Failure> {
    let Some(path) = file else {
        warn_if_others_may_read();
        return print_key(key, out);
    };

    let key_file = KeyFile::write(path, key).map_err(|error| match error {
        NotWritten::Exists => Failure::failed(format_args!(
            "{} exists and is not overwritten; name another file, or move this one away",
            path.display()
        )),
        NotWritten::Failed(error) => {
            Failure::failed(format_args!("cannot write {}: {error}", path.display()))
        }
    })?;
    key_file.keep();
    Ok(())
}

pub(super) fn pubkey(out: &mut Output) -> Result<(), Failure> {
    let input = io::stdin().as_fd().try_clone_to_owned().map_err(Failure::failed)?;
    Ok(writeln!(out, "{}", read_public_key(File::from(input))?)?)
}

pub(super) fn new_private_key() -> Result<PrivateKey, Failure> {
    Ok(PrivateKey::from_random(*random_bytes()?))
}

fn random_bytes() -> Result<Zeroizing<[u8; KEY_LEN]>, Failure> {
    let mut bytes = Zeroizing::new([0; KEY_LEN]);
    getrandom::fill(bytes.as_mut())
        .map_err(|error| Failure::failed(format_args!("cannot read random bytes: {error}")))?;
    Ok(bytes)
}

fn print_key(key: &str, out: &mut Output) -> Result<(), Failure> {
    // Write the key and the newline in one call. Standard output then passes the line straight on,
    // and leaves no copy of the key in its buffer.
    let mut line = Zeroizing::new(String::with_capacity(KEY_BASE64_LEN + 1));
    line.push_str(key);
    line.push('\n');

    out.write_all(line.as_bytes())?;
    Ok(out.flush()?)
}

/// Prints the same warning as `wg` if standard output is a file that every user can access.
fn warn_if_others_may_read() {
    let output = io::stdout().as_fd().try_clone_to_owned().map(File::from);
    if let Ok(metadata) = output.and_then(|file| file.metadata())
        && metadata.is_file()
        && metadata.permissions().mode() & 0o007 != 0
    {
        remark(
            "Warning: writing to world accessible file.\n\
             Consider setting the umask to 077 and trying again.",
        );
    }
}

/// Reads a private key in base64, and returns its public key. Only white space and NUL may follow,
/// as for `wg`.
fn read_public_key(input: impl Read) -> Result<PublicKey, Failure> {
    let text = file::read_stream(input, file::MAX_LEN)
        .map_err(|error| Failure::failed(format_args!("cannot read standard input: {error}")))?;
    let text = file::decode(&text);

    // `wg` has one message for every invalid key.
    let no_key = || Failure::failed("Key is not the correct length or format");
    let (key, rest) = text.split_at_checked(KEY_BASE64_LEN).ok_or_else(no_key)?;
    if key.contains('\0') {
        return Err(Failure::failed(ValueError::zero_byte("the key")));
    }
    // `is_ascii_whitespace` would reject the vertical tab, which `isspace` in `wg` accepts.
    if !rest.chars().all(|c| "\0\t\n\x0b\x0c\r ".contains(c)) {
        return Err(Failure::failed("Trailing characters found after key"));
    }

    Ok(key.parse::<PrivateKey>().map_err(|_| no_key())?.public_key())
}
