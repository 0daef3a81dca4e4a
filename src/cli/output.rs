//! Standard output, with an error type of its own.
//!
//! `?` converts only this type to a command's failure, so no other I/O error can be reported as a
//! failed write.

use std::fmt;
use std::io::{self, Write};

/// Where a command prints its result.
#[derive(Default)]
pub(crate) struct Output {
    is_deferring: bool,
    /// The first error since [`Self::defer_errors`] began.
    deferred: Option<OutputError>,
}

#[derive(Debug, thiserror::Error)]
#[error("cannot write to standard output: {0}")]
pub(crate) struct OutputError(pub(crate) io::Error);

impl Output {
    pub(crate) fn write_all(&mut self, bytes: &[u8]) -> Result<(), OutputError> {
        let write = || io::stdout().write_all(bytes).map_err(OutputError);
        if !self.is_deferring {
            return write();
        }
        if self.deferred.is_none() {
            self.deferred = write().and_then(|()| flush()).err();
        }
        Ok(())
    }

    /// Serves `write!` and `writeln!`.
    pub(crate) fn write_fmt(&mut self, text: fmt::Arguments<'_>) -> Result<(), OutputError> {
        self.write_all(text.to_string().as_bytes())
    }

    pub(crate) fn flush(&mut self) -> Result<(), OutputError> {
        if self.is_deferring { Ok(()) } else { flush() }
    }

    /// Runs a command that a lost terminal must not abort. Also returns the first error of its
    /// writes, which all appear to succeed.
    pub(crate) fn defer_errors<T>(
        &mut self,
        command: impl FnOnce(&mut Self) -> T,
    ) -> (T, Option<OutputError>) {
        self.is_deferring = true;
        let result = command(self);
        self.is_deferring = false;
        (result, self.deferred.take())
    }
}

fn flush() -> Result<(), OutputError> {
    io::stdout().flush().map_err(OutputError)
}
