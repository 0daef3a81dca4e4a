//! A compromised worker sends false messages to its parent, and gets no other interface, namespace,
//! address or route.
//!
//! The parent starts its own program with the argument `worker`. Here this is the test program,
//! which takes that for a filter. So one test plays all three roles: itself, the parent and the
//! worker.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock and the environment")]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "tests print measurements")]

#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../support/mod.rs"]
mod support;

use std::collections::BTreeSet;
use std::env;
use std::io::{self, Write};
use std::net::UdpSocket;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Command, id};
use std::thread::sleep;

use hushwire::internals::daemon::{Options, Service, ServiceEnvironment, run};
use hushwire::internals::sys::sandbox;
use nix::sys::socket::{MsgFlags, send};
use support::lab::Family;
use support::machine::Machine;
use support::process::Process;
use support::tunnel::{Identity, Tunnel, shared_file};
use support::{Scratch, millis, seconds, wait_for};

/// Environment variable with the parent's configuration. Only the parent and its worker have it.
const CONFIG: &str = "HUSHWIRE_TEST_CONFIG";
/// Standard input, the worker's socket to the parent.
const PARENT: RawFd = 0;

/// Messages of a worker that has read its keys, and false ones.
const MESSAGES: &[&str] = &[
    r#"{"Machine":0}"#,
    r#"{"Ready":"1 of 1 peers up"}"#,
    // The addresses of another machine.
    r#"{"Machine":1}"#,
    r#"{"Machine":null}"#,
    r#"{"Mtu":1300}"#,
    r#""Count""#,
    r#""TunFailed""#,
    r#""Alive""#,
];

fn send_to_parent(message: &str) {
    send(PARENT, message.as_bytes(), MsgFlags::empty()).expect("the parent lives");
}

fn play_worker() -> ! {
    for message in MESSAGES {
        send_to_parent(message);
        sleep(millis(100));
    }
    // The test harness captures the output of `println!`.
    let _ = writeln!(io::stderr(), "all messages are sent");
    loop {
        send_to_parent(r#""Alive""#);
        sleep(millis(200));
    }
}

fn play_parent(config: PathBuf) {
    let mut options = Options::default();
    options.config = config;
    options.state_directory = Some("/run".into());
    run(options, Service::connect(&ServiceEnvironment::default())).expect("it runs");
}

/// Starts this program as the parent in a machine.
fn start(machine: &Machine, config: &str) -> Process {
    let program = env::current_exe().expect("a test program has a path");
    let mut command = machine.command(program.to_str().expect("text"));
    command
        .args(["--exact", "compromised_worker_gets_only_its_own_address", "--nocapture"])
        .env(CONFIG, config);
    Process::start("a parent", &mut command)
}

#[test]
fn compromised_worker_gets_only_its_own_address() {
    match env::var_os(CONFIG) {
        Some(_) if env::args().any(|argument| argument == "worker") => play_worker(),
        Some(config) => return play_parent(config.into()),
        None => {}
    }

    let of_container = "[interface]\nnetns = \"docker:am\"";
    for head in ["", of_container] {
        let machine = Machine::new("machine");
        let identities = Identity::all(2, Family::V4, &[Family::V4]);
        let files = Tunnel::write_files(&identities[0], &shared_file(head, &identities));
        let config = files.path().join("hushwire.toml").display().to_string();
        let parent = start(&machine, &config);
        wait_for("the worker to send all messages", seconds(10), || {
            parent.log().contains("all messages are sent").then_some(())
        });
        sleep(millis(600));
        let addresses = machine.ip("-o -4 addr show scope global");
        let routes = machine.ip("route");
        if head == of_container {
            // Docker has named no container yet.
            assert_eq!((addresses.as_str(), routes.as_str()), ("", ""));
        } else {
            assert!(addresses.contains("hush0    inet 10.99.0.1/32 "), "{addresses}");
            assert_eq!(addresses.lines().count(), 1, "{addresses}");
            assert_eq!(routes.trim(), "10.99.0.2 dev hush0 proto static scope link");
        }
    }
}

/// Makes a system call, and returns its error.
fn call(number: libc::c_long, arguments: [i64; 4]) -> Option<i32> {
    call_with(number, arguments, 0)
}

/// Does the same with a last argument.
#[expect(
    unsafe_code,
    reason = "no crate has all of these calls, with arguments that the kernel refuses"
)]
fn call_with(number: libc::c_long, [a, b, c, d]: [i64; 4], last: i64) -> Option<i32> {
    // SAFETY: each pointer is invalid, which the kernel refuses, or points to a buffer that lives
    // through the call.
    let result = unsafe { libc::syscall(number, a, b, c, d, 0, last) };
    (result == -1)
        .then(|| io::Error::last_os_error().raw_os_error().expect("an error of the kernel"))
}

