//! hushwire closes its file descriptors, and can pass on all that a worker needs.

use std::assert_matches;
use std::fs;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use hushwire::internals::overlay::{NetnsTarget, Overlay, Reconciler, State};
use hushwire::internals::sys::fd_passing;
use hushwire::internals::sys::udp::{Paths, Udp};

use crate::netns::in_namespace;

fn open_descriptors() -> usize {
    fs::read_dir("/proc/self/fd").unwrap().count()
}

#[test]
fn removed_overlays_leave_no_descriptor() {
    in_namespace(|| {
        let overlay = Overlay {
            interface: "hush50".to_owned(),
            mtu: 1440,
            addresses: ["10.99.0.1/32".parse().unwrap()].into(),
            routes: ["10.99.0.2/32".parse().unwrap()].into(),
            closed: [].into(),
            behind: [].into(),
            networks: [].into(),
            gossip_ports: vec![9094],
            allow: None,
            exceptions: Vec::new(),
        };
        let before = open_descriptors();
        for _ in 0..50 {
            let mut reconciler = Reconciler::new(overlay.clone(), NetnsTarget::Own, None);
            assert_matches!(reconciler.apply(), State::Up);
            reconciler.remove();
            let _udp = Udp::bind(0, 0).unwrap();
            Paths::open(0).mtu("127.0.0.1:9".parse().unwrap()).unwrap();
        }
        assert_eq!(open_descriptors(), before);
    });
}

#[test]
fn worker_gets_nine_descriptors_and_eight_tcp_ports_at_once() {
    let (parent, worker) = UnixStream::pair().unwrap();
    fd_passing::send(&parent, b"serve", &[parent.as_fd(); 17]).unwrap();
    let (bytes, descriptors) = fd_passing::receive(&worker, 100).unwrap();
    assert_eq!((&bytes[..], descriptors.len()), (&b"serve"[..], 17));
}
