//! Checks the verdict of the firewall table on single packets, in IPv4 and IPv6.
//! A new rule needs a case here that fails without it.
//!
//! A case is a line: where the packet enters, its kind, source and destination, where it would
//! leave, and its fate, with the counter that it raises. `local` stands for a socket of the host.
//! `host.rs` defines the addresses and the kinds of packets.

use std::collections::BTreeSet;
use std::time::Duration;

use ipnet::IpNet;

use super::super::chains::{Features, table};
use super::super::nftables;
use super::super::strict::{StrictRules, Users};
use super::host::{Host, TABLE};
use super::run;
use crate::config::Rule;
use crate::overlay::{JoinSignal, Overlay, group};

/// The inputs of a table.
struct Setup {
    overlay: Overlay,
    confined: Option<StrictRules>,
}

impl Setup {
    fn new(host: &Host) -> Self {
        let single = |name| IpNet::from(host.address(name));
        let (gossip, dns, web) = (9094..=9094, 53..=53, 80..=80);
        let overlay = Overlay {
            interface: "hush0".to_owned(),
            mtu: 1420,
            addresses: [single("own")].into(),
            routes: [single("peer"), single("monitor"), single("router"), host.subnet("far")]
                .into(),
            closed: [host.subnet("unlisted")].into(),
            behind: [host.subnet("near")].into(),
            networks: [host.subnet("near"), host.subnet("far")].into(),
            gossip_ports: vec![9094, 9194],
            allow: Some(vec![
                Rule::Tcp(gossip.clone()),
                Rule::Udp(gossip),
                Rule::Udp(dns),
                Rule::Tcp(web),
                Rule::Icmp,
            ]),
            exceptions: vec![([single("monitor")].into(), vec![Rule::Tcp(9093..=9093)])],
        };
        Self { overlay, confined: None }
    }

    fn install(&self, host: &Host) {
        let present = ["own", "former"].map(|name| IpNet::from(host.address(name)));
        let best = Features::all().next().unwrap();
        let table = table(TABLE, &self.overlay, &present, self.confined.as_ref(), best);
        table.install(host.kernel()).unwrap();
    }

    /// Turns `strict` on. The test's sockets belong to uid 0.
    fn confine(&mut self, users: Users) -> &mut StrictRules {
        let (exposed, foreign) = (BTreeSet::new(), BTreeSet::new());
        self.confined.insert(StrictRules {
            is_dry_run: false,
            users,
            exposed,
            foreign,
            blocks_tls: false,
        })
    }
}

