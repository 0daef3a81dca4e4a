//! Accidents on a real machine: people and other programs change interfaces, addresses, routes and
//! firewalls, and processes are killed. After each, gossip passes in both directions again, and
//! none leaves unencrypted.
//!
//! ```text
//!     machine1 (the accident) ------ machine2
//!     10.99.0.1 fd99::1        |     10.99.0.2 fd99::2
//!                              |
//!                      machine3 (the default route; it has machine2's overlay addresses and
//!                                sends to those of machine1, without a key)
//! ```

use std::fs::File;
use std::io::Write;
use std::net::UdpSocket;
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;

use nix::sys::signal::Signal;

use crate::support::alertmanager::{Alertmanager, members};
use crate::support::capture::Capture;
use crate::support::forwarder::{Forwarder, stand_in};
use crate::support::lab::{Family, Lab, overlay, with_port};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{millis, seconds, wait_for};

/// Payload that may appear only inside the tunnel.
const SECRET: &[u8] = b"plaintext gossip";
/// Payload that machine3 sends.
const FORGED: &[u8] = b"an outsider";

/// Gossip in one direction, with the number of datagrams that arrived.
struct Flow {
    from: UdpSocket,
    to: UdpSocket,
    arrived: AtomicUsize,
}

impl Flow {
    fn new(lab: &Lab, from: usize, to: usize, family: Family) -> Self {
        let socket = |number: usize, port| {
            let address = with_port(&overlay(number, family), port);
            lab.machine(number).udp(&address).expect("cannot bind")
        };
        let (from, inbox) = (socket(from, 0), socket(to, 9094));
        from.connect(with_port(&overlay(to, family), 9094)).expect("a route exists");
        inbox.set_read_timeout(Some(millis(5))).expect("an option of sockets");
        Self { from, to: inbox, arrived: AtomicUsize::new(0) }
    }

    /// Sends and receives until `stop`.
    fn gossip(&self, stop: &AtomicBool) {
        while !stop.load(Ordering::Relaxed) {
            // Sending fails without an address or a route; Alertmanager continues as well.
            let _ = self.from.send(SECRET);
            let mut buffer = [0; 100];
            if let Ok(length) = self.to.recv(&mut buffer) {
                assert_ne!(&buffer[..length], FORGED, "gossip from machine3 was delivered");
                self.arrived.fetch_add(1, Ordering::Relaxed);
            }
        }
    }
}

/// Lets all machines gossip while the accident happens on machine1, and waits until gossip passes
/// in both directions, in both families. No gossip may leave unencrypted.
#[track_caller]
fn gossip_survives<'lab>(
    lab: &'lab Lab,
    identities: &[Identity],
    what: &str,
    accident: impl FnOnce(&'lab Machine, &mut Tunnel<'lab>),
) {
    let mut tunnels = Tunnel::start_all(lab, identities);
    let (machine, gateway) = (lab.machine(1), lab.machine(3));
    machine.ip("route add default via 192.0.2.3");
    machine.ip("-6 route add default via 2001:db8::3");
    gateway.ip("addr add 10.99.0.2/32 dev lo");
    gateway.ip("addr add fd99::2/128 dev lo nodad");
    gateway.ip("route add 10.99.0.1/32 via 192.0.2.1 src 10.99.0.2");
    gateway.ip("-6 route add fd99::1/128 via 2001:db8::1");
    let outsider = ["10.99.0.2:0", "[fd99::2]:0"].map(|own| gateway.udp(own).expect("cannot bind"));
    let families = [Family::V4, Family::V6];
    let flows: Vec<_> = families
        .iter()
        .flat_map(|family| [(1, 2), (2, 1)].map(|(from, to)| Flow::new(lab, from, to, *family)))
        .collect();
    let outside = Capture::start(machine, "eth0");
    let stop = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for flow in &flows {
            scope.spawn(|| flow.gossip(&stop));
        }
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                for (socket, to) in outsider.iter().zip(["10.99.0.1:9094", "[fd99::1]:9094"]) {
                    let _ = socket.send_to(FORGED, to);
                }
                sleep(millis(5));
            }
        });
        let passes = |limit| {
            let before = flows.iter().map(|flow| flow.arrived.load(Ordering::Relaxed));
            let before: Vec<_> = before.collect();
            let (_, time) = wait_for("gossip in both directions", limit, || {
                let all = flows.iter().zip(&before);
                let passes = |(flow, before): (&Flow, &usize)| {
                    flow.arrived.load(Ordering::Relaxed) > before + 2
                };
                all.into_iter().all(passes).then_some(())
            });
            time
        };
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            passes(seconds(5));
            accident(machine, &mut tunnels[0]);
            println!("{what}: gossip in both directions again after {:.0?}", passes(seconds(10)));
        }));
        stop.store(true, Ordering::Relaxed);
        result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    });
    let clear = outside.stop().count(std::str::from_utf8(SECRET).expect("text"));
    assert_eq!(clear, 0, "{what}: gossip left unencrypted");
}

