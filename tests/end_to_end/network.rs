//! The machines of the test, and the cables between them.
//!
//! A machine has only a loopback interface, so no packet can leave it. Each peer's endpoint is an
//! address of that interface, on which a cable listens.

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use nix::sched::{CloneFlags, setns, unshare};

/// The network namespace of one machine.
pub(crate) struct Network {
    pub(crate) number: u8,
    namespace: File,
}

impl Network {
    /// Creates a namespace, and moves the calling thread there.
    pub(crate) fn new(number: u8) -> io::Result<Self> {
        unshare(CloneFlags::CLONE_NEWNET)?;
        let network = Self { number, namespace: File::open("/proc/thread-self/ns/net")? };
        fs::create_dir(network.directory())?;
        Ok(network)
    }

    /// Moves the calling thread to this machine. A socket or a process stays where it was created.
    pub(crate) fn enter(&self) {
        setns(&self.namespace, CloneFlags::CLONE_NEWNET).unwrap();
    }

    /// Returns the directory for the machine's key, configuration and state.
    pub(crate) fn directory(&self) -> PathBuf {
        format!("/run/machine{}", self.number).into()
    }

    pub(crate) fn endpoint(&self) -> SocketAddr {
        ([127, 0, 0, self.number], 2000 + u16::from(self.number)).into()
    }

    pub(crate) fn overlay(&self, port: u16) -> SocketAddr {
        ([10, 99, 0, self.number], port).into()
    }
}

/// Relays the datagrams between two machines, and records each with the number of its sender.
#[derive(Clone, Default)]
pub(crate) struct Cable(Arc<Mutex<Vec<Recorded>>>);

type Recorded = (u8, Vec<u8>);

impl Cable {
    pub(crate) fn between(a: &Network, b: &Network) -> Self {
        let [in_a, in_b] = [(a, b), (b, a)].map(|(machine, peer)| {
            machine.enter();
            Arc::new(UdpSocket::bind(peer.endpoint()).unwrap())
        });
        let cable = Self::default();
        cable.relay(a.number, in_a.clone(), in_b.clone(), b.endpoint());
        cable.relay(b.number, in_b, in_a, a.endpoint());
        cable
    }

    pub(crate) fn sent_by(&self, machine: &Network) -> Vec<Vec<u8>> {
        let all = self.0.lock().unwrap();
        all.iter().filter(|it| it.0 == machine.number).map(|it| it.1.clone()).collect()
    }

    fn relay(&self, sender: u8, input: Arc<UdpSocket>, output: Arc<UdpSocket>, to: SocketAddr) {
        let (recorded, mut buffer) = (self.0.clone(), vec![0; 1 << 16]);
        std::thread::spawn(move || {
            loop {
                let length = input.recv(&mut buffer).unwrap();
                recorded.lock().unwrap().push((sender, buffer[..length].to_vec()));
                output.send_to(&buffer[..length], to).unwrap();
            }
        });
    }
}
