//! An address, a subnet or a port that the machine already uses is refused, until it has been in
//! service. So is a `strict` that would split a live cluster.

use std::process::Output;

use crate::support::alertmanager::Alertmanager;
use crate::support::doctor::assert_says;
use crate::support::lab::{Family, Lab, overlay, underlay, with_port};
use crate::support::machine::Machine;
use crate::support::process::{Process, need};
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

/// Runs a command with the configuration in `files`.
fn hushwire(machine: &Machine, files: &Scratch, command: &str, arguments: &[&str]) -> Output {
    let config = format!("--config={}/hushwire.toml", files.path().display());
    machine.attempt(HUSHWIRE, &[&[command, &config], arguments].concat())
}

#[track_caller]
fn assert_refused(output: &Output, reason: &str) {
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{said}");
    assert_says(&said, reason);
}

/// Returns two machines whose overlay addresses are their real ones.
fn with_real_addresses(family: Family) -> Vec<Identity> {
    let mut identities = Identity::all(2, family, &[family]);
    for (number, identity) in (1..).zip(&mut identities) {
        identity.endpoint = Some(format!("machine{number}.test:51820"));
        identity.allowed_ips = vec![underlay(number, family)];
    }
    identities
}

#[test]
fn real_address_is_refused_and_its_alertmanager_runs_alone() {
    for family in [Family::V4, Family::V6] {
        let lab = Lab::new(1);
        let machine = lab.machine(1);
        let identities = with_real_addresses(family);
        let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
        let reason = format!("eth0 already has the address {}", underlay(1, family));
        for command in ["check", "firewall", "up"] {
            assert_refused(&hushwire(machine, &files, command, &[]), &reason);
            assert_eq!(machine.run("nft", &["list ruleset"]), "", "{command}");
        }

        // The stand-in for Alertmanager prints its flags, and exits.
        let script = "#!/bin/sh\necho \"$@\"";
        machine.run(
            "sh",
            &["-c", "echo \"$0\" >/run/alertmanager; chmod +x /run/alertmanager", script],
        );
        for (command, options) in [("exec", &[][..]), ("run", &["--user=0"])] {
            let arguments = [options, &["--wait=0", "--", "/run/alertmanager"]].concat();
            let output = hushwire(machine, &files, command, &arguments);
            let flags = String::from_utf8_lossy(&output.stdout);
            assert_eq!(flags.trim(), "--cluster.listen-address=", "{command}: {output:?}");
        }
    }
}

#[test]
fn sidecar_with_a_real_address_waits_for_another_file() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let mut identities = with_real_addresses(Family::V4);
    let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
    let config = files.path().join("hushwire.toml");
    let option = format!("--config={}", config.display());
    let sidecar = machine.start(HUSHWIRE, &["up", "--sidecar", &option]);
    wait_for("the refusal", seconds(20), || {
        sidecar.log().contains("waiting for a fix").then_some(())
    });

    for (number, identity) in (1..).zip(&mut identities) {
        identity.allowed_ips = vec![overlay(number, Family::V4)];
    }
    std::fs::write(config, shared_file(GOSSIP_ONLY, &identities)).expect("cannot write a file");
    wait_for("the interface", seconds(20), || machine.has_interface("hush0").then_some(()));
}

#[test]
fn real_address_in_a_later_file_leaves_the_last_good_one_in_service() {
    let lab = Lab::new(2);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    lab.machine(1).wait_for_echo(&overlay(2, Family::V4));
    let file = std::fs::read_to_string(tunnels[0].config_path()).expect("a file");
    let file = file.replace("\"192.0.2.", "\"198.51.100.").replace("10.99.0.", "192.0.2.");
    tunnels[0].write_config(&file);
    let reason = "eth0 already has the address 192.0.2.1";
    assert_refused(&tunnels[0].hushwire("reload", &[]), reason);
    tunnels[0].reload();
    wait_for("the refusal of SIGHUP", seconds(10), || {
        tunnels[0].process().log().contains("reload refused").then_some(())
    });

    tunnels[0].terminate();
    assert!(tunnels[0].hushwire("firewall", &[]).status.success());
    lab.machine(1).wait_for_echo(&underlay(2, Family::V4));
    tunnels[0].restart();
    tunnels[0].wait_until_attached();
    lab.machine(1).wait_for_echo(&overlay(2, Family::V4));
}

