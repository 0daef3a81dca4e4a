//! The flags, certificates and proxies of a cluster before it moves to hushwire.

use std::process::Command;

use crate::support::alertmanager::Alertmanager;
use crate::support::machine::Machine;
use crate::support::process::{Process, need, succeed};
use crate::support::{Scratch, seconds, wait_for};

/// Returns the flags of a member that listens on all addresses. It joins the first two machines.
pub(super) fn old_flags(number: usize) -> Vec<String> {
    let peers = (1..=2).filter(|peer| *peer != number);
    let peers = peers.map(|peer| format!("--cluster.peer=192.0.2.{peer}:9094"));
    [format!("--cluster.advertise-address=192.0.2.{number}:9094")]
        .into_iter()
        .chain(peers)
        .collect()
}

/// HAProxy on one machine. It takes datagrams from socat by a UNIX socket, as a stream.
const HAPROXY: &str = "\
defaults
    mode tcp
    timeout connect 5s
    timeout client 60s
    timeout server 60s
listen to-peer-tcp
    bind 127.0.0.1:8084
    server peer PEER:9443
listen to-peer-udp
    bind unix@/run/to-peer.sock
    server peer PEER:9444
listen from-peer-tcp
    bind :9443
    server alertmanager 127.0.0.1:9094
listen from-peer-udp
    bind :9444
    server socat unix@/run/from-peer.sock
";

/// Returns the flags of both members of a plaintext cluster. `kind` is `listen` or `advertise`.
pub(crate) fn plaintext(kind: &str) -> [Vec<String>; 2] {
    [(1, 2), (2, 1)].map(|(own, peer)| {
        vec![
            format!("--cluster.{kind}-address=192.0.2.{own}:9094"),
            format!("--cluster.peer=192.0.2.{peer}:9094"),
        ]
    })
}

/// Returns the flags of both members of a cluster whose gossip passes [`forwarders`].
pub(crate) fn behind_forwarders() -> [Vec<String>; 2] {
    let flags = [
        "listen-address=127.0.0.1:9094",
        "advertise-address=127.0.0.1:8084",
        "peer=127.0.0.1:8084",
    ];
    let flags = flags.map(|flag| format!("--cluster.{flag}"));
    [flags.to_vec(), flags.to_vec()]
}

/// Creates a certificate for the gossip of two machines, and returns the flag that uses it.
pub(crate) fn tls_flag(scratch: &Scratch) -> String {
    tls_flag_for(scratch, "IP:192.0.2.1,IP:192.0.2.2,IP:10.99.0.1,IP:10.99.0.2")
}

/// Does the same with these subject alternative names.
pub(crate) fn tls_flag_for(scratch: &Scratch, names: &str) -> String {
    let script = "
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=gossip -keyout key -out cert \
            -addext subjectAltName=$0
        files=\"cert_file: $PWD/cert, key_file: $PWD/key\"
        echo \"{tls_server_config: {$files}, tls_client_config: {$files, ca_file: $PWD/cert}}\" >tls.yml";
    need("openssl");
    succeed(Command::new("sh").args(["-ec", script, names]).current_dir(scratch.path()));
    format!("--cluster.tls-config={}/tls.yml", scratch.path().display())
}

/// Starts HAProxy and socat on a machine, which is connected to machine `peer`.
pub(crate) fn forwarders(machine: &Machine, peer: usize) -> (Scratch, [Process; 3]) {
    let scratch = Scratch::new("haproxy");
    let file = scratch.path().join("haproxy.cfg");
    let text = HAPROXY.replace("PEER", &format!("192.0.2.{peer}"));
    std::fs::write(&file, text).expect("cannot write a file");
    let from_peer = ["UNIX-LISTEN:/run/from-peer.sock,fork,unlink-early", "UDP4:127.0.0.1:9094"];
    let to_peer = ["UDP4-RECVFROM:8084,bind=127.0.0.1,fork", "UNIX-CONNECT:/run/to-peer.sock"];
    let haproxy = ["-db", "-f", &file.display().to_string()];
    let processes = [
        machine.start("socat", &from_peer),
        machine.start("haproxy", &haproxy),
        machine.start("socat", &to_peer),
    ];
    wait_for("HAProxy to listen", seconds(10), || {
        machine.run("ss", &["-Hltn", "sport = 8084"]).contains(":8084").then_some(())
    });
    (scratch, processes)
}

pub(crate) fn wait_until_ready(alertmanagers: &[Alertmanager<'_>; 2]) {
    for alertmanager in alertmanagers {
        wait_for("a cluster of two", seconds(60), || {
            let (status, members) = alertmanager.cluster();
            (status == "ready" && members.len() == 2).then_some(())
        });
    }
}