/// Without a capability, user 0 could still do all of this.
#[test]
fn compromised_worker_of_root_reaches_no_other_process_and_no_socket_of_root() {
    let directory = Scratch::new("docker");
    let engines = ["docker.sock", "podman.sock"].map(|name| directory.path().join(name));
    let _engines = engines.each_ref().map(|path| UnixListener::bind(path).expect("a new path"));
    let mut other = Command::new("sleep").arg("1000").spawn().expect("sleep is there");
    let (own, pid) = (i64::from(id()), i64::from(other.id()));
    let calls = [
        ("socketpair", libc::SYS_socketpair, [libc::AF_UNIX.into(), libc::SOCK_DGRAM.into(), 0, 0]),
        ("io_uring_setup", libc::SYS_io_uring_setup, [1, 0, 0, 0]),
        ("ptrace", libc::SYS_ptrace, [libc::PTRACE_SEIZE.into(), pid, 0, 0]),
        ("process_vm_readv", libc::SYS_process_vm_readv, [pid, 0, 0, 0]),
        ("process_vm_writev", libc::SYS_process_vm_writev, [pid, 0, 0, 0]),
        ("kill", libc::SYS_kill, [pid, 0, 0, 0]),
        ("kill of the process group", libc::SYS_kill, [0, 0, 0, 0]),
        ("kill of all", libc::SYS_kill, [-1, 0, 0, 0]),
        ("tkill", libc::SYS_tkill, [pid, 0, 0, 0]),
        ("tgkill", libc::SYS_tgkill, [pid, pid, 0, 0]),
        ("rt_sigqueueinfo", libc::SYS_rt_sigqueueinfo, [pid, 0, 0, 0]),
        ("pidfd_send_signal", libc::SYS_pidfd_send_signal, [-1, 0, 0, 0]),
        ("prlimit64", libc::SYS_prlimit64, [pid, libc::RLIMIT_NOFILE.into(), 1, 0]),
        (
            "prlimit64, high address",
            libc::SYS_prlimit64,
            [pid, libc::RLIMIT_NOFILE.into(), 1 << 62, 0],
        ),
        ("setpriority", libc::SYS_setpriority, [libc::PRIO_PROCESS.into(), pid, 0, 0]),
        ("sched_setattr", libc::SYS_sched_setattr, [pid, 0, 0, 0]),
        ("shmget", libc::SYS_shmget, [1, 0, 0, 0]),
        ("fchmodat", libc::SYS_fchmodat, [-1, 0, 0, 0]),
        ("setxattr", libc::SYS_setxattr, [0, 0, 0, 0]),
        ("execve", libc::SYS_execve, [0, 0, 0, 0]),
        ("ioctl", libc::SYS_ioctl, [-1, libc::TIOCSTI as i64, 0, 0]),
    ];
    let confined = std::thread::spawn(move || {
        sandbox::drop_rights(rustix::thread::CapabilitySet::empty()).expect("it may");
        assert!(engines.iter().all(|path| UnixStream::connect(path).is_ok()));
        assert!(sandbox::refuse_calls().expect("it may"), "this kernel has no filter");
        let reached = engines.iter().find(|path| UnixStream::connect(path).is_ok());
        assert_eq!(reached, None, "it reaches the socket of Docker or podman");
        for (name, number, arguments) in calls {
            assert_eq!(call(number, arguments), Some(libc::ENOSYS), "{name}");
        }
        for family in [libc::AF_INET, libc::AF_INET6, libc::AF_NETLINK] {
            let arguments = [family.into(), libc::SOCK_DGRAM.into(), 0, 0];
            assert_eq!(call(libc::SYS_socket, arguments), None, "family {family}");
        }
        assert_eq!(call(libc::SYS_kill, [own, 0, 0, 0]), None, "a signal to itself");
        assert_eq!(call(libc::SYS_prlimit64, [0, libc::RLIMIT_NOFILE.into(), 0, 0]), None);
        // The C library starts threads by calls that have changed over the years.
        std::thread::spawn(|| ()).join().expect("a thread");
    });
    let result = confined.join();
    let _ = other.kill();
    let _ = other.wait();
    result.expect("all is refused");
}