/// At a boot, the table is installed before the machine has its addresses.
#[test]
fn table_of_a_file_that_was_never_in_service_drops_only_gossip() {
    let filter =
        "[gossip]\nport = 6783\n[filter]\nallow = [\"tcp/6783\", \"udp/6783\", \"tcp/22\"]";
    for (family, typo) in [(Family::V4, ""), (Family::V6, ""), (Family::V4, "typo = 1")] {
        let lab = Lab::new(2);
        let [machine, other] = [1, 2].map(|number| lab.machine(number));
        let identities = with_real_addresses(family);
        let file = shared_file(&format!("{filter}\n{typo}"), &identities);
        let files = Tunnel::write_files(&identities[0], &file);
        let own = match family {
            Family::V4 => "192.0.2.1/24 dev eth0",
            Family::V6 => "2001:db8::1/64 dev eth0 nodad",
        };
        machine.ip(&format!("address del {own}"));
        assert_eq!(hushwire(machine, &files, "firewall", &[]).status.success(), typo.is_empty());
        machine.ip(&format!("address add {own}"));

        let at = |number, port| with_port(&underlay(number, family), port);
        for (from, to, number) in [(machine, other, 2), (other, machine, 1)] {
            let _ssh = to.listen(&at(number, 22)).expect("the port is free");
            let login = from.connect(at(number, 22).parse().expect("an address"), seconds(30));
            assert!(login.is_ok(), "{family:?} {typo}: {login:?}");
        }
        let gossip = machine.udp(&at(1, 0)).expect("a socket").send_to(b"gossip", at(2, 6783));
        assert!(gossip.is_err(), "{family:?} {typo}");
    }
}

/// Returns the files of machine1, with an overlay address of each family.
fn files_with(head: &str) -> Scratch {
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    Tunnel::write_files(&identities[0], &shared_file(head, &identities))
}

/// Asserts that `check` and `init` refuse the guides' subnets, and that `init` writes nothing.
#[track_caller]
fn assert_subnet_is_refused(machine: &Machine, reason: &str) {
    let network = format!("{GOSSIP_ONLY}network = [\"10.99.0.0/24\", \"fd99::/64\"]");
    for head in ["", &network] {
        assert_refused(&hushwire(machine, &files_with(head), "check", &[]), reason);
    }

    let empty = Scratch::new("init");
    let arguments = ["machine1.test", "--address=10.99.0.1", "--address=fd99::1"];
    let output = hushwire(machine, &empty, "init", &arguments);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert_says(&said, reason);
    assert!(said.lines().all(|line| line.len() <= 80), "{said}");
    assert!(output.stdout.is_empty() && !empty.path().join("private.key").exists());
}

#[test]
fn subnet_with_an_address_or_a_route_of_this_machine_is_refused() {
    for (command, reason) in [
        ("address add 10.99.0.7/32 dev wg0", "10.99.0.0/24: wg0 has the address 10.99.0.7"),
        ("address add 10.99.0.1/24 dev wg0", "10.99.0.0/24: wg0 has the address 10.99.0.1"),
        ("address add 10.99.0.7/32 dev lo", "lo has the address 10.99.0.7"),
        ("address add 10.99.5.1/16 dev eth0", "eth0 has a route to 10.99.0.0/16"),
        ("address add fd99::7/64 dev eth0 nodad", "fd99::/64: eth0 has the address fd99::7"),
        ("route add 10.99.0.128/25 via 192.0.2.254", "eth0 has a route to 10.99.0.128/25"),
        ("route add 10.99.0.9 dev wg0 table 52", "wg0 has a route to 10.99.0.9/32"),
        ("route add fd99::/48 via 2001:db8::fe", "eth0 has a route to fd99::/48"),
    ] {
        let lab = Lab::new(1);
        let machine = lab.machine(1);
        for command in ["tuntap add wg0 mode tun", "link set wg0 up", command] {
            machine.ip(command);
        }
        assert_subnet_is_refused(machine, reason);
    }
}

