//! A machine with two uplinks.
//!
//! ```text
//! machine1 ── wan1 192.0.2.1 ──────┐
//!          └─ wan2 198.51.100.1 ── provider ── 203.0.113.2 ── machine2
//! ```
//!
//! The providers drop datagrams with the other's source address.

use crate::support::lab::Family;
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

const UPLINKS: [(&str, &str); 2] = [("wan1", "192.0.2"), ("wan2", "198.51.100")];

/// The session goes on: a new handshake would come only after 3 s of silence, when a member is
/// almost lost.
#[test]
fn session_survives_a_move_of_the_default_route() {
    let (provider, one, two) =
        (Machine::new("provider"), Machine::new("machine1"), Machine::new("machine2"));
    provider.sysctl("net/ipv4/ip_forward", "1");
    let mut filter =
        "table ip providers { chain f { type filter hook forward priority 0;".to_owned();
    for (name, network) in UPLINKS {
        connect(&provider, &one, name, network);
        filter += &format!("iifname {name} ip saddr != {network}.0/24 drop;");
    }
    provider.run("nft", &[&(filter + "}; }")]);
    connect(&provider, &two, "lan", "203.0.113");
    one.ip("route add default via 192.0.2.254");
    two.ip("route add default via 203.0.113.254");

    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities[0].endpoint = None;
    identities[1].endpoint = Some("203.0.113.2:51820".to_owned());
    let file = shared_file(GOSSIP_ONLY, &identities);
    let _first = Tunnel::start(&one, &identities[0], &file);
    let second = Tunnel::start(&two, &identities[1], &file);
    let is_heard_at = |address: &str| {
        let peers = second.try_status()?.peers;
        let peer = peers.into_iter().find(|peer| peer.name.as_deref() == Some("machine1"))?;
        let endpoint = peer.endpoint.filter(|_| peer.up)?.ip().to_string();
        (endpoint == address).then_some(peer.last_handshake)
    };
    let handshake = wait_for("a session", seconds(20), || is_heard_at("192.0.2.1"));
    for (_, network) in UPLINKS.iter().rev() {
        // After a move, the kernel chooses the source address for a while.
        std::thread::sleep(seconds(2));
        one.ip(&format!("route replace default via {network}.254"));
        let address = format!("{network}.1");
        let (now, time) = wait_for("the new address", seconds(20), || is_heard_at(&address));
        println!("machine2 hears {address} after {time:.1?}");
        assert_eq!(now, handshake.0, "it took a new handshake");
    }
}

/// After a change of the provider, a router sends the datagrams of a known flow by the dead line
/// for ever.
#[test]
fn machine_without_an_endpoint_leaves_a_dead_flow() {
    let (one, two) = (Machine::new("machine1"), Machine::new("machine2"));
    connect(&two, &one, "lan", "192.0.2");
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities[0].endpoint = None;
    identities[1].endpoint = Some("192.0.2.254:51820".to_owned());
    let file = shared_file(GOSSIP_ONLY, &identities);
    let first = Tunnel::start(&one, &identities[0], &file);
    let second = Tunnel::start(&two, &identities[1], &file);
    let source_port = || {
        let peer = second.try_status()?.peers.into_iter().find(|peer| peer.up)?;
        Some(peer.endpoint?.port())
    };
    let configured = |port: &u16| *port == 51820;
    wait_for("a session", seconds(20), || source_port().filter(configured));
    let rule = "type filter hook prerouting priority -300; udp sport 51820 drop;";
    two.run("nft", &[&format!("table ip router {{ chain dead {{ {rule} }}; }}")]);
    let (port, time) =
        wait_for("another source port", seconds(90), || source_port().filter(|it| !configured(it)));
    println!("another source port after {time:.1?}");
    let interface = first.status().interface;
    assert_eq!((interface.listen_port, interface.other_port), (51820, Some(port)));
}

/// Connects a machine to the provider: address 1 or 2 at the machine, 254 at the provider.
fn connect(provider: &Machine, machine: &Machine, name: &str, network: &str) {
    let number = machine.name.trim_start_matches("machine");
    provider.ip(&format!("link add {name} type veth peer name {name} netns {}", machine.pid()));
    provider.ip(&format!("addr add {network}.254/24 dev {name}"));
    machine.ip(&format!("addr add {network}.{number}/24 dev {name}"));
    provider.ip(&format!("link set {name} up"));
    machine.ip(&format!("link set {name} up"));
}
