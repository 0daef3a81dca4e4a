//! A machine: a network namespace and a mount namespace, held open by one child process.
//!
//! `/run` is a fresh tmpfs in each machine, so that every machine can have its own `hush0` and its
//! own `/var/run/wireguard/hush0.sock`. The namespaces have no names. The holder reads a pipe from
//! the test; when the test ends or is killed, the holder ends and the kernel removes both
//! namespaces.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};

use super::process::{Process, finish, need, succeed};
use super::{seconds, wait_for};

/// The script of the holder: `cat` ends when the pipe from the test closes.
///
/// It hides the host's /var/lib/hushwire, which the launcher reads despite `$STATE_DIRECTORY`. It
/// also restores the kernel's defaults for IPv4: a new namespace inherits the host's settings,
/// which Docker, systemd, VPNs and hardening guides change.
const HOLD: &str = "set -e
    mount -t tmpfs machine /run
    [ ! -d /var/lib/hushwire ] || mount -t tmpfs -o mode=755 machine /var/lib/hushwire
    cd /proc/sys/net/ipv4/conf
    for it in */forwarding */rp_filter */src_valid_mark */route_localnet */accept_local \
        */proxy_arp */arp_filter */arp_ignore */arp_announce */promote_secondaries
    do echo 0 >$it; done
    for it in */accept_redirects */send_redirects; do echo 1 >$it; done
    cd /
    ip link set lo up
    echo held
    exec cat";

/// Seconds after which a command is killed, because it hangs. None takes nearly as long, on a busy
/// machine either.
const LIMIT: &str = "120";

/// A network namespace and a mount namespace.
pub(crate) struct Machine {
    /// Only for messages.
    pub(crate) name: String,
    holder: Child,
    network: File,
}

impl Machine {
    /// Makes a machine that has only a loopback interface.
    pub(crate) fn new(name: &str) -> Self {
        for program in ["unshare", "nsenter", "setpriv", "timeout", "ip"] {
            need(program);
        }
        let mut holder = Command::new("unshare")
            .args(["--net", "--mount", "--propagation", "private", "sh", "-c", HOLD])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("cannot start unshare");
        let mut line = String::new();
        let output = holder.stdout.as_mut().expect("stdout is a pipe");
        let _ = BufReader::new(output).read_line(&mut line);
        assert_eq!(
            line, "held\n",
            "cannot make namespaces: run this test with `scripts/test.sh SUITE NAME`"
        );
        let network = File::open(format!("/proc/{}/ns/net", holder.id())).expect("no such holder");
        Self { name: name.to_owned(), holder, network }
    }

    /// Returns the holder's process id, for `ip link … netns PID`.
    pub(crate) fn pid(&self) -> u32 {
        self.holder.id()
    }

    /// Returns a command that runs in this machine, in directory `/`, and dies with the calling
    /// thread.
    pub(crate) fn command(&self, program: &str) -> Command {
        self.enter(&["setpriv", "--pdeathsig", "KILL", "--"], program)
    }

    /// Returns a command that runs in this machine, in directory `/`, for at most [`LIMIT`].
    fn short_command(&self, program: &str) -> Command {
        self.enter(&["timeout", "--kill-after=1", LIMIT], program)
    }