/// Runs a function in a thread with the worker's system call filter.
fn as_worker<T: Send>(before: impl FnOnce() + Send, function: impl FnOnce() -> T + Send) -> T {
    let confined = || {
        sandbox::drop_rights(rustix::thread::CapabilitySet::empty()).expect("it may");
        before();
        assert!(sandbox::refuse_calls().expect("it may"), "this kernel has no filter");
        function()
    };
    std::thread::scope(|scope| scope.spawn(confined).join()).expect("no panic")
}

/// The kernel sends SIGIO to the owner of a socket, which kills most processes. This tries every
/// command, not a list.
#[test]
fn compromised_worker_cannot_make_another_process_the_owner_of_a_socket() {
    const F_GETOWN_EX: i64 = 16;
    let other = std::os::unix::process::parent_id() as i32;
    let commands = (0..64).chain(1024..1040).map(|command| (libc::SYS_fcntl, command));
    let requests = (0x8900..0x8910).map(|request| (libc::SYS_ioctl, request));
    let transfers_ownership = |&(number, command): &(libc::c_long, i64)| {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
        let fd = socket.as_raw_fd().into();
        // The process id as a value, behind a pointer, and in a `struct f_owner_ex`.
        let (mut plain, mut extended, mut owner) = ([other; 16], [other; 16], [0_i32; 2]);
        extended[0] = 1;
        for argument in [other.into(), plain.as_mut_ptr() as i64, extended.as_mut_ptr() as i64] {
            call(number, [fd, command, argument, 0]);
        }
        assert_eq!(call(libc::SYS_fcntl, [fd, F_GETOWN_EX, owner.as_mut_ptr() as i64, 0]), None);
        owner[1] != 0
    };
    let all =
        || commands.clone().chain(requests.clone()).filter(transfers_ownership).collect::<Vec<_>>();
    assert_eq!(all().len(), 4, "without the filter");
    assert_eq!(as_worker(|| (), all), []);
}

/// systemd's groups of calls that act on the caller alone, need a capability, or no longer exist.
const HARMLESS_GROUPS: &str = "@default @basic-io @io-event @network-io @signal @timer @sync @memlock @pkey \
    @privileged @clock @module @mount @raw-io @reboot @setuid @swap @obsolete @cpu-emulation";
