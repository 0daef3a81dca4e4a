//! Child processes of a test: short commands with a time limit, and background processes that end
//! with the test.
//!
//! A background process writes to a log file; when the test fails, the end of each log is printed.
//! Each process is killed by its process id when it is dropped, and by the kernel when the test
//! process is killed (`PR_SET_PDEATHSIG`, set by `setpriv`).

use std::fs::File;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::stopwatch::worked;
use super::{Scratch, wait_for};

/// Programs that the tests start, and their Debian packages.
const PACKAGES: &[(&str, &str)] = &[
    ("dbus-daemon", "dbus"),
    ("docker", "docker.io"),
    ("docker-compose", "docker-compose"),
    ("dockerd", "docker.io"),
    ("ethtool", "ethtool"),
    ("faketime", "faketime"),
    ("firewall-cmd", "firewalld"),
    ("firewalld", "firewalld"),
    ("gnuplot", "gnuplot-nox"),
    ("haproxy", "haproxy"),
    ("ip", "iproute2"),
    ("ldd", "libc-bin"),
    ("iperf3", "iperf3"),
    ("iptables", "iptables"),
    ("mount", "mount"),
    ("nft", "nftables"),
    ("nsenter", "util-linux"),
    ("openssl", "openssl"),
    ("perl", "perl-base"),
    ("ping", "iputils-ping"),
    ("podman", "podman"),
    ("prometheus", "prometheus"),
    ("prometheus-alertmanager", "prometheus-alertmanager"),
    ("promtool", "prometheus"),
    ("script", "bsdutils"),
    ("setpriv", "util-linux"),
    ("socat", "socat"),
    ("ss", "iproute2"),
    ("tar", "tar"),
    ("tcpdump", "tcpdump"),
    ("timeout", "coreutils"),
    ("unshare", "util-linux"),
    ("wg", "wireguard-tools"),
    ("wireguard-go", "wireguard-go"),
];

/// Returns the path of a program; panics with the name of its Debian package if it is missing.
pub(crate) fn need(program: &str) -> PathBuf {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut paths = std::env::split_paths(&path).map(|directory| directory.join(program));
    paths.find(|path| path.is_file()).unwrap_or_else(|| {
        assert!(
            !program.ends_with("/boringtun-cli"),
            "{program} is not there: run scripts/test.sh --all, which installs it from crates.io"
        );
        let package = PACKAGES.iter().find(|(name, _)| *name == program);
        let package = package.map_or(program, |(_, package)| package);
        panic!(
            "`{program}` is not installed: run `apt-get install {package}` (scripts/test.sh does)"
        );
    })
}

