//! A machine that can only leave through an HTTP proxy joins the cluster, with the commands of the
//! network page.

use std::io::{self, BufRead, BufReader, Write};
use std::net::TcpStream;
use std::thread;

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{Identity, Tunnel};
use crate::support::{guides, seconds, wait_for};

/// Returns a code block of the recipe, with the lab's addresses.
fn recipe(name: &str) -> String {
    let block = guides::block(name).replace("\\\n", "");
    block.replace("machine2.example.org", "192.0.2.2").replace("proxy.example.org", "192.0.2.3")
}

/// Serves one `CONNECT` request to machine2's port 443, and relays in the background.
fn relay(proxy: &Machine, mut client: TcpStream) {
    let mut request = BufReader::new(client.try_clone().expect("it is open"));
    let lines = (&mut request).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    assert!(head[0].starts_with("CONNECT 192.0.2.2:443 "), "{head:?}");
    let mut server = proxy.connect(([192, 0, 2, 2], 443).into(), seconds(20)).expect("it listens");
    client.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").expect("it is open");
    let mut responses = server.try_clone().expect("it is open");
    thread::spawn(move || io::copy(&mut request, &mut server));
    thread::spawn(move || io::copy(&mut responses, &mut client));
}

#[test]
fn cluster_forms_through_an_http_proxy() {
    let lab = Lab::new(3);
    let rules = "table inet host { chain out { type filter hook output priority 0; ip daddr 192.0.2.2 drop; }; }";
    lab.machine(1).run("nft", &[rules]);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities.iter_mut().for_each(|identity| identity.endpoint = None);
    identities[1].extra = recipe("block:proxy-endpoints");
    let tunnels = Tunnel::start_all(&lab, &identities);

    let proxy = lab.machine(3).listen("192.0.2.3:3128").expect("the port is free");
    proxy.set_nonblocking(true).expect("it is open");
    let socat = recipe("block:proxy-relay");
    let _socat =
        lab.machine(1).start("socat", &socat.split_whitespace().skip(1).collect::<Vec<_>>());
    wait_for("a session through the proxy", seconds(60), || {
        if let Ok((client, _)) = proxy.accept() {
            relay(lab.machine(3), client);
        }
        tunnels[0].peer("machine2").last_handshake
    });

    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    alertmanagers[0].wait_for_members(&members(2, Family::V4), seconds(30));
    for (from, to) in [(0, 1), (1, 0)] {
        let id = alertmanagers[from].silence("through the proxy");
        alertmanagers[to].wait_for_silence(&id, seconds(20));
    }
}
