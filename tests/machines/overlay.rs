//! The overlay in the kernel: hushwire corrects changes by other programs, and changes nothing
//! else.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../support/mod.rs"]
mod support;

use std::assert_matches;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use hushwire::internals::config::{Rule, values};
use hushwire::internals::control::uapi::listen_for;
use hushwire::internals::overlay::{
    NetnsTarget, Overlay, Reconciler, State, install_firewall, remove_firewalls, remove_stale_rules,
};
use hushwire::internals::sys::tun::Tun;
use ipnet::IpNet;
use nix::time::{ClockId, clock_gettime};
use support::lab::with_port;
use support::machine::Machine;
use support::{Scratch, millis, seconds, wait_for};

/// Returns an overlay with 10.99.0.1, fd99::1 and this number of peers.
fn overlay(peers: u8) -> Overlay {
    let net = |text: String| text.parse().expect("a prefix");
    let peers = 2..2 + peers;
    Overlay {
        interface: "hush0".to_owned(),
        mtu: 1420,
        addresses: ["10.99.0.1/32", "fd99::1/128"].map(|text| net(text.to_owned())).into(),
        routes: peers
            .flat_map(|n| [net(format!("10.99.0.{n}/32")), net(format!("fd99::{n}/128"))])
            .collect(),
        closed: [net("10.99.7.0/24".to_owned())].into(),
        behind: BTreeSet::new(),
        networks: BTreeSet::new(),
        gossip_ports: vec![9094],
        allow: Some(vec![Rule::Icmp]),
        exceptions: Vec::new(),
    }
}

/// Applies an overlay, which must come up.
fn bring_up(reconciler: &mut Reconciler) {
    let state = reconciler.apply();
    assert_matches!(state, State::Up);
}

/// Waits until the kernel has added the route of the IPv6 address, which it does after the call.
fn settle(machine: &Machine) {
    wait_for("the route of the IPv6 address", seconds(5), || {
        (!machine.ip("-6 route show table local fd99::1").is_empty()).then_some(())
    });
}

fn state(machine: &Machine) -> String {
    let shown = [
        "-o addr show hush0",
        "route show table all dev hush0",
        "-6 route show table all dev hush0",
        "rule",
        "-6 rule",
    ];
    let interface: String = shown.iter().map(|what| machine.ip(what)).collect();
    interface + &machine.run("nft", &["--stateless", "list", "ruleset"])
}

#[test]
fn foreign_changes_are_corrected() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    let mut apply = || {
        machine.inside(|| bring_up(&mut reconciler));
        settle(&machine);
        reconciler.corrected().len()
    };
    assert_eq!(apply(), 0);
    let declared = state(&machine);
    for change in [
        "ip link set hush0 down mtu 1300 txqueuelen 7 group 0",
        "ip link set hush0 down; ip link set hush0 up",
        "ip addr flush dev hush0",
        "for i in 10.1.1.1/24 10.1.1.2/24 fe80::7/64; do ip addr add $i dev hush0; done",
        "ip addr add 10.1.1.1 peer 10.1.1.2 dev hush0; ip addr add fd55::1 peer fd55::2 dev hush0",
        "ip addr del 10.99.0.1/32 dev hush0; ip addr add 10.99.0.1 peer 10.99.0.2 dev hush0",
        "ip addr del fd99::1/128 dev hush0; ip addr add fd99::1/64 dev hush0",
        "ip route flush dev hush0",
        "ip route add 10.5.0.0/16 dev hush0; ip -6 route add fd55::/64 dev hush0",
        "ip route add default dev hush0; ip -6 route add default dev hush0",
        "ip nexthop add id 7 dev hush0; ip route add 10.5.0.0/16 nhid 7",
        "ip rule del pref 5000; ip -6 rule del pref 5000",
        "ip rule add pref 4000 proto 108 lookup $(ip rule | sed -n 's/^5000.*lookup //p')",
    ] {
        machine.run("sh", &["-ec", change]);
        assert_ne!(state(&machine), declared, "{change}");
        assert_eq!(apply(), 1, "{change}");
        assert_eq!(state(&machine), declared, "{change}");
    }
    assert_eq!(apply(), 0);
}

