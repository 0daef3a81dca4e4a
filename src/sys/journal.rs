//! Gives lines on standard error their priority in systemd's journal, as `journalctl -p warning`
//! needs.
//!
//! The priority is a prefix such as `<4>`, which the journal removes from the text.

use std::borrow::Cow;
use std::sync::LazyLock;

use tracing::Level;

/// Returns true if standard error is the journal. The result is cached, and the first call must
/// happen before the process enters a sandbox.
pub(crate) fn is_standard_error() -> bool {
    // Compare the device and inode in `$JOURNAL_STREAM` with standard error, because a process
    // inherits the variable even if its standard error was redirected.
    static IS_JOURNAL: LazyLock<bool> = LazyLock::new(|| {
        #[expect(clippy::disallowed_methods, reason = "it describes a descriptor of this process")]
        let Some(stream) = std::env::var_os("JOURNAL_STREAM") else { return false };
        let stderr = rustix::fs::fstat(std::io::stderr());
        stderr.is_ok_and(|file| stream == *format!("{}:{}", file.st_dev, file.st_ino))
    });
    *IS_JOURNAL
}

/// Returns the text to write to standard error: for the journal, with a prefix of sd-daemon(3) on
/// each line.
pub(crate) fn with_priority(level: Level, text: &str) -> Cow<'_, str> {
    if !is_standard_error() {
        return text.into();
    }

    let prefix = match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    };
    text.split_inclusive('\n').flat_map(|line| [prefix, line]).collect()
}
