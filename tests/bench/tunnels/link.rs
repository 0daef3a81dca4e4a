//! Two machines connected by a veth pair, and a tunnel between them: the topology of `main.rs`.

use std::time::Duration;

use crate::end::End;
use crate::haproxy::Haproxy;
use crate::implementation::Implementation;
use crate::support::lab::{Family, overlay, underlay};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::stopwatch::worked;
use crate::support::tunnel::Identity;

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
    /// Starts one end after the other, the right one first: an initiation to a closed port would be
    /// repeated only after 5 s, and the bench would measure that.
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
        let ends = [(&link.right, right, left), (&link.left, left, right)];
        let [right, left] = ends.map(|(machine, own, peer)| {
            let end = End::start(implementation, machine, own, &[peer]);
            end.configure();
            end
        });
        Self { link, ends: Ends::WireGuard([left, right]) }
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

    /// Returns the process ids of both ends; none for the veth pair.
    pub(crate) fn processes(&self) -> Vec<u32> {
        match &self.ends {
            Ends::Nothing => Vec::new(),
            Ends::Haproxy(haproxy) => haproxy.processes.iter().map(Process::id).collect(),
            Ends::WireGuard(ends) => ends.iter().flat_map(End::processes).collect(),
        }
    }

    /// Runs a function; returns its result and the processor time that both ends used, if there are
    /// any.
    pub(crate) fn processor_time<T>(&self, run: impl FnOnce() -> T) -> (T, Option<Duration>) {
        let processes = self.processes();
        let used = || worked(processes.iter().copied());
        let before = used();
        let result = run();
        (result, (!processes.is_empty()).then(|| used() - before))
    }

    /// Runs a function; returns its result and how many percent of the bytes the queues of both
    /// ends have lost, if there are any: the bytes left the interface of one end, and did not reach
    /// that of the other.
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
            let file = format!("/proc/{}/net/dev", end.machine().pid());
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
            right.kill_and_restart();
        }
    }
}
