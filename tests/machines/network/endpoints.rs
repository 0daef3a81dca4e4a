//! A machine with several endpoints, of which some die: the cluster loses no member, and the doctor
//! names them.

use std::thread::sleep;

use crate::network::hosts::Hosts;
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab, underlay};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{seconds, wait_for};

/// The address of machine2 at its second uplink.
const SPARE: &str = "198.51.100.2:51820";

#[test]
fn doctor_names_each_endpoint_that_does_not_answer() {
    let lab = Lab::new(2);
    let _hosts = Hosts::new(lab.machine(1));
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let all = r#"["192.0.2.2:51820", "machine2.test:51820", "192.0.2.2:51821"]"#;
    let file = shared_file(GOSSIP_ONLY, &identities).replace("\"192.0.2.2:51820\"", all);
    let start = |number: usize| Tunnel::start(lab.machine(number), &identities[number - 1], &file);
    let mut tunnels = [start(1), start(2)];
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let said = |tunnel: &Tunnel<'_>, what: &str| {
        wait_for(what, seconds(30), || tunnel.said("doctor").contains(what).then_some(()));
    };
    said(&tunnels[0], "cannot resolve machine2.test:51820");
    said(&tunnels[0], r#"UDP 192.0.2.2:51821 answers with "port unreachable""#);
    tunnels[1].terminate();
    said(&tunnels[0], r#"UDP 192.0.2.2:51820 answers with "port unreachable""#);
}

/// Starts a cluster in which machine2 has this endpoint and a spare one. Then datagrams from and to
/// these addresses of machine2 are lost.
fn lose_first(endpoint: &str, addresses: &[&str]) {
    let lab = Lab::new(2);
    let hosts = Hosts::new(lab.machine(1));
    hosts.set(&[&underlay(2, Family::V4), &underlay(2, Family::V6)]);
    for number in [1, 2] {
        lab.machine(number).ip(&format!("addr add 198.51.100.{number}/24 dev eth0"));
    }
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file(GOSSIP_ONLY, &identities)
        .replace("\"192.0.2.2:51820\"", &format!("[\"{endpoint}\", \"{SPARE}\"]"));
    let start = |number: usize| Tunnel::start(lab.machine(number), &identities[number - 1], &file);
    let mut tunnels = [start(1), start(2)];
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    for alertmanager in &alertmanagers {
        alertmanager.wait_until_ready(&members(2, Family::V4));
    }

    for address in addresses {
        let family = if address.contains(':') { "ip6" } else { "ip" };
        // Each machine drops what arrives, so that neither notices an error.
        for (number, direction) in [(1, "saddr"), (2, "daddr")] {
            let rule = format!("{family} {direction} {address} udp dport 51820 drop");
            let table = "table inet dead { chain in { type filter hook input priority 0; }; }";
            let add = format!("{table}; add rule inet dead in {rule}");
            lab.machine(number).run("nft", &[&add]);
        }
    }
    let made = alertmanagers[0].silence("while the first endpoint is dead");
    let (_, time) = alertmanagers[1].wait_for_silence(&made, seconds(10));
    println!("{endpoint} dead: the next silence has arrived after {time:.1?}");
    // Longer than memberlist needs to declare a member dead.
    sleep(seconds(8));
    let at = || tunnels[0].peer("machine2").endpoint.map(|endpoint| endpoint.to_string());
    assert_eq!(at().as_deref(), Some(SPARE));
    for number in [1, 2] {
        lab.machine(number).run("nft", &["delete table inet dead"]);
    }
    let (_, time) = wait_for("the failback", seconds(150), || at().filter(|it| it != SPARE));
    println!("{endpoint} is in use again after {time:.1?}");
    alertmanagers.iter().for_each(Alertmanager::assert_calm);
}

/// Alertmanager gives a silent member 4 s by the wall clock.
mod timed {
    use super::*;

    #[test]
    fn no_member_is_lost_when_the_first_endpoint_dies() {
        lose_first("192.0.2.2:51820", &["192.0.2.2"]);
    }

    #[test]
    fn no_member_is_lost_when_all_addresses_of_the_first_name_die() {
        lose_first("machine2.test:51820", &["192.0.2.2", "2001:db8::2"]);
    }
}