/// Runs a command and returns its output; panics with all output unless it succeeds.
#[track_caller]
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = finish(command);
    assert!(
        output.status.success(),
        "{command:?}\nended with {}\n{}{}",
        output.status,
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Runs a command and returns its exit status and output.
#[track_caller]
pub(crate) fn finish(command: &mut Command) -> Output {
    match command.stdin(Stdio::null()).output() {
        Ok(output) => output,
        Err(error) => panic!("{command:?}\ncannot be started: {error}"),
    }
}

/// A background process of a test.
pub(crate) struct Process {
    label: String,
    child: Child,
    log: PathBuf,
    /// Holds the directory of the log.
    _scratch: Option<Scratch>,
}

impl Process {
    /// Starts a command whose output goes to a new log file.
    pub(crate) fn start(label: &str, command: &mut Command) -> Self {
        let scratch = Scratch::new("log");
        let log = scratch.path().join("log");
        let file = File::create(&log).expect("cannot make a log file");
        let copy = file.try_clone().expect("cannot share a log file");
        command.stdin(Stdio::null()).stdout(copy).stderr(file);
        let mut process = Self::spawn(label, command, log);
        process._scratch = Some(scratch);
        process
    }

    /// Starts a command with the streams that it has. It writes this log itself.
    pub(crate) fn spawn(label: &str, command: &mut Command, log: PathBuf) -> Self {
        let child = command.spawn();
        let child = child.unwrap_or_else(|error| panic!("{command:?}\ncannot be started: {error}"));
        Self { label: label.to_owned(), child, log, _scratch: None }
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the log written so far.
    pub(crate) fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Returns the exit status if the process has ended.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("cannot wait for a child")
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_raw(self.id().try_into().expect("a pid is small"));
        kill(pid, signal)
            .unwrap_or_else(|error| panic!("cannot send {signal:?} to {}: {error}", self.label));
    }

    /// Returns true once SIGSTOP has stopped all threads.
    pub(crate) fn is_stopped(&self) -> bool {
        let mut stats = self.threads("stat");
        stats.all(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('T')))
    }

    /// Kills the process with SIGKILL and waits until it has ended.
    pub(crate) fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Sends SIGTERM and waits; returns the exit status and how long the process took to end.
    #[track_caller]
    pub(crate) fn terminate(&mut self, limit: Duration) -> (ExitStatus, Duration) {
        let start = Instant::now();
        self.signal(Signal::SIGTERM);
        let (status, _) = wait_for(&format!("the end of {}", self.label), limit, || self.ended());
        (status, start.elapsed())
    }

    /// Returns the process ids of this process and its children.
    pub(crate) fn with_children(&self) -> Vec<u32> {
        let id = self.id();
        let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children"));
        let children = children.expect("the process is gone");
        let children = children.split_whitespace().map(|word| word.parse().expect("a number"));
        std::iter::once(id).chain(children).collect()
    }

    /// Returns the processor time of all threads.
    pub(crate) fn processor_time(&self) -> Duration {
        worked([self.id()])
    }

    /// Returns the content of a file in `/proc` for each thread.
    fn threads(&self, file: &str) -> impl Iterator<Item = String> {
        let threads = std::fs::read_dir(format!("/proc/{}/task", self.id()));
        threads.expect("the process is gone").map(move |thread| {
            let path = thread.expect("cannot read /proc").path().join(file);
            std::fs::read_to_string(path).expect("the thread is gone")
        })
    }

    /// Returns the number of open file descriptors.
    pub(crate) fn descriptors(&self) -> usize {
        let directory = std::fs::read_dir(format!("/proc/{}/fd", self.id()));
        directory.expect("the process is gone").count()
    }
}

/// Returns the resident memory of a process in bytes (`VmRSS`).
pub(crate) fn resident(pid: u32) -> u64 {
    memory(pid, "status", "VmRSS:")
}

/// Returns the proportional memory of a process in bytes (`Pss`): shared pages count by share.
pub(crate) fn proportional(pid: u32) -> u64 {
    memory(pid, "smaps_rollup", "Pss:")
}

/// Returns a memory field of a file in `/proc`, in bytes.
pub(crate) fn memory(pid: u32, file: &str, field: &str) -> u64 {
    let text = std::fs::read_to_string(format!("/proc/{pid}/{file}")).expect("the process is gone");
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let kilobytes = line.and_then(|rest| rest.trim().strip_suffix(" kB"));
    let kilobytes = kilobytes.and_then(|count| count.parse::<u64>().ok());
    1024 * kilobytes.unwrap_or_else(|| panic!("no {field} in {file}"))
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            // Alertmanager logs this for each request of a test that waits for a silence.
            let lines: Vec<_> =
                log.lines().filter(|line| !line.contains("Failed to find silence")).collect();
            let tail = lines[lines.len().saturating_sub(30)..].join("\n  ");
            eprintln!("--- {} (pid {}), end of its log:\n  {tail}", self.label, self.id());
        }
        self.kill();
    }
}

/// Writes a shell script to a new directory. Returns that, and the argument of `env` that puts it
/// first in the path.
pub(crate) fn fake_program(name: &str, script: &str) -> (Scratch, String) {
    let directory = Scratch::new(name);
    let program = directory.path().join(name);
    std::fs::write(&program, format!("#!/bin/sh\n{script}\n")).expect("cannot write a file");
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755))
        .expect("it is there");
    let path = format!("PATH={}:/usr/bin:/bin", directory.path().display());
    (directory, path)
}