#[test]
fn subnet_of_a_name_server_or_a_login_is_refused_but_not_that_of_a_wide_route() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    for command in
        ["default via 192.0.2.254", "10.0.0.0/8 via 192.0.2.254", "fd00::/8 via 2001:db8::fe"]
    {
        machine.ip(&format!("route add {command}"));
    }
    let files = files_with("");
    assert_passes(&hushwire(machine, &files, "check", &[]));

    for (family, remote) in [(Family::V4, "10.99.0.50"), (Family::V6, "fd99::50")] {
        let resolved = "mkdir -p /run/systemd/resolve; echo $0 >/run/systemd/resolve/resolv.conf";
        machine.run("sh", &["-c", resolved, &format!("nameserver {remote}")]);
        assert_subnet_is_refused(machine, &format!("its name server is {remote}"));
        machine.run("sh", &["-c", resolved, ""]);

        let nodad = if family == Family::V6 { " nodad" } else { "" };
        lab.switch.ip(&format!("address add {remote} dev br0{nodad}"));
        let at = with_port(remote, 22);
        let _server = lab.switch.listen(&at).expect("the port is free");
        let login = machine.connect(at.parse().expect("an address"), seconds(30)).expect("a route");
        assert_subnet_is_refused(machine, &format!("has a connection with {at}"));
        login.shutdown(std::net::Shutdown::Both).expect("a connection");
        assert_passes(&hushwire(machine, &files, "check", &[]));
    }
}

#[test]
fn used_subnet_stops_no_start_and_is_accepted_once_it_is_in_service() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    machine.ip("address add 10.99.0.77/24 dev eth0");
    machine.ip("address add 10.98.0.77/24 dev eth0");
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let mut tunnels = Tunnel::start_all(&lab, &identities[..1]);
    let file = shared_file(GOSSIP_ONLY, &identities);
    let copy = Tunnel::write_files(&identities[0], &file);
    tunnels[0].write_config(&file);
    for command in ["reload", "check"] {
        assert!(tunnels[0].hushwire(command, &[]).status.success(), "{command}");
    }
    assert!(hushwire(machine, &copy, "check", &[]).status.success());

    tunnels[0].write_config(&file.replace("10.99.", "10.98."));
    for command in ["reload", "check"] {
        assert_refused(&tunnels[0].hushwire(command, &[]), "already uses 10.98.0.0/24");
    }
    tunnels[0].terminate();
    tunnels[0].write_config(&file);
    assert!(tunnels[0].hushwire("check", &[]).status.success());
}

#[test]
fn taken_udp_port_is_refused_until_it_has_been_in_service() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let identities = Identity::all(1, Family::V4, &[Family::V4]);
    let file = shared_file(GOSSIP_ONLY, &identities);
    let owner = format!("(process {})", std::process::id());
    for address in ["0.0.0.0:51820", "[2001:db8::1]:51820"] {
        let _vpn = machine.udp(address).expect("the port is free");
        let output = hushwire(machine, &Tunnel::write_files(&identities[0], &file), "check", &[]);
        assert_refused(&output, "UDP port 51820 is already in use by");
        assert_refused(&output, &owner);
    }

    let mut tunnels = Tunnel::start_all(&lab, &identities);
    let _other = machine.udp("0.0.0.0:51999").expect("the port is free");
    assert!(tunnels[0].hushwire("reload", &[]).status.success());
    tunnels[0].write_config(&file.replace(":51820", ":51999"));
    assert_refused(&tunnels[0].hushwire("check", &[]), "UDP port 51999 is already in use by");

    tunnels[0].terminate();
    tunnels[0].write_config(&file);
    let _later = machine.udp("0.0.0.0:51820").expect("the port is free");
    let output = tunnels[0].hushwire("check", &[]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !said.contains("stop"), "{said}");
    assert_says(&said, "warning: UDP port 51820 on IPv4: Address");
}