#[track_caller]
fn gossip_survives_commands(what: &str, commands: &[&str]) {
    let lab = Lab::new(3);
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    gossip_survives(&lab, &identities, what, |machine, _| {
        for command in commands {
            machine.run("sh", &["-c", command]);
        }
    });
}

/// Returns the process id of the worker.
fn worker(parent: u32) -> i32 {
    let children = std::fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    let children = children.expect("hushwire runs");
    children.split_whitespace().next().and_then(|id| id.parse().ok()).expect("a worker")
}

fn kill_worker(parent: &Process) {
    let worker = nix::unistd::Pid::from_raw(worker(parent.id()));
    nix::sys::signal::kill(worker, Signal::SIGKILL).expect("the worker runs");
}

#[test]
fn interface_that_was_set_down_is_up_again() {
    gossip_survives_commands("interface set down", &["ip link set hush0 down"]);
}

#[test]
fn deleted_interface_is_recreated() {
    gossip_survives_commands("interface deleted", &["ip link del hush0"]);
}

#[test]
fn deleted_addresses_and_routes_are_added_again() {
    let commands =
        ["ip addr flush dev hush0", "ip route flush dev hush0", "ip -6 route flush dev hush0"];
    gossip_survives_commands("addresses and routes deleted", &commands);
}

#[test]
fn ipv6_that_was_off_for_a_moment_is_back() {
    let set = |value| format!("echo {value} > /proc/sys/net/ipv6/conf/all/disable_ipv6");
    // With IPv6, eth0 loses its address.
    let address = "ip addr add 2001:db8::1/64 dev eth0 nodad".to_owned();
    let commands = [set(1), set(0), address];
    gossip_survives_commands("IPv6 off and on", &commands.each_ref().map(String::as_str));
}

#[test]
fn packets_marked_for_another_route_are_dropped() {
    let rules = "nft 'add table ip other; add chain ip other out { type route hook output priority -150; }; \
                 add rule ip other out ip daddr 10.99.0.2 meta mark set 7'";
    let route = "ip rule add fwmark 7 table 77 && ip route add default via 192.0.2.3 table 77";
    gossip_survives_commands("marked", &[rules, route, "sleep 0.3; nft delete table ip other"]);
}

#[test]
fn interface_that_is_renamed_in_the_file_takes_gossip_along() {
    let lab = Lab::new(3);
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    gossip_survives(&lab, &identities, "renamed in the file", |machine, tunnel| {
        let head = format!("[interface]\nname = \"am0\"\n{GOSSIP_ONLY}");
        tunnel.write_config(&shared_file(&head, &identities));
        tunnel.reload();
        wait_for("the new interface and its table alone", seconds(5), || {
            let is_done = machine.has_interface("am0") && !machine.has_interface("hush0");
            let tables = machine.run("nft", &["list", "tables"]);
            (is_done && !tables.contains("hushwire_hush0")).then_some(())
        });
    });
}

#[test]
fn killed_worker_is_replaced() {
    let lab = Lab::new(3);
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    gossip_survives(&lab, &identities, "worker killed", |_, tunnel| kill_worker(tunnel.process()));
}

/// The new worker needs the last endpoint of a peer behind NAT, or it must wait until the peer
/// sends.
#[test]
fn killed_worker_finds_a_peer_behind_nat() {
    let lab = Lab::new(3);
    let _nat = Forwarder::start(&lab.switch, ["192.0.2.1:52001", "192.0.2.2:52002"]);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    identities[0].endpoint = Some(stand_in(1));
    identities[1].endpoint = None;
    gossip_survives(&lab, &identities, "worker killed, peer behind NAT", |_, tunnel| {
        kill_worker(tunnel.process());
    });
}

#[test]
fn killed_parent_leaves_the_overlay_closed_for_the_next_start() {
    let lab = Lab::new(3);
    let identities = Identity::all(2, Family::V4, &[Family::V4, Family::V6]);
    gossip_survives(&lab, &identities, "parent killed and started again", |machine, tunnel| {
        tunnel.kill();
        wait_for("the interface to go", seconds(5), || {
            (!machine.has_interface("hush0")).then_some(())
        });
        sleep(millis(200));
        tunnel.restart();
    });
}