#[test]
fn names_in_latin_1_hide_neither_the_interface_nor_a_foreign_rule() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    machine.inside(|| bring_up(&mut reconciler));
    let change = r"odd=$(printf 'b\374ro')
        ip link set hush0 alias $odd mtu 1300; ip rule add pref 4000 oif $odd lookup 7";
    machine.run("sh", &["-ec", change]);
    machine.inside(|| bring_up(&mut reconciler));
    assert!(machine.run("sh", &["-c", "ip link show hush0 | head -n 1"]).contains(" mtu 1420 "));
    assert!(machine.ip("rule show pref 3999").contains("proto 108"));

    machine.inside(|| bring_up(&mut reconciler));
    assert_eq!(reconciler.corrected().len(), 0);
}

/// node_exporter reports any other state as down.
#[test]
fn new_and_adopted_interfaces_are_operationally_up() {
    for is_adopted in [false, true] {
        let machine = Machine::new("machine");
        let tun = is_adopted.then(|| {
            let tun = machine.inside(|| Tun::create("hush0")).expect("cannot create a TUN");
            machine.ip("link set hush0 up");
            assert!(machine.ip("link show hush0").contains("state UNKNOWN"));
            tun
        });
        let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, tun);
        machine.inside(|| bring_up(&mut reconciler));
        let link = machine.ip("link show hush0");
        assert!(link.contains("state UP"), "adopted: {is_adopted}; {link}");
    }
}

#[test]
fn blocked_prefix_is_reached_by_no_other_route() {
    let machine = Machine::new("machine");
    machine.ip("link add uplink type veth peer name other");
    machine.ip("link set uplink up");
    machine.ip("link set other up");
    machine.ip("addr add 192.0.2.1/24 dev uplink");
    machine.ip("neigh add 192.0.2.254 lladdr 02:00:00:00:00:01 dev uplink");
    machine.ip("route add default via 192.0.2.254");
    let send = |to| {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("cannot open a socket");
        socket.send_to(b"gossip", to).map_err(|error| error.kind())
    };
    machine.inside(|| {
        assert_eq!(send("10.99.7.5:9094"), Ok(6));
        install_firewall(&overlay(2), None).expect("it is installed");
        assert_eq!(send("10.99.7.5:9094"), Err(ErrorKind::PermissionDenied));
        assert_eq!(send("10.99.8.5:9094"), Ok(6));
    });
}

/// An Alertmanager that starts at this moment ends if it cannot listen.
#[test]
fn addresses_can_be_used_at_once() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    for _ in 0..100 {
        machine.inside(|| {
            bring_up(&mut reconciler);
            for own in ["10.99.0.1:9094", "[fd99::1]:9094"] {
                UdpSocket::bind(own).expect("the kernel has the address");
            }
            reconciler.remove();
        });
    }
}

/// The kernel refuses an IPv6 address that is there with another length.
#[test]
fn addresses_change_their_length() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    machine.inside(|| bring_up(&mut reconciler));
    for lengths in [[24, 64], [16, 48], [32, 128]] {
        let own = ["10.99.0.1", "fd99::1"].iter().zip(lengths);
        let own: Vec<_> = own.map(|(address, length)| format!("{address}/{length}")).collect();
        let addresses = own.iter().map(|own| own.parse().expect("an address")).collect();
        reconciler.declare(Overlay { addresses, ..overlay(2) }, NetnsTarget::Own);
        machine.inside(|| bring_up(&mut reconciler));
        let shown = machine.ip("-brief addr show hush0");
        let shown: Vec<_> = shown.split_whitespace().skip(2).collect();
        assert_eq!(shown, own);
    }
}

#[test]
fn changed_firewall_table_is_installed_again() {
    const TABLE: &str = "inet hushwire_hush0";
    let machine = Machine::new("machine");
    machine.inside(|| install_firewall(&overlay(2), None)).expect("it is installed");
    let listing = || machine.run("nft", &["--stateless", "list", "ruleset"]);
    let declared = listing();
    for change in [
        "nft flush ruleset".to_owned(),
        format!("nft flush chain {TABLE} leave"),
        format!("nft insert rule {TABLE} deliver accept"),
        format!("nft chain {TABLE} arrive '{{ policy drop; }}'"),
        format!(
            "nft 'flush chain {TABLE} leave; delete chain {TABLE} leave; add chain {TABLE} leave \
                 {{ type filter hook output priority 0; }}'"
        ),
    ] {
        machine.run("sh", &["-ec", &change]);
        assert_ne!(listing(), declared, "{change}");
        machine.inside(|| install_firewall(&overlay(2), None)).expect("it is installed");
        assert_eq!(listing(), declared, "{change}");
    }
    machine.run("nft", &["add table ip others"]);
    let removed =
        machine.inside(|| remove_firewalls(None, || false, |_| false)).expect("nobody owns it");
    assert_eq!(removed.deleted, ["hushwire_hush0"]);
    assert_eq!(listing(), "table ip others {\n}\n");
}