    fn enter(&self, wrapper: &[&str], program: &str) -> Command {
        need(program);
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.pid()));
        command.args(["--net", "--mount", "--"]).args(wrapper).arg(program);
        // hushwire keeps its last configuration here, and not in /var/lib/hushwire of the host.
        command.env("STATE_DIRECTORY", "/run/state");
        // cargo sets it, and each of thousands of processes would search its directories for
        // libraries.
        command.env_remove("LD_LIBRARY_PATH");
        command
    }

    /// Runs a command here and returns its output; panics unless it succeeds.
    #[track_caller]
    pub(crate) fn run(&self, program: &str, arguments: &[&str]) -> String {
        succeed(self.short_command(program).args(arguments))
    }

    /// Runs a command here and returns its exit status and output.
    #[track_caller]
    pub(crate) fn attempt(&self, program: &str, arguments: &[&str]) -> Output {
        finish(self.short_command(program).args(arguments))
    }

    /// Runs `ip` here with arguments separated by spaces.
    #[track_caller]
    pub(crate) fn ip(&self, arguments: &str) -> String {
        self.run("ip", &arguments.split(' ').collect::<Vec<_>>())
    }

    /// Starts a program in the background of this machine.
    pub(crate) fn start(&self, program: &str, arguments: &[&str]) -> Process {
        let label = format!("{} on {}", program.rsplit('/').next().unwrap_or(program), self.name);
        Process::start(&label, self.command(program).args(arguments))
    }

    /// Sets a kernel parameter of this machine's network, such as `net/ipv4/ip_nonlocal_bind`.
    pub(crate) fn sysctl(&self, key: &str, value: &str) {
        self.run("sh", &["-c", &format!("echo {value} > /proc/sys/{key}")]);
    }

    /// Runs a function on a thread inside this machine's network namespace. Its sockets stay in
    /// that namespace and can be used from any thread.
    pub(crate) fn inside<T: Send>(&self, function: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| {
            let thread = scope.spawn(|| {
                setns(&self.network, CloneFlags::CLONE_NEWNET)
                    .expect("cannot enter the machine's network namespace");
                function()
            });
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Binds a UDP socket here.
    pub(crate) fn udp(&self, address: &str) -> io::Result<UdpSocket> {
        self.inside(|| rebind(|| UdpSocket::bind(address)))
    }

    /// Listens for TCP connections here.
    pub(crate) fn listen(&self, address: &str) -> io::Result<TcpListener> {
        self.inside(|| rebind(|| TcpListener::bind(address)))
    }

    /// Connects by TCP from here.
    pub(crate) fn connect(&self, address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
        self.inside(|| TcpStream::connect_timeout(&address, limit))
    }

    /// Pings an address until it answers. A single ping can be lost while hushwire starts a new
    /// worker.
    #[track_caller]
    pub(crate) fn wait_for_echo(&self, address: &str) {
        wait_for(&format!("an answer from {address}"), seconds(10), || {
            self.attempt("ping", &["-c", "1", "-W", "1", address]).status.success().then_some(())
        });
    }

    /// Returns true if the machine has an interface of this name.
    pub(crate) fn has_interface(&self, name: &str) -> bool {
        self.attempt("ip", &["link", "show", name]).status.success()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The last two tell whether the kernel dropped packets, or withheld ICMP errors.
            for what in [
                "ip -brief addr",
                "ip -brief route",
                "ip -brief -6 route",
                "ip -4 neighbour",
                "ip -stats link",
                "nstat --ignore --noupdate | grep -E 'Drop|Error|Discard|NoPorts|Unreach|RateLimit'",
            ] {
                let output = self.attempt("sh", &["-c", what]);
                let text = String::from_utf8_lossy(&output.stdout);
                eprintln!("--- {}: {what}\n{text}", self.name);
            }
        }
        let _ = self.holder.kill();
        let _ = self.holder.wait();
    }
}

/// Binds a socket, and retries for up to 5 s while its address is in use.
///
/// A process that another test is spawning holds a copy of each descriptor until it execs, also of
/// a socket that has just been closed here.
fn rebind<T>(bind: impl Fn() -> io::Result<T>) -> io::Result<T> {
    for _ in 0..100 {
        match bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                std::thread::sleep(Duration::from_millis(50));
            }
            result => return result,
        }
    }
    bind()
}

/// Adds a rule to the host firewall of a machine, in the table `inet host`.
pub(crate) fn filter(machine: &Machine, hook: &str, rule: &str) {
    let chain = format!("chain {hook} {{ type filter hook {hook} priority filter; {rule}; }}");
    machine.run("nft", &[&format!("table inet host {{ {chain}; }}")]);
}

/// Returns the packets that each `counter` in the rules of [`filter`] has counted.
pub(crate) fn counted_packets(machine: &Machine) -> Vec<u64> {
    let rules = machine.run("nft", &["list table inet host"]);
    let counts = rules.split("counter packets ").skip(1).filter_map(|it| it.split(' ').next());
    counts.map(|count| count.parse().expect("a number")).collect()
}