#[track_caller]
fn assert_passes(output: &Output) -> String {
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

/// Runs `init` for machine1 in an empty directory. Also returns true if it has written a key.
fn init(machine: &Machine, options: &[&str]) -> (Output, bool) {
    let empty = Scratch::new("init");
    let arguments = [&["machine1.test", "--address=10.99.0.1"], options].concat();
    (hushwire(machine, &empty, "init", &arguments), empty.path().join("private.key").exists())
}

#[test]
fn listener_on_a_tcp_port_is_refused_until_that_port_has_been_in_service() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let identities = [Identity::new(1, Family::V4, &[Family::V4]).with_tcp()];
    let file = shared_file(&format!("{GOSSIP_ONLY}[metrics]\nlisten = \":9586\""), &identities);
    let files = Tunnel::write_files(&identities[0], &file);
    let owner = format!("(process {})", std::process::id());
    for (address, port) in [("0.0.0.0", 51820), ("127.0.0.1", 51820), ("0.0.0.0", 9586)] {
        let _proxy = machine.listen(&with_port(address, port)).expect("the port is free");
        let problem = format!("TCP port {port} is already in use by");
        for options in [&[][..], &["--json"]] {
            let output = hushwire(machine, &files, "check", options);
            assert_refused(&output, &problem);
            assert_refused(&output, &owner);
        }
        let doctor = hushwire(machine, &files, "doctor", &[]).stdout;
        assert_says(&String::from_utf8_lossy(&doctor), &problem);
    }

    let proxy = machine.listen("0.0.0.0:51820").expect("the port is free");
    let (output, has_key) = init(machine, &[]);
    assert_says(&assert_passes(&output), "# note: TCP port 51820 is already in use by");
    assert!(has_key);

    // A start refuses nothing, and so puts the port in service.
    let mut tunnel = Tunnel::start(machine, &identities[0], &file);
    tunnel.wait_until_attached();
    assert_says(&assert_passes(&tunnel.hushwire("check", &[])), "no peer can connect by TCP yet");
    assert_passes(&tunnel.hushwire("reload", &[]));
    drop(proxy);

    let _web = machine.listen("0.0.0.0:443").expect("the port is free");
    tunnel.write_config(&file.replace("tcp:192.0.2.1:51820", "tcp:192.0.2.1:443"));
    for command in ["check", "reload"] {
        assert_refused(&tunnel.hushwire(command, &[]), "TCP port 443 is already in use by");
    }
}

/// Starts a program with this name that listens on TCP port 9094 of an address.
fn listen_as(machine: &Machine, name: &str, address: &str) -> Process {
    let program = format!("/run/{name}");
    machine.run("ln", &["-sf", &need("socat").display().to_string(), &program]);
    let listen = format!("TCP4-LISTEN:9094,bind={address},reuseaddr,fork");
    let process = machine.start("env", &[&program, &listen, "/dev/null"]);
    wait_for("its port", seconds(30), || {
        machine.run("ss", &["-Hltn", "sport = 9094"]).contains(address).then_some(())
    });
    process
}