/// Returns two machines on one cable, with an address each.
fn neighbours(addresses: [&str; 2]) -> [Machine; 2] {
    let machines = ["machine", "neighbour"].map(Machine::new);
    let [machine, neighbour] = &machines;
    machine.ip(&format!("link add eth0 type veth peer name eth0 netns {}", neighbour.pid()));
    for (machine, address) in machines.iter().zip(addresses) {
        machine.ip("link set eth0 up");
        machine.ip(&format!("addr add {address} dev eth0 nodad"));
    }
    machines
}

fn reaches(machine: &Machine, address: &str) -> bool {
    machine.attempt("ping", &["-c", "1", "-W", "1", address]).status.success()
}

/// Alertmanager knows members that no file has, and sends to them from its overlay address.
#[test]
fn packet_from_an_overlay_address_leaves_by_no_other_interface() {
    let [machine, neighbour] = neighbours(["192.0.2.1/24", "192.0.2.2/24"]);
    machine.ip("addr add 10.99.0.1/32 dev lo");
    let inbox = neighbour.udp("192.0.2.2:9094").expect("cannot bind");
    inbox.set_read_timeout(Some(seconds(5))).expect("an option of sockets");
    let own = machine.udp("10.99.0.1:9094").expect("cannot bind");
    let gossip = || own.send_to(b"gossip", "192.0.2.2:9094").map_err(|error| error.kind());
    assert_eq!(gossip(), Ok(6));
    assert_eq!(inbox.recv(&mut [0; 9]).expect("it arrives"), 6);
    // At boot, the firewall does not know which address is that of this machine.
    let at_boot = Overlay { addresses: [].into(), ..overlay(2) };
    let at_boot = Overlay { routes: &at_boot.routes | &overlay(2).addresses, ..at_boot };
    for overlay in [at_boot, overlay(2)] {
        machine.inside(|| install_firewall(&overlay, None)).expect("it is installed");
        assert_eq!(gossip(), Err(ErrorKind::PermissionDenied));
        assert!(reaches(&machine, "192.0.2.2"));
    }
}

/// A prefix of the file can be a network of the machine, or become one later. Its administrator
/// must still get in.
#[test]
fn machine_stays_reachable_in_its_own_networks() {
    for [own, other] in [["172.20.5.1/24", "172.20.5.2/24"], ["fd55::1/64", "fd55::2/64"]] {
        let [machine, neighbour] = neighbours([own, other]);
        let [own, other] = [own, other].map(|net| net.split('/').next().expect("an address"));
        let net = |text: &str| text.parse::<IpNet>().expect("a prefix");
        let networks: BTreeSet<_> = ["172.20.5.0/24", "fd55::/64"].map(net).into();
        let at_boot = Overlay { addresses: [].into(), routes: networks.clone(), ..overlay(2) };
        let later = Overlay { closed: networks, ..overlay(2) };
        for overlay in [at_boot, later] {
            machine.inside(|| install_firewall(&overlay, None)).expect("it is installed");
            assert!(reaches(&neighbour, own) && reaches(&machine, other), "{overlay:?}");
        }
        // Even if the file takes the machine's own address for an overlay address, only the gossip
        // is closed.
        let address: IpAddr = own.parse().expect("an address");
        let routes = [address.into()].into();
        let mistaken = Overlay { addresses: [].into(), routes, ..overlay(2) };
        machine.inside(|| install_firewall(&mistaken, None)).expect("it is installed");
        let [ssh, gossip] = [22, 9094].map(|port| with_port(own, port));
        let _listening =
            [&ssh, &gossip].map(|address| machine.listen(address).expect("cannot listen"));
        let connect = |to: &str| neighbour.connect(to.parse().expect("an address"), seconds(1));
        assert!(connect(&ssh).is_ok());
        assert!(connect(&gossip).is_err());
    }
}

