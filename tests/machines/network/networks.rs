//! A network behind a machine, in its `allowed_ips`: the hosts there answer other machines, and ask
//! nothing.
//!
//! ```text
//!      machine1               machine2               machine3
//!     10.99.0.1              10.99.0.2              10.99.0.3
//!                         172.20.5.1 (lan)
//!                                |
//!                        host, 172.20.5.9
//! ```

use std::net::UdpSocket;

use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

const FILTER: &str =
    "[filter]\nallow = [\"tcp/9094\", \"udp/9094\", \"tcp/9100\", \"udp/5353\", \"icmp\"]\n";

/// Returns true if a server gets a question, and the client its answer.
fn is_answered(client: &UdpSocket, server: &UdpSocket, address: &str) -> bool {
    let mut buffer = [0; 9];
    client.send_to(b"question", address).is_ok()
        && server.recv_from(&mut buffer).is_ok_and(|(_, from)| {
            server.send_to(b"answer", from).is_ok() && client.recv_from(&mut buffer).is_ok()
        })
}

#[test]
fn hosts_behind_a_machine_answer_and_cannot_join_the_cluster() {
    let lab = Lab::new(3);
    let [first, router, third] = [1, 2, 3].map(|number| lab.machine(number));
    let host = Machine::new("host");
    router.ip(&format!("link add lan type veth peer name eth0 netns {}", host.pid()));
    for (machine, interface, address) in
        [(router, "lan", "172.20.5.1"), (&host, "eth0", "172.20.5.9")]
    {
        machine.ip(&format!("addr add {address}/24 dev {interface}"));
        machine.ip(&format!("link set {interface} up"));
    }
    host.ip("route add default via 172.20.5.1");
    let mut identities = Identity::all(3, Family::V4, &[Family::V4]);
    identities[1].allowed_ips.push("172.20.5.0/24".to_owned());
    let files = Tunnel::write_files(&identities[1], &shared_file(FILTER, &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    let is_advised = || {
        let said = router.run(HUSHWIRE, &["check", "--config", &config]);
        assert!(said.contains("\nbehind      172.20.5.0/24"), "{said}");
        said.contains("net.ipv4.ip_forward=1")
    };
    assert!(is_advised());
    // The first process of a sidecar's container has this option.
    let sidecar =
        ["sh", "-c", "\"$0\" check --config \"$1\"; exit", HUSHWIRE, &config, "--sidecar"];
    let said =
        router.run("unshare", &[&["--pid", "--fork", "--mount-proc"], &sidecar[..]].concat());
    assert_says(&said, "add net.ipv4.ip_forward=1 to the sysctls of the container");
    router.sysctl("net/ipv4/ip_forward", "1");
    assert!(!is_advised());

    let _listeners: Vec<_> = [first, router, third, &host]
        .into_iter()
        .flat_map(|machine| [9094, 9100].map(|port| machine.listen(&format!("0.0.0.0:{port}"))))
        .collect::<Result<_, _>>()
        .expect("the ports are free");
    let reaches = |from: &Machine, to: &str, limit| {
        from.connect(to.parse().expect("an address"), limit).is_ok()
    };
    let udp = |machine: &Machine, port| {
        let socket = machine.udp(&format!("0.0.0.0:{port}")).expect("the port is free");
        socket.set_read_timeout(Some(seconds(1))).expect("an option of sockets");
        socket
    };
    let [server, own_server] = [&host, first].map(|machine| udp(machine, 5353));
    for filter in [FILTER, ""] {
        let tunnels = Tunnel::start_all_with(&lab, filter, &identities);
        let doctor = || {
            let said = tunnels[1].hushwire("doctor", &[]).stdout;
            String::from_utf8_lossy(&said).contains("run `sysctl net.ipv4.ip_forward=1`")
        };
        assert!(!doctor());
        router.sysctl("net/ipv4/ip_forward", "0");
        assert!(doctor());
        router.sysctl("net/ipv4/ip_forward", "1");
        for (from, to) in [
            (third, "10.99.0.1:9094"),
            (first, "10.99.0.2:9094"),
            (router, "10.99.0.3:9094"),
            (first, "172.20.5.9:9100"),
            (third, "172.20.5.1:9100"),
        ] {
            wait_for(&format!("{to} to be reached from {}", from.name), seconds(10), || {
                reaches(from, to, seconds(1)).then_some(())
            });
        }
        first.wait_for_echo("172.20.5.9");
        wait_for("an answer by UDP", seconds(10), || {
            is_answered(&udp(first, 0), &server, "172.20.5.9:5353").then_some(())
        });
        for (from, to) in [
            (first, "172.20.5.9:9094"),
            (first, "172.20.5.1:9094"),
            (&host, "10.99.0.1:9094"),
            (&host, "10.99.0.1:9100"),
            (&host, "10.99.0.2:9094"),
        ] {
            assert!(!reaches(from, to, millis(500)), "{to} is reached from {}", from.name);
        }
        assert!(!is_answered(&udp(&host, 0), &own_server, "10.99.0.1:5353"), "{filter}");
        assert!(!host.attempt("ping", &["-c1", "-W1", "10.99.0.1"]).status.success());
    }
}