#[test]
fn neighbour_on_the_gossip_port_is_refused_unless_it_may_serve_the_member() {
    let lab = Lab::new(1);
    let machine = lab.machine(1);
    let check = |files: &Scratch, options: &[&str]| hushwire(machine, files, "check", options);
    let files = files_with("");
    let problem = "listens on 0.0.0.0:9094, so the gossip port is not free";

    let kafka = listen_as(machine, "kafka", "0.0.0.0");
    assert_refused(&check(&files, &[]), "kafka (PID");
    assert_refused(&check(&files, &["--json"]), problem);
    assert_says(&assert_passes(&init(machine, &[]).0), "# note: kafka (PID");
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities[0].extra = "alertmanager = false".into();
    let bystander = Tunnel::write_files(&identities[0], &shared_file("", &identities));
    for unaffected in [bystander, files_with("[interface]\nnetns = \"/run/netns/member\"")] {
        assert!(!assert_passes(&check(&unaffected, &[])).contains("gossip port"));
    }
    drop(kafka);

    let on_one_address = listen_as(machine, "kafka", "192.0.2.1");
    assert_eq!(assert_passes(&check(&files, &[])), "");
    drop(on_one_address);

    let proxy = listen_as(machine, "haproxy", "0.0.0.0");
    assert_refused(&check(&files, &[]), problem);
    let behind = Alertmanager::start(machine, &["--cluster.listen-address=127.0.0.1:9095".into()]);
    assert_eq!(assert_passes(&check(&files, &[])), "");
    drop((proxy, behind));

    let member =
        Alertmanager::start(machine, &["--cluster.advertise-address=192.0.2.1:9094".into()]);
    assert_eq!(assert_passes(&check(&files, &[])), "");
    drop(member);

    let tunnels = Tunnel::start_all(&lab, &Identity::all(1, Family::V4, &[Family::V4]));
    let _later = listen_as(machine, "kafka", "0.0.0.0");
    assert_says(&assert_passes(&tunnels[0].hushwire("check", &[])), "warning: kafka (PID");
}

#[test]
fn strict_is_refused_beside_a_live_cluster_until_a_file_has_been_in_service() {
    let lab = Lab::new(2);
    let machine = lab.machine(1);
    let start = |own: usize, peer: usize| {
        let flags = [
            format!("--cluster.advertise-address=192.0.2.{own}:9094"),
            format!("--cluster.peer=192.0.2.{peer}:9094"),
        ];
        Alertmanager::start(lab.machine(own), &flags)
    };
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let strict = shared_file(&format!("{GOSSIP_ONLY}strict = 0"), &identities);
    let files = Tunnel::write_files(&identities[0], &strict);

    let member = start(1, 2);
    assert_passes(&init(machine, &["--strict=0"]).0);
    assert_passes(&hushwire(machine, &files, "check", &[]));

    let _other = start(2, 1);
    member.wait_for_members(&["192.0.2.1:9094", "192.0.2.2:9094"].map(String::from), seconds(30));
    let problem = "in a live cluster with 192.0.2.2:9094: strict cuts it off";
    let (output, has_key) = init(machine, &["--strict=0"]);
    let said = String::from_utf8_lossy(&output.stderr);
    assert_says(&said, problem);
    assert_says(&said, "Leave out --strict");
    assert!(output.status.code() == Some(1) && output.stdout.is_empty() && !has_key, "{said}");
    assert_passes(&init(machine, &[]).0);

    assert_refused(&hushwire(machine, &files, "check", &[]), problem);
    assert_passes(&hushwire(machine, &files, "check", &["--json"]));

    let tunnels = Tunnel::start_all(&lab, &identities[..1]);
    tunnels[0].write_config(&strict);
    assert_says(&assert_passes(&tunnels[0].hushwire("check", &[])), problem);
}

#[test]
fn doctor_names_the_program_that_has_the_api_port_of_a_missing_member() {
    let lab = Lab::new(1);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(1, Family::V4, &[Family::V4]));
    let advice = "Alertmanager exits if the port of its API is taken";
    assert!(!tunnels[0].said("doctor").contains(advice));

    let _kafka = lab.machine(1).listen("0.0.0.0:9093").expect("the port is free");
    let said = tunnels[0].said("doctor");
    assert_says(&said, &format!("(PID {}", std::process::id()));
    assert_says(&said, &format!("listens on 0.0.0.0:9093, and {advice}"));
}
