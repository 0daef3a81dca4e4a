//! The processes that carry the tunnel.
//!
//! `hushwire up` has two: the [`parent`] is privileged, and never reads untrusted input; the
//! [`worker`] has no capabilities, and reads keys and packets. They communicate over a [`channel`].
//! A bare device (`hushwire wg0`, [`bare`]) has one process. Both run the loop in [`packets`].
//!
//! For the commands, [`instance`] finds the running daemon, and [`drift`] compares the file with
//! what it has loaded.

mod bare;
mod channel;
mod clock;
mod debounce;
pub(crate) mod drift;
mod error;
pub(crate) mod instance;
mod notifications;
mod orphaned_netns;
mod packets;
pub(crate) mod parent;
pub(crate) mod resolver;
mod timer;
mod worker;

use std::fmt::Display;
use std::io;
use std::time::Duration;

use tokio::signal::unix::{Signal, SignalKind, signal};

pub(crate) use bare::{BareOptions, run_bare};
pub(crate) use error::Error;
pub(crate) use parent::open_network_warnings;
pub(crate) use parent::{InService, LastKnownGood, Removed, without_metrics, without_tcp};
pub use parent::{Options, Service, ServiceEnvironment, run};
pub(crate) use worker::run as run_worker;

use crate::sys::log;
use crate::tunnel::{Device, Gossip};

/// The directory for copies of the key files, with one subdirectory per unit. Used only if systemd
/// is too old for `LoadCredential=`.
pub(crate) const KEY_COPIES: &str = "/run/hushwire-keys";
/// How long to wait for a killed previous hushwire to release its socket and port.
const PREDECESSOR_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a process on a single-threaded tokio runtime.
fn block_on(process: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::Start("the runtime", error))?;
    runtime.block_on(async {
        tokio::spawn(log::keep_writing());
        process.await
    })
}

/// The signals that stop or reload a process. Without a handler, they would kill it.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
}

impl Signals {
    fn listen() -> Result<Self, Error> {
        let listen = |kind| signal(kind).map_err(|error| Error::Start("signal handling", error));
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: listen(SignalKind::hangup())?,
        })
    }
}

fn new_device(gossip: Option<Gossip>) -> Result<Device, Error> {
    let seed = getrandom::u64().map_err(io::Error::other);
    seed.map(|seed| Device::new(seed, gossip))
        .map_err(|error| Error::Start("the random generator", error))
}

/// Joins the items of a list for a log line.
fn join<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::randomness::random_bits;
    use crate::tunnel::{KEY_LEN, PrivateKey};

    #[test]
    fn receiver_index_of_a_new_device_has_24_random_bits() {
        let [own, peer] = [1, 2].map(|byte| PrivateKey::from_random([byte; KEY_LEN]));
        let (now, peer) = (clock::Clock::now(), peer.public_key());
        let index = || {
            let mut device = new_device(None).unwrap();
            device.set_private_key(now, Some(own.clone()));
            device.set_underlay(now, Some(51820));
            device.set_peer(now, peer, None);
            device.set_endpoints(now, &peer, vec!["192.0.2.2:51820".parse().unwrap()]);
            let (_, initiation) = device.poll_transmit().unwrap();
            initiation.contents[4..8].to_vec()
        };
        assert_eq!(random_bits(index), 24);
    }
}