/// The other calls that the worker may make, by reason. Add one only after reading its manual page.
const REVIEWED: [&str; 5] = [
    // Landlock restricts them.
    "open openat openat2 creat link linkat symlink symlinkat mkdir mkdirat mknod mknodat rename renameat renameat2 \
     rmdir unlink unlinkat",
    // They read metadata, or change only timestamps.
    "access faccessat faccessat2 stat lstat fstat newfstatat statx statfs fstatfs readlink readlinkat getcwd getxattr \
     lgetxattr fgetxattr listxattr llistxattr flistxattr inotify_init inotify_init1 inotify_add_watch inotify_rm_watch \
     name_to_handle_at utime utimes utimensat futimesat uname sysinfo getcpu getrusage capget getpriority ioprio_get \
     sched_getattr sched_getparam sched_getscheduler sched_get_priority_max sched_get_priority_min \
     sched_rr_get_interval pidfd_open syslog",
    // They need an open descriptor. Other tests cover the commands of `fcntl` and `ioctl`.
    "fcntl ioctl flock fallocate ftruncate fchdir getdents getdents64 fadvise64 readahead sendfile splice tee vmsplice \
     copy_file_range io_setup io_destroy io_submit io_cancel io_getevents io_pgetevents mq_timedsend mq_timedreceive \
     mq_notify mq_getsetattr cachestat",
    // They act on the caller and its children.
    "clone clone3 fork vfork wait4 waitid setpgid setsid unshare prctl seccomp personality chdir umask pipe pipe2 \
     memfd_create memfd_secret madvise mincore mremap remap_file_pages mbind get_mempolicy set_mempolicy \
     set_mempolicy_home_node setrlimit shmdt userfaultfd landlock_create_ruleset landlock_add_rule landlock_restrict_self",
    // They need a capability.
    "setfsgid setns fanotify_mark lookup_dcookie",
];

/// Makes each call fail with `EDOM` that has this last argument. A later filter takes precedence
/// with its own error.
fn intercept_calls(mark: u32) {
    let instruction = |code: u32, k, jf| libc::sock_filter { code: code as u16, jt: 0, jf, k };
    let mut program = [
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 16 + 8 * 5, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, mark, 1),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | libc::EDOM as u32, 0),
        instruction(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let filter = libc::sock_fprog { len: 4, filter: program.as_mut_ptr() };
    let mode = libc::SECCOMP_SET_MODE_FILTER.into();
    assert_eq!(call(libc::SYS_seccomp, [mode, 0, &raw const filter as i64, 0]), None);
}

/// Finds omissions in the deny list: the names come from the kernel's headers. None of the calls is
/// executed.
#[test]
fn every_system_call_is_denied_to_the_worker_or_reviewed() {
    const MARK: u32 = 0x7fff_fff0;
    let output = |script: &str| {
        let output = Command::new("sh").args(["-ec", script]).output().expect("a shell");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let definitions = output("echo '#include <sys/syscall.h>' | cc -E -dM -");
    let calls = definitions.lines().filter_map(|line| {
        let (name, number) = line.strip_prefix("#define __NR_")?.split_once(' ')?;
        // No filter sees the first two, and the last is the number of calls.
        let is_call = !["uprobe", "uretprobe", "syscalls"].contains(&name);
        Some((name, number.parse().ok().filter(|_| is_call)?))
    });
    let mut calls: Vec<(&str, libc::c_long)> = calls.collect();
    assert!(calls.len() > 250, "{calls:?}");
    let newest = calls.iter().map(|(_, number)| *number).max().expect("a call").max(451);
    calls.extend((newest + 1..newest + 100).map(|number| ("newer than the headers", number)));

    let groups = output(&format!("systemd-analyze syscall-filter {HARMLESS_GROUPS}"));
    let lines = groups.lines().filter(|line| !line.contains('#')).chain(REVIEWED);
    let allowed: BTreeSet<_> = lines.flat_map(str::split_whitespace).collect();
    let passes = |number| call_with(number, [MARK.into(); 4], MARK.into()) == Some(libc::EDOM);
    let omitted = as_worker(
        || intercept_calls(MARK),
        || {
            assert!(passes(libc::SYS_getpid), "the calls are not intercepted");
            calls
                .iter()
                .filter(|(name, number)| !allowed.contains(name) && passes(*number))
                .collect::<Vec<_>>()
        },
    );
    assert!(omitted.is_empty(), "neither denied nor reviewed: {omitted:?}");
}
