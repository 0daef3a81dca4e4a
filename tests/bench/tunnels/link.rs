//! Two machines connected by a veth pair, and a tunnel between them: the topology of `main.rs`.

use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::haproxy::Haproxy;
use crate::implementation::Implementation;
use crate::support::lab::{Family, overlay, underlay};
use crate::support::machine::Machine;
use crate::support::process::{Process, succeed};
use crate::support::tunnel::Identity;
use crate::support::wireguard::{PeerOptions, settings};
use crate::support::{Scratch, seconds};

/// Both machines.
pub(crate) struct Link {
    pub(crate) left: Machine,
    pub(crate) right: Machine,
}

impl Link {
    pub(crate) fn new() -> Self {
        let [left, right] = ["left", "right"].map(Machine::new);
        left.ip(&format!("link add eth0 type veth peer name eth0 netns {}", right.pid()));
        for (machine, number) in [(&left, 1), (&right, 2)] {
            machine.ip(&format!("addr add {}/24 dev eth0", underlay(number, Family::V4)));
            machine.ip("link set eth0 mtu 1500 up");
        }
        Self { left, right }
    }
}

/// A tunnel between the machines, or the veth pair alone.
pub(crate) struct Tunnel<'g> {
    pub(crate) link: &'g Link,
    ends: Ends<'g>,
}

/// What runs on the machines.
enum Ends<'g> {
    Nothing,
    Haproxy(Haproxy),
    WireGuard([End<'g>; 2]),
}

impl<'g> Tunnel<'g> {
    /// Starts both ends. The right one is configured first: an initiation to a closed port would be repeated only
    /// after 5 s, and the bench would measure that.
    pub(crate) fn start(link: &'g Link, implementation: Implementation) -> Self {
        match implementation {
            Implementation::Veth => return Self { link, ends: Ends::Nothing },
            Implementation::Haproxy => {
                return Self { link, ends: Ends::Haproxy(Haproxy::start(link)) };
            }
            _ => {}
        }
        let identities = Identity::all(2, Family::V4, &[Family::V4]);
        let [left, right] = [&identities[0], &identities[1]];
        let ends = [
            End::start(implementation, &link.left, left, &[right]),
            End::start(implementation, &link.right, right, &[left]),
        ];
        ends[1].configure();
        ends[0].configure();
        Self { link, ends: Ends::WireGuard(ends) }
    }

    /// Returns the address at which the left machine reaches the right one.
    pub(crate) fn right_address(&self) -> String {
        self.address(2)
    }

    /// Returns the address at which the right machine reaches the left one.
    pub(crate) fn left_address(&self) -> String {
        self.address(1)
    }

    fn address(&self, number: usize) -> String {
        match self.ends {
            Ends::Nothing => underlay(number, Family::V4),
            Ends::Haproxy(_) => Haproxy::ADDRESS.to_owned(),
            Ends::WireGuard(_) => overlay(number, Family::V4),
        }
    }

    /// Returns the processes of both ends; none for the veth pair.
    pub(crate) fn processes(&self) -> Vec<&Process> {
        match &self.ends {
            Ends::Nothing => Vec::new(),
            Ends::Haproxy(haproxy) => haproxy.processes.iter().collect(),
            Ends::WireGuard(ends) => ends.iter().map(|end| &end.process).collect(),
        }
    }

    /// Runs a function; returns its result and the processor time that both ends used, if there are any.
    pub(crate) fn processor_time<T>(&self, run: impl FnOnce() -> T) -> (T, Option<Duration>) {
        let processes = self.processes();
        let used = || processes.iter().map(|process| process.processor_time()).sum::<Duration>();
        let before = used();
        let result = run();
        (result, (!processes.is_empty()).then(|| used() - before))
    }

    /// Runs a function; returns its result and how many percent of the bytes the queues of both ends have lost, if there
    /// are any: the bytes left the interface of one end, and did not reach that of the other.
    pub(crate) fn lost<T>(&self, run: impl FnOnce() -> T) -> (T, Option<f64>) {
        let before = self.interface_bytes();
        let result = run();
        let lost = self.interface_bytes().zip(before).map(|(after, before)| {
            let [received, sent] =
                [0, 1].map(|direction| (after[direction] - before[direction]) as f64);
            100.0 * (1.0 - received / sent).max(0.0)
        });
        (result, lost)
    }

    /// Returns the bytes that both interfaces of the overlay have received and sent.
    fn interface_bytes(&self) -> Option<[u64; 2]> {
        let Ends::WireGuard(ends) = &self.ends else { return None };
        let bytes = ends.each_ref().map(|end| {
            let file = format!("/proc/{}/net/dev", end.machine.pid());
            let text = std::fs::read_to_string(file).expect("/proc is there");
            let line = text.lines().find_map(|line| line.trim_start().strip_prefix("wg0:"));
            let numbers = line.expect("wg0 is there").split_whitespace();
            let numbers: Vec<u64> =
                numbers.map(|number| number.parse().expect("a number")).collect();
            [numbers[0], numbers[8]]
        });
        Some([0, 1].map(|direction| bytes.iter().map(|end| end[direction]).sum()))
    }

    /// Kills the right end with SIGKILL, and starts it again at once.
    pub(crate) fn kill_and_restart_right(&mut self) {
        if let Ends::WireGuard([_, right]) = &mut self.ends {
            right.process.kill();
            right.process = serve(right.implementation, right.machine);
            right.configure();
        }
    }
}

/// One end of a tunnel: a process that serves wg0.
pub(crate) struct End<'g> {
    implementation: Implementation,
    machine: &'g Machine,
    pub(crate) process: Process,
    /// Holds the configurations for `wg` and `ip`.
    directory: Scratch,
}