/// `nft list ruleset` saves the rules of all programs. One table that `nft` cannot read would keep
/// all others away.
#[test]
fn saved_table_can_be_loaded_for_every_interface_name() {
    let machine = Machine::new("machine");
    let rules =
        ["tcp/9094", "udp/9000-9100", "icmp"].map(|rule| values::rule(rule).expect("a rule"));
    for interface in ["hush0", "a.b-c_d=e+f", "0", "=", "_-+"] {
        let mut overlay = overlay(2);
        overlay.interface = interface.to_owned();
        overlay
            .routes
            .extend(["172.20.0.0/13", "fd55::/61"].map(|net| net.parse::<IpNet>().unwrap()));
        overlay.allow = Some(rules.to_vec());
        machine.inside(|| install_firewall(&overlay, None)).expect("it is installed");
        let load = "(echo flush ruleset; nft list ruleset) >/run/saved; nft -f /run/saved";
        machine.run("sh", &["-ec", load]);
        let tables = machine.run("nft", &["list", "tables"]);
        let removed =
            machine.inside(|| remove_firewalls(None, || false, |_| false)).expect("it is removed");
        assert_eq!(tables, format!("table inet {}\n", removed.deleted[0]), "{interface}");
    }
}

/// A saved rule set brings back tables with old rules, which drop gossip.
#[test]
fn stale_tables_are_deleted_at_any_time() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    let mut apply = || machine.inside(|| bring_up(&mut reconciler));
    let closes = |address: &str| format!("{{ chain beside {{ ip daddr {address} drop; }}; }}");
    let (ours, others) = (closes("10.99.0.1"), closes("10.98.0.1"));
    for _ in 0..2 {
        apply();
        let old = ["", "-hush0", "-am0", "_am0", "_"]
            .map(|name| format!("table inet hushwire{name} {ours}"));
        let remaining = format!("table inet hushwire_office0 {others}; table ip hushwire {ours}");
        machine.run("nft", &[&format!("{}; {remaining}", old.join("; "))]);
    }
    apply();
    let tables = machine.run("nft", &["list", "tables"]);
    let mut tables: Vec<_> = tables.lines().collect();
    tables.sort_unstable();
    let left = ["table inet hushwire_hush0", "table inet hushwire_office0", "table ip hushwire"];
    assert_eq!(tables, left);
}

/// Its interface can be in another namespace. Both would install their tables again and again.
#[test]
fn table_of_another_running_hushwire_stays() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    let interface = format!("test{:x}", fastrand::u32(..));
    let running = listen_for(&interface).expect("a control socket");
    // The first table has an old name.
    let others = ["-", "_"].map(|mark| format!("table inet hushwire{mark}{interface}"));
    for table in &others {
        machine.run("nft", &[&format!("{table} {{ chain a {{ ip daddr 10.99.0.1 drop; }}; }}")]);
    }
    let mut left = || {
        machine.run("nft", &["add table ip other; delete table ip other"]);
        machine.inside(|| bring_up(&mut reconciler));
        let tables = machine.run("nft", &["list", "tables"]);
        others.iter().filter(|table| tables.contains(*table)).count()
    };
    assert_eq!(left(), 2);
    drop(running);
    assert_eq!(left(), 0);
}

/// The parent polls twice a second.
#[test]
fn pass_without_changes_causes_no_events() {
    const PASSES: u32 = 1000;
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(10), NetnsTarget::Own, None);
    machine.inside(|| bring_up(&mut reconciler));
    settle(&machine);
    let monitors = ["ip", "nft"].map(|program| machine.start(program, &["monitor"]));
    // Wait until both monitors report a test interface and a test table.
    wait_for("both monitors", seconds(5), || {
        machine.attempt("ip", &["link", "del", "probe"]);
        machine.ip("link add probe type veth");
        machine.run("nft", &["add table ip probe; delete table ip probe"]);
        monitors.iter().all(|monitor| monitor.log().contains("probe")).then_some(())
    });
    let used = machine.inside(|| {
        let clock =
            || Duration::from(clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).expect("a clock"));
        let before = clock();
        for _ in 0..PASSES {
            bring_up(&mut reconciler);
        }
        clock() - before
    });
    println!("a poll that changes nothing, with 10 peers: {:.0?} of CPU time", used / PASSES);
    thread::sleep(millis(100));
    for monitor in &monitors {
        assert!(!monitor.log().contains("hush"), "a poll causes an event: {}", monitor.log());
    }
}

