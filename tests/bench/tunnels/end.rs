//! One end of a tunnel: the processes that serve wg0 on a machine.
//!
//! hushwire runs as in the quick start: with a filter, `strict` and TCP endpoints. The other
//! programs are configured by `wg` and `ip`.

use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use crate::implementation::Implementation;
use crate::support::machine::Machine;
use crate::support::process::{Process, succeed};
use crate::support::tunnel::{Identity, Tunnel, shared_file};
use crate::support::wireguard::{PeerOptions, settings};
use crate::support::{Scratch, iperf3, seconds};

/// The MTU that hushwire chooses over IPv4. The other tunnels get it too.
const MTU: u16 = 1440;

pub(crate) struct End<'m> {
    implementation: Implementation,
    machine: &'m Machine,
    process: Process,
    /// Holds the configuration.
    directory: Scratch,
    environment: Vec<(&'static str, String)>,
}

impl<'m> End<'m> {
    /// Starts the program; does not wait until it is ready.
    pub(crate) fn start(
        implementation: Implementation,
        machine: &'m Machine,
        own: &Identity,
        peers: &[&Identity],
    ) -> Self {
        Self::start_with(implementation, machine, own, peers, Vec::new())
    }

    /// Does the same with more environment variables.
    pub(crate) fn start_with(
        implementation: Implementation,
        machine: &'m Machine,
        own: &Identity,
        peers: &[&Identity],
        environment: Vec<(&'static str, String)>,
    ) -> Self {
        let directory = match implementation {
            Implementation::Hushwire => files_for_hushwire(own, peers),
            _ => files_for_wg(own, peers),
        };
        let process = serve(implementation, machine, &directory, &environment);
        Self { implementation, machine, process, directory, environment }
    }

    /// Waits until the device is ready, and configures it unless it has done that itself.
    pub(crate) fn configure(&self) {
        self.wait_until_ready();
        if self.implementation == Implementation::Hushwire {
            return;
        }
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
        let start = Instant::now();
        let has_interface = || {
            let text = std::fs::read_to_string(&interfaces).unwrap_or_default();
            text.lines().any(|line| line.trim_start().starts_with("wg0:"))
        };
        while !(has_interface() && UnixStream::connect(&socket).is_ok()) {
            assert!(start.elapsed() < seconds(5), "{:?} does not listen", self.implementation);
            std::thread::sleep(Duration::from_micros(200));
        }
    }

    /// Kills the program with SIGKILL, and starts it again at once.
    pub(crate) fn kill_and_restart(&mut self) {
        self.process.kill();
        self.process = serve(self.implementation, self.machine, &self.directory, &self.environment);
        self.configure();
    }

    /// Returns the process ids of the program and its children.
    pub(crate) fn processes(&self) -> Vec<u32> {
        self.process.with_children()
    }

    pub(crate) fn machine(&self) -> &Machine {
        self.machine
    }
}

/// Returns the flags that hushwire's launcher gives a machine's Alertmanager: addresses and timers.
pub(crate) fn launcher_flags(
    machine: &Machine,
    own: &Identity,
    peers: &[&Identity],
) -> Vec<String> {
    let directory = files_for_hushwire(own, peers);
    let hushwire = Implementation::Hushwire.program().expect("hushwire has a program");
    // Without a running tunnel, the launcher finds its `[[peer]]` block by the host name.
    let script = "hostname \"$0\"; \"$1\" exec --dry-run --config \"$2\" -- alertmanager";
    let mut command = machine.command("unshare");
    command.args(["--uts", "sh", "-ec", script, &own.name]).arg(hushwire);
    let line = succeed(command.arg(directory.path().join("hushwire.toml")));
    assert!(line.contains("--cluster.peer="), "Alertmanager would run alone: {line}");
    line.split_whitespace().skip(1).map(str::to_owned).collect()
}

/// Writes the key, and the file of the quick start. Its filter also allows iperf3.
fn files_for_hushwire(own: &Identity, peers: &[&Identity]) -> Scratch {
    let head = format!(
        "[interface]\nname = \"wg0\"\n[filter]\nnetwork = \"10.99.0.0/16\"\nstrict = \"root\"\n\
         allow = [\"tcp/9094\", \"udp/9094\", \"icmp\", \"tcp/{}\"]\n",
        iperf3::PORT
    );
    let all: Vec<_> =
        [own].iter().chain(peers).map(|&identity| identity.clone().with_tcp()).collect();
    Tunnel::write_files(own, &shared_file(&head, &all))
}

fn files_for_wg(own: &Identity, peers: &[&Identity]) -> Scratch {
    let directory = Scratch::new("end");
    // One route to the whole overlay is enough for any number of peers.
    let address = own.allowed_ips[0].replace("/32", "/16");
    let ip = format!("addr add {address} dev wg0\nlink set wg0 mtu {MTU} up\n");
    let wg = settings(own, peers, PeerOptions::default());
    for (name, text) in [("wg0.conf", wg), ("wg0.ip", ip)] {
        std::fs::write(directory.path().join(name), text).expect("cannot write a file");
    }
    directory
}

fn serve(
    implementation: Implementation,
    machine: &Machine,
    directory: &Scratch,
    environment: &[(&str, String)],
) -> Process {
    let program = implementation.program().expect("a WireGuard tunnel has a program");
    let config = directory.path().join("hushwire.toml").display().to_string();
    let mut arguments = implementation.arguments().to_vec();
    if implementation == Implementation::Hushwire {
        arguments.extend(["--config", &config]);
    }
    let mut command = machine.command(&program.display().to_string());
    command.args(arguments).envs(environment.iter().cloned());
    Process::start(&format!("{} on {}", implementation.name(), machine.name), &mut command)
}
