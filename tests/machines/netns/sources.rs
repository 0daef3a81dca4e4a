//! Local addresses that are added and deleted under traffic.
//!
//! ```text
//!       left                                      right
//!   wg1, UDP 10000                            wg2, UDP 20000
//!   10.0.0.1/24  ... and others --- eth0 --- 10.0.0.200/24
//!   fd00:aa::1/96              (one wire)    fd00:aa::200/96
//! ```

use crate::device::{Device, introduce, nothing_is_left, ping};
use crate::support::machine::Machine;
use crate::support::pings::Pings;
use crate::support::{millis, seconds, wait_for};

struct Wire {
    left: Machine,
    right: Machine,
}

impl Wire {
    fn new() -> Self {
        let [left, right] = ["left", "right"].map(Machine::new);
        left.ip(&format!("link add eth0 type veth peer name eth0 netns {}", right.pid()));
        // When the first address of a prefix is deleted, keep the others.
        left.sysctl("net/ipv4/conf/eth0/promote_secondaries", "1");
        let wire = Self { left, right };
        for address in ["10.0.0.1", "fd00:aa::1"] {
            wire.add(address);
        }
        wire.right.ip("addr add 10.0.0.200/24 dev eth0");
        wire.right.ip("addr add fd00:aa::200/96 dev eth0 nodad");
        wire.left.ip("link set eth0 up");
        wire.right.ip("link set eth0 up");
        wire
    }

    /// Adds an address to the left machine.
    fn add(&self, address: &str) {
        self.change("add", address);
    }

    /// Deletes an address of the left machine.
    fn delete(&self, address: &str) {
        self.change("del", address);
    }

    fn change(&self, what: &str, address: &str) {
        let (length, option) = if address.contains(':') { (96, " nodad") } else { (24, "") };
        let option = if what == "add" { option } else { "" };
        self.left.ip(&format!("addr {what} {address}/{length} dev eth0{option}"));
    }

    fn devices(&self) -> [Device<'_>; 2] {
        let wg1 = Device::start(1, &self.left, &self.left);
        let wg2 = Device::start(2, &self.right, &self.right);
        introduce(&wg1, &wg2);
        [wg1, wg2]
    }

    fn end(&self, devices: [Device<'_>; 2]) {
        devices.into_iter().for_each(Device::delete);
        nothing_is_left(&[&self.left, &self.right]);
    }
}

#[test]
fn traffic_continues_when_its_source_address_is_replaced() {
    let wire = Wire::new();
    let [wg1, wg2] = wire.devices();
    for (first, second, far) in [
        ("10.0.0.1", "10.0.0.10", "10.0.0.200:20000"),
        ("fd00:aa::1", "fd00:aa::10", "[fd00:aa::200]:20000"),
    ] {
        wg1.wg_set_peer(&wg2, &format!("endpoint {far}"));
        ping(&wire.left, "10.99.0.2");
        let session = wg2.peer(&wg1.public_key()).last_handshake;
        let pings = Pings::start(&wire.left, "10.99.0.2", millis(20));
        for _ in 0..3 {
            std::thread::sleep(millis(300));
            wire.add(second);
            wire.delete(first);
            wait_for_source(&wg2, second);
            std::thread::sleep(millis(300));
            wire.add(first);
            wire.delete(second);
            wait_for_source(&wg2, first);
        }
        let lost = pings.lost(250);
        println!("{far}: {lost} pings lost");
        let later = wg2.peer(&wg1.public_key()).last_handshake;
        assert!(
            session.is_some() && later == session,
            "the session must survive: {session:?}, {later:?}"
        );
        // Some replies are lost at each of the six changes, more on a busy machine. A tunnel that
        // waits for a timer after a change would lose 50 a second.
        assert!(lost <= 50, "{lost} pings lost");
    }
    wire.end([wg1, wg2]);
}

/// Waits until wg2 has received a packet of wg1 from this address.
#[track_caller]
fn wait_for_source(wg2: &Device<'_>, address: &str) {
    let address = address.parse::<std::net::IpAddr>().expect("an address");
    wait_for(&format!("a packet of wg1 from {address}"), seconds(2), || {
        (wg2.endpoint().ip() == address).then_some(())
    });
}

#[test]
fn replies_leave_from_the_address_that_was_called() {
    let wire = Wire::new();
    let [wg1, wg2] = wire.devices();
    let asked =
        ["10.0.0.1", "10.0.0.2", "10.0.0.3", "[fd00:aa::1]", "[fd00:aa::2]", "[fd00:aa::3]"];
    for address in ["10.0.0.2", "10.0.0.3", "fd00:aa::2", "fd00:aa::3"] {
        wire.add(address);
    }
    // In both orders, so that each address follows different ones. wg2 would roam if a reply came
    // from another address.
    for address in asked.iter().chain(asked.iter().rev()) {
        let endpoint = format!("{address}:10000");
        wg2.wg_set_peer(&wg1, &format!("endpoint {endpoint}"));
        wire.right.run("ping", &["-q", "-i0.02", "-c10", "-W1", "10.99.0.1"]);
        assert_eq!(wg2.endpoint().to_string(), endpoint);
    }
    // The kernel drops the subnet's route for a moment when its primary address is deleted. This
    // route stays.
    wire.left.ip("route add 10.0.0.200/32 dev eth0");
    // The address in use must not change when others are deleted and added.
    wg2.wg_set_peer(&wg1, "endpoint 10.0.0.2:10000");
    let pings = Pings::start(&wire.right, "10.99.0.1", millis(20));
    for address in ["10.0.0.1", "10.0.0.3", "fd00:aa::1", "fd00:aa::3"] {
        wire.delete(address);
        std::thread::sleep(millis(150));
        wire.add(address);
        std::thread::sleep(millis(150));
        assert_eq!(wg2.endpoint().to_string(), "10.0.0.2:10000", "while {address} was replaced");
    }
    assert_eq!(pings.lost(150), 0);
    assert_eq!(wg2.endpoint().to_string(), "10.0.0.2:10000");
    wire.end([wg1, wg2]);
}