impl<'g> End<'g> {
    /// Starts the program; does not wait until it is ready.
    pub(crate) fn start(
        implementation: Implementation,
        machine: &'g Machine,
        own: &Identity,
        peers: &[&Identity],
    ) -> Self {
        let directory = Scratch::new("end");
        // One route to the whole overlay is enough for any number of peers.
        let address = own.allowed_ips[0].replace("/32", "/16");
        let ip = format!("addr add {address} dev wg0\nlink set wg0 mtu 1420 up\n");
        for (name, text) in
            [("wg0.conf", settings(own, peers, PeerOptions::default())), ("wg0.ip", ip)]
        {
            std::fs::write(directory.path().join(name), text).expect("cannot write a file");
        }
        let process = serve(implementation, machine);
        Self { implementation, machine, process, directory }
    }

    /// Waits until the device can be configured, and configures it by `wg` and `ip`.
    pub(crate) fn configure(&self) {
        self.wait_until_ready();
        let directory = self.directory.path().display();
        let script =
            format!("wg setconf wg0 {directory}/wg0.conf && exec ip -batch {directory}/wg0.ip");
        // In one shell, because the time of each process start would count.
        succeed(self.machine.command("sh").args(["-c", &script]));
    }

    /// Polls the socket and /proc, because starting `wg` would take longer than the wait.
    fn wait_until_ready(&self) {
        let holder = self.machine.pid();
        let socket = format!("/proc/{holder}/root/run/wireguard/wg0.sock");
        let interfaces = format!("/proc/{holder}/net/dev");
        let start = std::time::Instant::now();
        let has_interface = || {
            let text = std::fs::read_to_string(&interfaces).unwrap_or_default();
            text.lines().any(|line| line.trim_start().starts_with("wg0:"))
        };
        while !(has_interface() && UnixStream::connect(&socket).is_ok()) {
            assert!(start.elapsed() < seconds(5), "{:?} does not listen", self.implementation);
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}

fn serve(implementation: Implementation, machine: &Machine) -> Process {
    let program = implementation.program().expect("a WireGuard tunnel has a program");
    machine.start(&program.display().to_string(), implementation.arguments())
}
