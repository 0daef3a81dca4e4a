//! Support for tests with real processes.
//!
//! - [`machine`]: a network namespace and a mount namespace, held open by one child process
//! - [`lab`]: machines on one switch; the topology is drawn there
//! - [`tunnel`]: hushwire in a machine, and the one file that all machines share
//! - [`manager`]: a service manager that starts hushwire, receives its messages and keeps its
//!   descriptors
//! - [`wireguard`]: wireguard-go or boringtun-cli in a machine, as a peer of hushwire
//! - [`alertmanager`]: a stock Alertmanager in a machine, used over its HTTP interface ([`http`])
//! - [`doctor`]: the findings of `hushwire doctor`, and a healthy cluster
//! - [`docker`]: Docker in a machine, with images of local files
//! - [`older`]: a program as on an older kernel
//! - [`iperf3`]: throughput between two machines; [`pings`]: lost echo requests
//! - [`stopwatch`]: timeouts that a busy machine cannot break
//! - [`forwarder`]: loses, delays, duplicates and records the datagrams between two tunnels
//! - [`capture`]: captures packets; [`checksums`] checks them, [`message`] names WireGuard messages
//! - [`frames`]: sends any Ethernet frame, and records the packets that a machine accepts
//! - [`guides`]: the code blocks of the guides, by name; [`manual`]: the manual pages
//! - [`randomness`]: counts the random bits of a secret
//!
//! Nothing here has a global name. When the test process ends or is killed, the pipe to each holder
//! closes, and the kernel removes namespaces, interfaces and sockets. A missing program is an error
//! that names the Debian package.

pub(crate) mod alertmanager;
pub(crate) mod capture;
pub(crate) mod checksums;
pub(crate) mod docker;
pub(crate) mod doctor;
pub(crate) mod forwarder;
pub(crate) mod frames;
pub(crate) mod guides;
pub(crate) mod http;
pub(crate) mod iperf3;
pub(crate) mod lab;
pub(crate) mod machine;
pub(crate) mod manager;
pub(crate) mod manual;
pub(crate) mod message;
pub(crate) mod older;
pub(crate) mod pings;
pub(crate) mod process;
pub(crate) mod randomness;
pub(crate) mod stopwatch;
pub(crate) mod tunnel;
pub(crate) mod wireguard;

use std::path::Path;
use std::time::Duration;

use stopwatch::Stopwatch;
use tempfile::TempDir;

/// Calls `probe` until it returns a value; panics with `what` after `limit` on a machine that is
/// not busy.
///
/// The limit only ends a hung test. To claim a time, assert on the one that this returns: see
/// [`stopwatch`].
///
/// Most probes start processes, so the interval grows with the time waited and with the duration of
/// a probe, from 5 to 200 ms.
#[track_caller]
pub(crate) fn wait_for<T>(
    what: &str,
    limit: Duration,
    mut probe: impl FnMut() -> Option<T>,
) -> (T, Duration) {
    let watch = Stopwatch::start();
    loop {
        let before = watch.elapsed();
        if let Some(value) = probe() {
            return (value, watch.elapsed());
        }
        let waited = watch.elapsed();
        assert!(!watch.is_over(limit), "waited {waited:.1?} ({limit:?} if idle) for: {what}");
        std::thread::sleep((waited / 16).max(waited - before).clamp(millis(5), millis(200)));
    }
}

pub(crate) const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

pub(crate) const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns the median and the largest of some durations.
pub(crate) fn median_and_worst(mut durations: Vec<Duration>) -> (Duration, Duration) {
    assert!(!durations.is_empty(), "there are no measurements");
    durations.sort();
    (durations[durations.len() / 2], durations[durations.len() - 1])
}

/// Rewrites glibc's text for `EADDRINUSE` to that of musl, which the packaged binary prints.
pub(crate) fn in_musl_wording(said: &str) -> String {
    said.replace("Address already in use", "Address in use")
}

/// Returns random bytes from the kernel.
pub(crate) fn random_bytes<const N: usize>() -> [u8; N] {
    use std::io::Read;
    let mut bytes = [0; N];
    let mut source = std::fs::File::open("/dev/urandom").expect("cannot open /dev/urandom");
    source.read_exact(&mut bytes).expect("cannot read /dev/urandom");
    bytes
}

/// Returns text that does not compress. memberlist compresses a silence's comment, and the test
/// needs its full size on the wire.
pub(crate) fn random_text(len: usize) -> String {
    const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let mut random = fastrand::Rng::new();
    (0..len).map(|_| char::from(ALPHABET[random.usize(..64)])).collect()
}

/// A temporary directory of one test, removed on drop.
///
/// It is outside the clone, which may be in a home that a process without capabilities cannot
/// enter.
pub(crate) struct Scratch(TempDir);

impl Scratch {
    pub(crate) fn new(what: &str) -> Self {
        Self(TempDir::with_prefix(format!("{what}-")).expect("cannot create a temporary directory"))
    }

    /// Returns the absolute path: commands inside a machine start in `/`.
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}
