//! The measure `idle`: what the tunnels cost beside idle clusters of real Alertmanagers.
//!
//! Each tunnel gets a cluster of its own, on a switch of its own. The clusters run at the same
//! time, because this little CPU time depends much on what else the machine does.

use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use nix::time::clock_getcpuclockid;
use nix::unistd::Pid;

use crate::arguments::Pace;
use crate::end::{End, launcher_flags};
use crate::implementation::Implementation;
use crate::measures::{Samples, mebibytes};
use crate::support::alertmanager::{Alertmanager, members};
use crate::support::lab::{Family, Lab, overlay};
use crate::support::process::{memory, resident};
use crate::support::tunnel::Identity;
use crate::support::{Scratch, seconds};

/// The numbers of members, each with its metrics for CPU time, RSS and private memory.
const SIZES: [(usize, [&str; 3]); 2] = [
    (3, ["idle3_cpu_ms", "idle3_rss_mib", "idle3_private_mib"]),
    (10, ["idle10_cpu_ms", "idle10_rss_mib", "idle10_private_mib"]),
];

/// Returns the samples of each tunnel. A value is the mean of its cluster's machines.
pub(crate) fn idle(tunnels: &[Implementation], pace: &Pace) -> Vec<Samples> {
    let mut samples = vec![Samples::new(); tunnels.len()];
    for (size, metrics) in SIZES {
        for (samples, values) in samples.iter_mut().zip(side_by_side(tunnels, size, pace)) {
            samples.extend(metrics.into_iter().zip(values.map(|sum| sum / size as f64)));
        }
    }
    samples
}

/// Returns each cluster's sums: CPU milliseconds in 10 s, and MiB of RSS and private memory.
fn side_by_side(tunnels: &[Implementation], size: usize, pace: &Pace) -> Vec<[f64; 3]> {
    let identities = Identity::all(size, Family::V4, &[Family::V4]);
    let manager = ServiceManager::start();
    let labs: Vec<_> = tunnels.iter().map(|_| Lab::new(size)).collect();
    let start = |(tunnel, lab)| Cluster::start(tunnel, lab, &identities, &manager);
    let clusters: Vec<_> = tunnels.iter().copied().zip(&labs).map(start).collect();
    clusters.iter().for_each(Cluster::wait_for_members);
    thread::sleep(pace.cluster_settle);

    let before: Vec<_> = clusters.iter().map(Cluster::cpu_time).collect();
    thread::sleep(pace.cluster_idle);
    let sums = |(cluster, before): (&Cluster<'_>, Duration)| {
        let share = (cluster.cpu_time() - before).div_duration_f64(pace.cluster_idle);
        let sum = |bytes: fn(u32) -> u64| mebibytes(cluster.processes().map(bytes).sum());
        [share * 10_000.0, sum(resident), sum(private)]
    };
    let sums = clusters.iter().zip(before).map(sums).collect();
    // A tunnel that has stopped working would be the cheapest.
    clusters.iter().flat_map(|cluster| &cluster.members).for_each(Alertmanager::assert_calm);
    sums
}

/// Returns the bytes of a process's resident memory that no file backs.
fn private(pid: u32) -> u64 {
    memory(pid, "status", "RssAnon:")
}

/// A tunnel and an Alertmanager on each machine of a lab.
struct Cluster<'lab> {
    members: Vec<Alertmanager<'lab>>,
    ends: Vec<End<'lab>>,
}

impl<'lab> Cluster<'lab> {
    /// Starts the tunnels, and then the Alertmanagers with the flags of hushwire's launcher.
    fn start(
        implementation: Implementation,
        lab: &'lab Lab,
        identities: &[Identity],
        manager: &ServiceManager,
    ) -> Self {
        let (mut ends, mut flags) = (Vec::new(), Vec::new());
        for (number, own) in (1..).zip(identities) {
            let peers: Vec<_> = identities.iter().filter(|peer| peer.name != own.name).collect();
            let machine = lab.machine(number);
            flags.push(launcher_flags(machine, own, &peers));
            let end = End::start_with(implementation, machine, own, &peers, manager.environment());
            end.configure();
            ends.push(end);
        }
        // One handshake at a time: wireguard-go stalls for seconds if both ends initiate at once.
        for (from, to) in (1..=ends.len()).flat_map(|from| (1..from).map(move |to| (from, to))) {
            lab.machine(from).wait_for_echo(&overlay(to, Family::V4));
        }
        let start = |(number, flags): (_, Vec<_>)| Alertmanager::start(lab.machine(number), &flags);
        Self { members: (1..).zip(flags).map(start).collect(), ends }
    }

    fn wait_for_members(&self) {
        let mut addresses = members(self.members.len(), Family::V4);
        addresses.sort();
        for member in &self.members {
            member.wait_for_members(&addresses, seconds(40));
        }
    }

    fn processes(&self) -> impl Iterator<Item = u32> {
        self.ends.iter().flat_map(End::processes)
    }

    /// Returns the CPU time of the tunnels' processes, including that of threads that have exited.
    fn cpu_time(&self) -> Duration {
        let of_process = |pid: u32| {
            let clock = clock_getcpuclockid(Pid::from_raw(pid as i32));
            Duration::from(clock.and_then(|clock| clock.now()).expect("the process is gone"))
        };
        self.processes().map(of_process).sum()
    }
}

/// A stand-in for systemd, so that hushwire pings a watchdog as its service does.
struct ServiceManager {
    socket: PathBuf,
    _directory: Scratch,
}

impl ServiceManager {
    /// Starts a thread that discards all messages, and ends after a minute without one.
    fn start() -> Self {
        let directory = Scratch::new("manager");
        let socket = directory.path().join("notify");
        let receiver = UnixDatagram::bind(&socket).expect("cannot bind");
        receiver.set_read_timeout(Some(seconds(60))).expect("cannot set a timeout");
        thread::spawn(move || while receiver.recv(&mut [0]).is_ok() {});
        Self { socket, _directory: directory }
    }

    /// Returns the variables for `WatchdogSec=60`.
    fn environment(&self) -> Vec<(&'static str, String)> {
        let socket = self.socket.display().to_string();
        vec![("NOTIFY_SOCKET", socket), ("WATCHDOG_USEC", "60000000".to_owned())]
    }
}