/// Asserts the fate of each case, after `change` has changed the host or the inputs of its table.
fn assert_fates(change: impl Fn(&Host, &mut Setup) + Sync, cases: &str) {
    let check = |is_ipv6| {
        let mut host = Host::new(is_ipv6);
        let mut setup = Setup::new(&host);
        change(&host, &mut setup);

        // Without the table, each packet must pass, or its case would prove nothing.
        for has_table in [true, false] {
            match has_table {
                true => setup.install(&host),
                false => nftables::delete(host.kernel(), TABLE).unwrap(),
            }
            for case in
                cases.lines().map(str::trim).filter(|it| !it.is_empty() && !it.starts_with('#'))
            {
                let words: Vec<_> = case.split_whitespace().collect();
                let (packet, fate) = words.split_first_chunk().unwrap();
                let expected = if has_table { fate.join(" ") } else { "passes".to_owned() };
                let fate = host.fate(*packet, &expected);
                assert_eq!(fate, expected, "{case} (IPv6: {is_ipv6}, table: {has_table})");
            }
        }
    };
    for is_ipv6 in [false, true] {
        std::thread::scope(|scope| _ = scope.spawn(|| check(is_ipv6)));
    }
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn tunnel_passes_only_what_the_filter_allows_and_replies_to_it() {
    let cases = "
        hush0  udp          peer:9094     own:9094       local  passes
        hush0  syn          peer:4000     own:9094       local  passes
        hush0  syn-ack      peer:9094     own:4000       local  passes
        hush0  data         peer:9094     own:4000       local  passes
        hush0  syn          peer:9094     own:22         local  dropped refused_in
        hush0  syn          peer:4000     own:9093       local  dropped refused_in
        hush0  syn          peer:4000     own:9095       local  dropped refused_in
        hush0  data         peer:4000     own:22         local  dropped refused_in
        hush0  syn          peer:4000     own:53         local  dropped refused_in
        hush0  udp          peer:4000     own:80         local  dropped refused_in
        hush0  udp          peer:9194     own:9194       local  dropped refused_in
        local  udp          own:9094      peer:9094      hush0  passes
        local  syn          own:4000      peer:9094      hush0  passes
        local  syn          own:4000      peer:22        hush0  dropped refused_out
        local  udp          own:4000      peer:54        hush0  dropped refused_out
        local  udp          own:4000      multicast:5353 hush0  dropped
        # A peer reaches no other address of this host.
        hush0  udp          peer:9094     underlay:9094  local  dropped refused_in
        hush0  ping         peer          underlay       local  dropped refused_in
        # A UDP reply needs its request.
        hush0  udp          peer:4000     own:53         local  passes
        local  udp          own:53        peer:4000      hush0  passes
        hush0  udp          peer:53       own:4001       local  dropped refused_in
        hush0  udp          peer:9094     own:4001       local  dropped refused_in
        local  udp          own:4001      peer:53        hush0  passes
        hush0  udp          peer:53       own:4001       local  passes
        hush0  udp          peer:53       own:4002       local  dropped refused_in
        local  udp          own:4003      peer:9094      hush0  passes
        hush0  udp          peer:9094     own:4003       local  passes
        hush0  udp          router:53     own:4001       local  dropped refused_in
        hush0  udp          own:53        own:4000       local  dropped refused_in
        local  syn          own:53        peer:22        hush0  dropped refused_out
        hush0  ping         peer          own            local  passes
        hush0  pong         peer          own            local  passes
        hush0  redirect     peer          own            local  dropped refused_in
        hush0  other-icmp   peer          own            local  dropped refused_in
        # A peer's own rules replace the filter. ICMP errors always pass.
        hush0  syn          monitor:4000  own:9093       local  passes
        hush0  syn          monitor:4000  own:9094       local  dropped refused_in
        hush0  ping         monitor       own            local  dropped refused_in
        hush0  pong         monitor       own            local  dropped refused_in
        local  syn          own:4000      monitor:9093   hush0  passes
        local  syn          own:4000      monitor:9094   hush0  dropped refused_out
        hush0  unreachable  monitor       own            local  passes
        hush0  too-big      monitor       own            local  passes
        hush0  expired      monitor       own            local  passes
        hush0  bad-header   monitor       own            local  passes";
    assert_fates(|_, _| {}, cases);

    let cases = "
        hush0  udp          peer:9094     own:9094       local  passes
        hush0  syn          peer:9094     own:9094       local  dropped refused_in";
    assert_fates(|_, setup| setup.overlay.allow = Some(vec![Rule::Udp(9094..=9094)]), cases);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn hosts_in_a_subnet_only_reply_and_never_get_gossip() {
    let cases = "
        hush0  syn          far:4000     own:80        local  dropped
        hush0  udp          far:9094     own:9094      local  dropped
        hush0  ping         far          own           local  dropped
        hush0  pong         far          own           local  passes
        hush0  unreachable  far          own           local  passes
        local  syn          own:4000     far:80        hush0  passes
        hush0  syn-ack      far:80       own:4000      local  passes
        hush0  udp          far:53       own:4000      local  dropped
        local  udp          own:4000     far:53        hush0  passes
        hush0  udp          far:53       own:4000      local  passes
        local  udp          own:9094     far:9094      hush0  dropped
        local  syn          own:4000     far:9094      hush0  dropped
        hush0  syn          peer:4000    gateway:80    local  passes
        hush0  syn          peer:4000    gateway:9094  local  dropped
        # A peer whose overlay address is in such a subnet is a member all the same.
        hush0  syn          router:4000  own:9094      local  passes
        local  udp          own:9094     router:9094   hush0  passes";
    assert_fates(|_, _| {}, cases);
    for allow in [None, Some(vec![Rule::All])] {
        let cases = format!("{cases}\n hush0 syn peer:4000 own:22 local passes");
        assert_fates(|_, setup| setup.overlay.allow.clone_from(&allow), &cases);
    }
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn only_the_subnet_behind_this_host_is_forwarded_from_and_to_the_tunnel() {
    let cases = "
        hush0  syn      peer:4000       near:80         eth0   passes
        hush0  syn      peer:4000       near:22         eth0   dropped
        hush0  syn      peer:4000       near:9094       eth0   dropped
        hush0  syn      monitor:4000    near:80         eth0   dropped
        hush0  udp      peer:4000       neighbour:53    eth0   dropped
        hush0  udp      peer:9094       neighbour:9094  eth0   dropped
        hush0  syn      peer:4000       neighbour:80    eth0   dropped
        hush0  ping     peer            neighbour       eth0   dropped
        hush0  syn      peer:4000       neighbour:9094  eth0   reset
        hush0  udp      peer:9094       router:9094     hush0  dropped
        eth0   syn-ack  near:80         peer:4000       hush0  passes
        eth0   syn      near:4000       peer:80         hush0  dropped
        eth0   data     near:9094       peer:9094       hush0  dropped
        eth0   syn-ack  near:80         far:4000        hush0  dropped
        eth0   syn-ack  neighbour:80    peer:4000       hush0  dropped
        eth0   udp      neighbour:9094  peer:9094       hush0  dropped
        eth0   udp      neighbour:4000  misrouted:53    hush0  dropped
        # Other traffic is not ours to filter.
        hush1  udp      neighbour:4000  near:22         eth0   passes";
    assert_fates(|_, _| {}, cases);

    // A neighbour spoofs our overlay address, which is in the subnet behind this host.
    let cases = "
        eth0   udp      own:4000        peer:53         hush0  dropped
        local  udp      own:4000        peer:53         hush0  passes";
    let change = |host: &Host, setup: &mut Setup| {
        setup.overlay.behind.insert(host.subnet("own"));
        setup.overlay.networks.insert(host.subnet("own"));
    };
    assert_fates(change, cases);

    // Without any subnet, nothing is forwarded.
    let cases = "
        hush0  syn      peer:4000       near:80         eth0   dropped
        eth0   syn-ack  near:80         peer:4000       hush0  dropped";
    assert_fates(|_, it| (it.overlay.behind, it.overlay.networks) = Default::default(), cases);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn overlay_addresses_are_closed_outside_the_tunnel() {
    let cases = "
        eth0   udp  peer:9094       own:9094        local  dropped
        eth0   udp  neighbour:4000  own:53          local  dropped
        eth0   syn  near:4000       own:80          local  dropped
        hush1  udp  peer:9094       own:9094        local  dropped
        hush1  udp  neighbour:4000  unlisted:53     eth0   dropped
        eth0   udp  neighbour:9094  underlay:9094   local  passes
        local  udp  underlay:9094   neighbour:9094  eth0   passes
        local  syn  underlay:4000   neighbour:9094  eth0   passes
        local  udp  own:9094        own:9094        local  passes
        local  udp  underlay:4000   underlay:54     local  passes
        local  syn  underlay:4000   own:9094        local  passes
        local  udp  underlay:4000   peer:53         eth0   dropped
        local  udp  underlay:4000   far:53          eth0   dropped
        local  udp  underlay:4000   unlisted:53     eth0   dropped
        local  udp  underlay:4000   former:53       eth0   dropped
        local  udp  own:4000        neighbour:53    eth0   dropped
        local  udp  former:4000     neighbour:53    eth0   dropped
        local  udp  own:9094        peer:9094       eth0   dropped
        local  udp  own:9094        peer:9094       hush1  dropped
        local  udp  own:9094        unlisted:9094   eth0   dropped
        # Gossip for a member outside the overlay is counted.
        local  udp  own:9094        neighbour:9094  eth0   dropped stray
        local  udp  own:9094        neighbour:4000  eth0   dropped stray
        local  udp  own:4000        neighbour:9094  eth0   dropped
        local  udp  own:9094        misrouted:9094  hush0  passes
        # A join ends at once if the interface is missing, but an older connection survives.
        local  syn  underlay:4000   peer:9094       eth0   reset
        local  syn  underlay:4000   unlisted:9094   eth0   reset
        local  syn  underlay:4000   peer:80         eth0   dropped
        local  syn  own:4000        peer:9094       eth0   dropped";
    // Where IPv4 has its destination, the IPv6 packets have zeros, which this must not match.
    assert_fates(|_, setup| _ = setup.overlay.closed.insert("0.0.0.0/8".parse().unwrap()), cases);
}

/// Another network of the site may have the overlay's subnet, or the address of a removed machine.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn unlisted_address_is_closed_only_for_gossip_and_the_named_ports() {
    let always = "
        local  syn   underlay:4000   unlisted:443   eth0  passes
        local  data  underlay:22     unlisted:4000  eth0  passes
        local  data  underlay:80     unlisted:4000  eth0  passes
        local  udp   underlay:4000   unlisted:80    eth0  passes
        local  ping  underlay        unlisted       eth0  passes
        hush1  syn   neighbour:4000  unlisted:443   eth0  passes
        local  syn   own:4000        unlisted:443   eth0  dropped
        local  udp   underlay:4000   unlisted:9094  eth0  dropped
        local  data  underlay:4000   unlisted:9194  eth0  dropped
        local  udp   underlay:9094   unlisted:4000  eth0  dropped
        local  data  underlay:9094   unlisted:4000  eth0  dropped
        hush1  udp   neighbour:4000  unlisted:9094  eth0  dropped";
    let named = "
        local  syn   underlay:4000   unlisted:80    eth0  dropped
        local  udp   underlay:4000   unlisted:53    eth0  dropped
        local  syn   underlay:4000   unlisted:9093  eth0  dropped";
    assert_fates(|_, _| {}, &format!("{always}{named}"));
    let removed = |host: &Host, setup: &mut Setup| {
        setup.overlay.closed = [host.address("unlisted").into()].into();
    };
    assert_fates(removed, &format!("{always}{named}"));
    for allow in [None, Some(vec![Rule::All])] {
        assert_fates(|_, setup| setup.overlay.allow.clone_from(&allow), always);
    }
}

/// Only the first fragment has the ports that the rules check.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn later_fragment_of_ipv6_passes_the_filter_but_reaches_no_neighbour() {
    let check = || {
        let mut host = Host::new(true);
        Setup::new(&host).install(&host);
        for (to, fate) in [("near", "passes"), ("neighbour", "dropped")] {
            assert_eq!(host.fate(["hush0", "later-fragment", "peer", to, "eth0"], fate), fate);
        }
    };
    std::thread::spawn(check).join().unwrap();
}

/// NAT changes the destination between the hooks for arriving and for delivered packets.
#[test]
#[ignore = "needs namespaces, /dev/net/tun and nft: scripts/test.sh runs it"]
fn overlay_addresses_are_closed_before_and_after_nat() {
    let cases = "
        eth0  udp  neighbour:4000  own:1       local  dropped
        eth0  udp  neighbour:4000  underlay:2  local  dropped";
    let change = |host: &Host, _: &mut Setup| {
        let [own, underlay] = ["own", "underlay"].map(|name| host.address(name));
        let ip = if own.is_ipv4() { "ip" } else { "ip6" };
        run(&format!(
            "nft 'table inet nat {{ chain nat {{ type nat hook prerouting priority -100
                 udp dport 1 dnat {ip} to {underlay}; udp dport 2 dnat {ip} to {own}; }}; }}'"
        ));
    };
    assert_fates(change, cases);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn address_that_another_interface_has_too_is_closed_only_for_gossip() {
    let cases = "
        eth0   syn  neighbour:4000  former:22       local  passes
        eth0   syn  neighbour:4000  former:9094     local  dropped
        eth0   udp  neighbour:4000  former:9094     local  dropped
        eth0   udp  neighbour:4000  former:9194     local  dropped
        hush1  syn  neighbour:4000  former:22       local  dropped
        local  syn  former:4000     neighbour:22    eth0   passes
        local  syn  former:4000     neighbour:9094  eth0   dropped
        local  syn  former:4000     peer:22         eth0   dropped
        local  syn  overlap:4000    unlisted:80     eth0   passes
        local  udp  overlap:4000    unlisted:9094   eth0   dropped
        local  syn  overlap:4000    unlisted:80     hush1  dropped";
    let change = |host: &Host, _: &mut Setup| {
        host.add_address("former", "eth0");
        host.add_address("overlap", "eth0");
    };
    assert_fates(change, cases);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn join_is_reset_after_its_grace_period_unless_a_daemon_watches_it() {
    let expected = ["passes", "reset", "passes", "passes"];
    let join = move || {
        let mut host = Host::new(false);
        Setup::new(&host).install(&host);
        let member = (host.address("own"), 9094).into();
        let mut send =
            |kind, expected| host.fate(["local", kind, "own:4000", "peer:9094", "hush0"], expected);

        JoinSignal::Starting.send(member);
        let early = send("syn", expected[0]);
        std::thread::sleep(Duration::from_millis(3100));
        let (late, open) = (send("syn", expected[1]), send("data", expected[2]));
        JoinSignal::Watching.send(member);
        [early, late, open, send("syn", expected[3])]
    };
    // The kernel's timers run on, so a busy machine can miss a period of several seconds.
    let attempts = (0..5).map(|_| std::thread::spawn(join).join().unwrap());
    assert!(attempts.inspect(|it| println!("{it:?}")).any(|fates| fates == expected));
}

/// nftables.service loads a saved ruleset as a whole, or leaves the host without a firewall.
#[test]
#[ignore = "needs namespaces, /dev/net/tun and nft: scripts/test.sh runs it"]
fn ruleset_that_is_saved_during_a_join_loads() {
    let join = || {
        let host = Host::new(false);
        Setup::new(&host).install(&host);
        let member = (host.address("own"), 9094).into();
        for signal in [JoinSignal::Starting, JoinSignal::Watching] {
            signal.send(member);
            run("nft list ruleset | unshare --net nft --file -");
        }
    };
    std::thread::spawn(join).join().unwrap();
}

/// Gossip outside the tunnel, which `strict` blocks for the users that it confines.
const OUTGOING_GOSSIP: &str = "
    local  udp         underlay:4000  neighbour:9094  eth0  dropped stray
    local  udp         underlay:9094  neighbour:4000  eth0  dropped stray
    local  compressed  underlay:4000  neighbour:9094  eth0  reset stray
    local  compressed  underlay:9094  neighbour:4000  eth0  reset stray
    local  update      underlay:4000  neighbour:9094  eth0  reset stray";

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn strict_blocks_gossip_outside_the_tunnel_and_no_notification() {
    let mut cases = format!(
        "{OUTGOING_GOSSIP}
        local  syn         underlay:4000   neighbour:9094  eth0   passes
        local  data        underlay:4000   neighbour:9094  eth0   passes
        local  tls         underlay:9094   neighbour:4000  eth0   passes
        local  compressed  underlay:4000   neighbour:7946  eth0   passes
        local  udp         underlay:4000   neighbour:7946  eth0   passes
        local  compressed  own:4000        peer:9094       hush0  passes
        local  compressed  underlay:4000   neighbour:9094  hush1  passes
        local  udp         underlay:9094   underlay:9094   local  passes
        local  compressed  own:4000        peer:9094       eth0   dropped
        local  compressed  own:4000        unlisted:9094   eth0   dropped
        eth0   udp         neighbour:4000  underlay:9094   local  dropped
        eth0   compressed  neighbour:4000  underlay:9094   local  reset stray
        eth0   syn         neighbour:4000  underlay:9094   local  passes
        eth0   data        neighbour:4000  underlay:9094   local  passes
        eth0   udp         neighbour:4000  underlay:7946   local  passes
        hush0  udp         peer:9094       own:9094        local  passes
        hush1  udp         neighbour:9094  underlay:9094   local  passes"
    );
    for options in 1..=10 {
        cases +=
            &format!("\n local update+{options} underlay:4000 neighbour:9094 eth0 reset stray");
    }
    // An operator's interface group does not pass for that of an overlay, even on a TUN.
    for group in [0, 1, 256, 301, 4095, 8192, 0x101_0001] {
        let change = |_: &Host, setup: &mut Setup| {
            run(&format!("ip link set eth0 group {group}"));
            setup.confine(Users::Only([0].into()));
        };
        assert_fates(change, &cases);
    }
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn strict_passes_its_own_tunnel_even_if_that_has_a_small_group() {
    let cases = "
        hush0  udp  peer:9094  own:9094   local  passes
        local  udp  own:9094   peer:9094  hush0  passes";
    let change = |_: &Host, setup: &mut Setup| {
        setup.overlay.interface = "hush11506".to_owned();
        assert_eq!(group(&setup.overlay.interface), 1181);
        run("ip link set hush0 group 1181");
        setup.confine(Users::Only([0].into()));
    };
    assert_fates(change, cases);
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn strict_spares_other_users() {
    let spared =
        OUTGOING_GOSSIP.replace("dropped stray", "passes").replace("reset stray", "passes");
    for (users, cases) in [
        (Users::Only([0, 7].into()), OUTGOING_GOSSIP),
        (Users::Only([7].into()), &spared),
        (Users::AllBut([7].into()), OUTGOING_GOSSIP),
        (Users::AllBut([0, 7].into()), &spared),
    ] {
        assert_fates(|_, setup| _ = setup.confine(users.clone()), cases);
    }
}

#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn strict_closes_the_port_of_an_exposed_alertmanager_but_not_that_of_another_user() {
    let cases = "
        eth0   syn         neighbour:4000  underlay:9094   local  reset stray
        eth0   udp         neighbour:4000  underlay:9094   local  dropped
        eth0   udp         neighbour:4000  gateway:9094    local  passes
        eth0   compressed  neighbour:4000  gateway:9094    local  passes
        local  tls         underlay:9094   neighbour:4000  eth0   reset stray
        local  tls         underlay:4000   neighbour:9094  eth0   passes";
    let change = |host: &Host, setup: &mut Setup| {
        let confined = setup.confine(Users::Only([0].into()));
        confined.exposed.insert(host.address("underlay"));
        confined.foreign.insert(host.address("gateway"));
        confined.blocks_tls = true;
    };
    assert_fates(change, cases);

    // An Alertmanager that listens on all addresses.
    let cases = "
        eth0   syn         neighbour:4000  gateway:9094    local  reset stray
        hush0  syn         peer:4000       own:9094        local  passes";
    let all = [0; 16].into();
    assert_fates(|_, setup| _ = setup.confine(Users::Only([0].into())).exposed.insert(all), cases);
}
