//! Reads the user and the password for Alertmanager's API from their file.
//!
//! No error contains any of the file's text, and only a request to this machine's member does.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64ct::{Base64, Encoding};
use zeroize::Zeroizing;

use crate::sys::file;

/// The file with one line, `USER:PASSWORD`.
pub(crate) const PATH: &str = "/etc/hushwire/api.password";
const MAX_FILE_LEN: usize = 4096;

/// A user and a password, encoded for HTTP basic authentication.
#[derive(Clone)]
pub(crate) struct Password(Zeroizing<String>);

impl Password {
    /// Reads the file.
    ///
    /// # Errors
    /// `NotFound` if there is no file. Any other error's text follows the file's path.
    pub(super) fn read(path: &Path) -> io::Result<Self> {
        let unreadable =
            |error: io::Error| io::Error::new(error.kind(), format!("cannot be read: {error}"));
        let text = file::read_text(path, MAX_FILE_LEN).map_err(unreadable)?;
        let mode = fs::metadata(path).map_err(unreadable)?.permissions().mode() & 0o777;
        if mode & 0o007 != 0 {
            return Err(io::Error::other(format!("has mode {mode:04o}: run `chmod 600` on it")));
        }

        let line = text.trim();
        if !line.contains(':') || line.contains(char::is_control) {
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                "must have one line, USER:PASSWORD",
            ));
        }
        Ok(Self(Zeroizing::new(Base64::encode_string(line.as_bytes()))))
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], mode: u32) -> Result<String, String> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("api.password");
        file::replace(&path, bytes, mode).unwrap();
        let password = Password::read(&path).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(Base64::decode_vec(password.as_str()).unwrap()).unwrap())
    }

    #[test]
    fn file_is_read_as_different_editors_save_it() {
        let line = "sre:p:ä s@s";
        let windows = format!("\u{feff}{line}\r\n");
        for saved in [
            windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            windows.into_bytes(),
            line.into(),
            format!("\n{line} \n\n").into_bytes(),
        ] {
            assert_eq!(read(&saved, 0o600).as_deref(), Ok(line), "{saved:?}");
        }
    }

    #[test]
    fn error_names_the_cause_but_not_the_password() {
        for text in ["", "secret", "a:secret\nb:secret"] {
            let error = read(text.as_bytes(), 0o600).unwrap_err();
            assert_eq!(error, "must have one line, USER:PASSWORD");
        }
        assert_eq!(read(b"a:b", 0o644).unwrap_err(), "has mode 0644: run `chmod 600` on it");
        assert!(read(&[b':'; 4097], 0o600).unwrap_err().contains("larger than 4096 bytes"));
    }
}
