//! The real binary from end to end: it creates keys, and carries packets between two machines.
//!
//! This needs neither root nor another program. Each machine is a network namespace, inside a user
//! namespace of the test. A cable relays and records the datagrams between two machines.
//!
//! ```text
//!   machine 2 ───── cable ───── machine 1 ───── cable ───── machine 3, a stranger:
//!   10.99.0.2                   10.99.0.1                   the others do not list its key
//! ```
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

mod keys;
mod namespaces;
mod network;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../support/mod.rs"]
mod support;

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use namespaces::{hushwire, in_user_namespace};
use network::{Cable, Network};
use support::message::Message;
use support::process::{Process, succeed};
use support::{millis, seconds, wait_for};

const GOSSIP: &[u8] = b"silence: disk 7 of db3 is being replaced";
/// Only ends a test that hangs.
const TIMEOUT: Duration = seconds(30);

#[test]
fn tunnel_carries_only_allowed_traffic_of_peers_and_encrypts_it() {
    in_user_namespace("tunnel_carries_only_allowed_traffic_of_peers_and_encrypts_it", scenario);
}

fn scenario([one, two, stranger]: [Network; 3]) {
    let (cable, strangers_cable) = (Cable::between(&one, &two), Cable::between(&one, &stranger));
    let [block1, block2, strangers_block] = [&one, &two, &stranger].map(create_key);
    let daemons = [
        up(&one, [&block1, &block2]),
        up(&two, [&block1, &block2]),
        up(&stranger, [&block1, &strangers_block]),
    ];
    let [udp1, udp2, strangers_udp] = [&one, &two, &stranger].map(|it| bind_udp(it, 9094));

    // The stranger tries to connect, and machine 2 tries a port that the filter does not allow.
    strangers_udp.send_to(b"forged", one.overlay(9094)).unwrap();
    wait_for("machine 1 to reject the stranger", TIMEOUT, || {
        daemons[0].log().contains("not in the configuration").then_some(())
    });
    let other_port = bind_udp(&one, 53);
    udp2.send_to(GOSSIP, one.overlay(53)).unwrap();

    // UDP and TCP pass on the gossip port, in both directions.
    assert_udp_passes(&udp2, &udp1);
    assert_udp_passes(&udp1, &udp2);
    let state = GOSSIP.repeat(5000);
    assert_tcp_passes(&one, &two, &state);
    assert_tcp_passes(&two, &one, &state);

    // Nothing else has passed meanwhile.
    assert!(other_port.recv(&mut [0]).is_err(), "UDP passes on another port");
    one.enter();
    let _ssh = TcpListener::bind(one.overlay(22)).unwrap();
    two.enter();
    let connection = TcpStream::connect_timeout(&one.overlay(22), millis(200));
    assert!(connection.is_err(), "TCP passes on another port");
    assert_eq!(strangers_cable.sent_by(&one).len(), 0, "the stranger got a response");

    // The wire has carried all of it, as WireGuard messages without plaintext.
    for machine in [&one, &two] {
        let datagrams = cable.sent_by(machine);
        assert!(datagrams.concat().len() > state.len(), "the data took another path");
        for datagram in datagrams {
            assert_ne!(Message::of(&datagram), Message::Unknown, "{datagram:02x?}");
            assert!(!datagram.windows(GOSSIP.len()).any(|it| it == GOSSIP), "plaintext");
        }
    }
}

/// Creates the private key of a machine, and returns its `[[peer]]` block.
fn create_key(machine: &Network) -> String {
    let file = machine.directory().join("private.key");
    succeed(hushwire().args(["genkey", "--out"]).arg(&file));
    let pubkey = hushwire().arg("pubkey").stdin(File::open(file).unwrap()).output().unwrap();
    assert!(pubkey.status.success(), "{pubkey:?}");
    format!(
        r#"
        [[peer]]
        public_key = "{}"
        endpoint = "{}"
        allowed_ips = ["{}/32"]
        "#,
        String::from_utf8_lossy(&pubkey.stdout).trim(),
        machine.endpoint(),
        machine.overlay(0).ip(),
    )
}

/// Writes the configuration of a machine, and starts `hushwire up` there.
fn up(machine: &Network, peers: [&str; 2]) -> Process {
    let (number, port) = (machine.number, machine.endpoint().port());
    let head = format!(
        r#"
        [interface]
        name = "hush{number}"  # The machines share /run, which has the control sockets.
        listen_port = {port}
        mtu = 1420

        [filter]
        allow = ["tcp/9094", "udp/9094"]
        "#
    );
    let file = machine.directory().join("hushwire.toml");
    fs::write(&file, head + &peers.concat()).unwrap();

    let mut command = hushwire();
    command.args(["up", "--config"]).arg(&file).env("STATE_DIRECTORY", machine.directory());
    machine.enter();
    let daemon = Process::start(&format!("hushwire on machine {number}"), &mut command);
    succeed(hushwire().args(["wait", "--timeout", "60", "--config"]).arg(&file));
    daemon
}

fn bind_udp(machine: &Network, port: u16) -> UdpSocket {
    machine.enter();
    let socket = UdpSocket::bind(machine.overlay(port)).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket
}

fn assert_udp_passes(from: &UdpSocket, to: &UdpSocket) {
    let mut buffer = [0; 100];
    from.send_to(GOSSIP, to.local_addr().unwrap()).unwrap();
    let ((length, source), _) = wait_for("a datagram", TIMEOUT, || to.recv_from(&mut buffer).ok());
    assert_eq!((&buffer[..length], source), (GOSSIP, from.local_addr().unwrap()));
}

fn assert_tcp_passes(from: &Network, to: &Network, bytes: &[u8]) {
    to.enter();
    let listener = TcpListener::bind(to.overlay(9094)).unwrap();
    from.enter();
    let mut client = TcpStream::connect_timeout(&to.overlay(9094), TIMEOUT).unwrap();
    let sent = bytes.to_vec();
    std::thread::spawn(move || client.write_all(&sent));

    listener.set_nonblocking(true).unwrap();
    let ((mut server, _), _) = wait_for("a connection", TIMEOUT, || listener.accept().ok());
    server.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut received = Vec::new();
    server.read_to_end(&mut received).unwrap();
    assert!(received == bytes, "{} of {} bytes", received.len(), bytes.len());
}