/// A listing is interrupted by each change to any table.
#[test]
fn busy_firewall_of_others_is_no_change_of_the_table() {
    const PASSES: u32 = 500;
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(100), NetnsTarget::Own, None);
    let net = |text: &str| text.parse::<IpNet>().expect("a prefix");
    let others = Overlay {
        interface: "busy0".to_owned(),
        addresses: [net("10.98.0.1/32")].into(),
        routes: [net("10.98.0.2/32")].into(),
        closed: [].into(),
        ..overlay(0)
    };
    let is_done = AtomicBool::new(false);
    let changed: usize = thread::scope(|scope| {
        scope.spawn(|| {
            machine.inside(|| {
                while !is_done.load(Ordering::Relaxed) {
                    install_firewall(&others, None).expect("it is installed");
                }
            });
        });
        let changed = machine.inside(|| {
            let reconcile = |_| {
                bring_up(&mut reconciler);
                reconciler.corrected().len()
            };
            (0..PASSES).map(reconcile).sum()
        });
        is_done.store(true, Ordering::Relaxed);
        changed
    });
    assert_eq!(changed, 0);
}

#[test]
fn interface_in_another_namespace_does_not_keep_it_alive() {
    let machine = Machine::new("machine");
    // The veth pair disappears when the kernel deletes the namespace.
    let add = || {
        machine.ip("netns add am");
        machine.ip("link add outside type veth peer name inside netns am");
    };
    add();
    // The machine has its own /run.
    let path = format!("/proc/{}/root/run/netns/am", machine.pid());
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::At(path.into()), None);
    for _ in 0..2 {
        machine.inside(|| bring_up(&mut reconciler));
        assert!(!machine.has_interface("hush0"));
        assert!(machine.ip("-n am addr show hush0").contains("10.99.0.1/32"));
        assert!(machine.ip("netns exec am nft list tables").contains("hushwire_hush0"));
        machine.ip("netns del am");
        wait_for("the end of the namespace", seconds(5), || {
            (!machine.has_interface("outside")).then_some(())
        });
        assert_matches!(machine.inside(|| reconciler.apply()), State::Down(_));
        add();
    }
}

/// Rules of a deleted interface go, those of other programs stay.
#[test]
fn rules_and_routes_that_no_hushwire_needs_are_removed() {
    let machine = Machine::new("machine");
    let mut reconciler = Reconciler::new(overlay(2), NetnsTarget::Own, None);
    assert_matches!(machine.inside(|| reconciler.apply()), State::Up);
    let own = || {
        let rules =
            ["rule", "-6 rule", "route show type unreachable", "-6 route show type unreachable"];
        rules.map(|what| machine.ip(what)).concat()
    };
    machine.ip("rule add to 10.1.1.1 blackhole");
    machine.ip("route add unreachable 10.5.0.0/16 metric 7");
    let before = own();
    for to in ["10.99.0.1", "fd99::1"] {
        let family = if to.contains(':') { "-6 " } else { "" };
        // The interface with this table has gone.
        machine.ip(&format!("{family}rule add priority 4999 protocol 108 table 17000001"));
    }
    assert_ne!(own(), before);
    machine.inside(|| remove_stale_rules(&NetnsTarget::Own)).expect("the rules are removed");
    assert_eq!(own(), before);
    machine
        .inside(|| remove_stale_rules(&NetnsTarget::Own))
        .expect("a second call has nothing to remove");
}

#[test]
fn firewall_protects_the_addresses_of_an_invalid_configuration() {
    let directory = Scratch::new("faulty");
    let file = directory.path().join("hushwire.toml");
    let text = "allowed_ips = [\"10.99.0.1/32\", \"10.0.0.0/8\"\nendpoint = \"192.0.2.1:51820\"";
    for text in [text.to_owned(), text.replace('"', "'"), text.replace(":51820", "")] {
        let machine = Machine::new("machine");
        std::fs::write(&file, &text).expect("cannot write a file");
        let arguments = ["firewall", "--config", file.to_str().expect("a path")];
        let ended = machine.attempt(env!("CARGO_BIN_EXE_hushwire"), &arguments);
        assert_eq!(ended.status.code(), Some(2));
        let rules = machine.run("nft", &["list", "ruleset"]);
        assert!(rules.contains("10.99.0.1"), "{text}\n{rules}");
        assert!(!rules.contains("10.0.0.0") && !rules.contains("192.0.2.1"), "{text}\n{rules}");
    }
}