#[test]
fn removed_control_socket_is_recreated() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let (machine, worker) = (lab.machine(1), tunnels[0].worker());
    let answers = || tunnels[0].try_status().filter(|status| status.worker_pid == worker);
    // `rm -r` alone fails if hushwire recreates the socket before the directory is gone.
    let remove_directory = "mv /run/wireguard /run/removed && rm -r /run/removed";
    for removal in ["rm /run/wireguard/hush0.sock", remove_directory] {
        machine.run("sh", &["-c", removal]);
        wait_for("an answer of the same worker", seconds(10), answers);
        assert!(machine.run("wg", &["show", "hush0"]).contains("listening port"), "{removal}");
    }
    machine.run("sh", &["-c", remove_directory]);
    assert!(tunnels[0].hushwire("reload", &[]).status.success(), "a reload waits for it");
    // The systemd service listens in a directory of its own, and stays reachable without its link.
    let move_aside = "mv /run/wireguard /run/hushwire && touch /run/wireguard";
    machine.run("sh", &["-c", move_aside]);
    assert!(tunnels[0].try_status().is_some());
}

/// A pager that was left open, a terminal after Ctrl-S.
#[test]
fn log_that_nobody_reads_stops_nothing() {
    let machine = Machine::new("machine");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let directory = Tunnel::write_files(&identities[0], &shared_file("", &identities));
    let config = directory.path().join("hushwire.toml").display().to_string();
    let (_reader, stderr) = std::io::pipe().expect("a pipe");
    let path = format!("/proc/self/fd/{}", stderr.as_raw_fd());
    let mut full = File::options();
    let mut full = full.write(true).custom_flags(libc::O_NONBLOCK).open(path).expect("a pipe");
    while full.write(&[b'\n'; 4096]).is_ok() {}
    let mut command = machine.command(HUSHWIRE);
    command.args(["up", "--config", &config]).stdin(Stdio::null()).stderr(stderr);
    let mut process = Process::spawn("hushwire", &mut command, directory.path().join("log"));
    for _ in 0..2 {
        wait_for("the overlay", seconds(10), || {
            let status = machine.attempt(HUSHWIRE, &["status", "--config", &config]);
            (status.status.success() && machine.has_interface("hush0")).then_some(())
        });
        machine.ip("link del hush0");
    }
    process.terminate(seconds(10));
}

/// Each health check leaves a connection in the queue of the control socket.
#[test]
fn commands_time_out_when_the_queue_of_a_frozen_daemon_is_full() {
    use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};

    let lab = Lab::new(1);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(1, Family::V4, &[Family::V4]));
    tunnels[0].signal_both(Signal::SIGSTOP);
    let path = format!("/proc/{}/root/run/wireguard/hush0.sock", lab.machine(1).pid());
    let connect = || {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
        net::connect(socket, &SocketAddrUnix::new(&path)?)
    };
    assert_eq!((0..10_000).find_map(|_| connect().err()), Some(rustix::io::Errno::AGAIN));

    let config = tunnels[0].config_path().display().to_string();
    for command in [&["status"][..], &["doctor"], &["wait", "--timeout=2"]] {
        let words = [&["50", HUSHWIRE], command, &["--config", &config]].concat();
        let output = lab.machine(1).attempt("timeout", &words);
        assert_eq!(output.status.code(), Some(1), "{command:?}: {output:?}");
    }
    tunnels[0].signal_both(Signal::SIGCONT);
}

/// Alertmanager gives a silent member 4 s by the wall clock.
mod timed {
    use super::*;

    /// In a cluster of two, memberlist declares a silent member dead 4 s after suspicion.
    #[test]
    fn alertmanagers_lose_no_member_by_accidents() {
        type Accident<'a> = &'a dyn Fn(&mut Tunnel<'_>);
        let lab = Lab::new(2);
        let mut tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
        let alertmanagers = Alertmanager::start_all(&lab, &tunnels);
        for alertmanager in &alertmanagers {
            alertmanager.wait_until_ready(&members(2, Family::V4));
        }
        let machine = lab.machine(1);
        let accidents: [(&str, Accident<'_>); 3] = [
            ("interface deleted", &|_| drop(machine.ip("link del hush0"))),
            ("worker killed", &|tunnel| kill_worker(tunnel.process())),
            ("firewall flushed", &|_| drop(machine.run("nft", &["flush", "ruleset"]))),
        ];
        for (what, accident) in accidents {
            accident(&mut tunnels[0]);
            let made = alertmanagers[0].silence(what);
            let (_, time) = alertmanagers[1].wait_for_silence(&made, seconds(10));
            println!("{what}: the next silence has arrived after {time:.0?}");
            // Longer than memberlist needs to declare a member dead.
            sleep(seconds(5));
        }
        alertmanagers.iter().for_each(Alertmanager::assert_calm);
    }
}
