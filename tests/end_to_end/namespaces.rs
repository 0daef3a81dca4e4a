//! Runs a test in a user namespace with an empty `/run`, or says why this machine cannot.
//!
//! No code of hushwire takes part in that decision, so that a fault of hushwire cannot turn into a
//! reason to omit the test.
#![expect(unsafe_code, reason = "`pre_exec` and `ioctl` have no safe form")]

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::{env, process};

use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{getegid, geteuid};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use rustix::net::netlink::NETFILTER;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType};
use rustix::process::{Signal, set_parent_process_death_signal};

use crate::network::Network;

/// If this variable is set, a test that cannot run fails.
const REQUIRED: &str = "HUSHWIRE_TEST_REQUIRE_TUNNEL";
/// Set for the copy of the test program that runs in the namespace.
const INSIDE: &str = "HUSHWIRE_TEST_INSIDE";
/// The exit status of that copy if the machine lacks something. Standard error says what.
const LACKS: i32 = 77;

/// The binary under test, in the working directory. Its absolute path may be below the hidden
/// `/run`, or in a home that the root of a user namespace cannot enter.
const BINARY: &str = "./hushwire";

/// Runs `scenario` with new machines. `test` is the name of the calling test.
///
/// Only a process with one thread can create a user namespace, so this starts the test program
/// again. The kernel removes the namespaces and all files when that process exits.
pub(crate) fn in_user_namespace(test: &str, scenario: fn([Network; 3])) {
    if env::var_os(INSIDE).is_some() {
        return scenario(prepare().unwrap_or_else(|lack| {
            eprint!("{lack}");
            process::exit(LACKS)
        }));
    }

    let output = match copy_in_namespace().args(["--exact", test, "--nocapture"]).output() {
        Ok(output) => output,
        Err(error) => return not_run(&format!("a user namespace ({error})")),
    };
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    if output.status.code() == Some(LACKS) {
        return not_run(&stderr);
    }
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}{stderr}");
}

/// Returns a command for the binary under test, which dies with the calling thread.
pub(crate) fn hushwire() -> Command {
    let mut command = mortal(BINARY);
    command.env_clear();
    command
}

fn not_run(lack: &str) {
    let message = format!("NOT RUN, because it needs {lack}: the end-to-end test");
    assert!(env::var_os(REQUIRED).is_none(), "{message}, which {REQUIRED} requires");
    // The test harness captures the output of `eprintln!`.
    io::stderr().write_all(format!("\n{message}\n").as_bytes()).unwrap();
}

/// Returns a command that the kernel kills when the calling thread exits, or the test is killed.
fn mortal(program: &str) -> Command {
    let mut command = Command::new(program);
    // SAFETY: the closure makes one system call.
    unsafe { command.pre_exec(|| Ok(set_parent_process_death_signal(Some(Signal::KILL))?)) };
    command
}

/// Returns a command that runs this program as the root of a new user and mount namespace.
fn copy_in_namespace() -> Command {
    let files = [
        ("/proc/self/setgroups", "deny".to_owned()),
        ("/proc/self/uid_map", format!("0 {} 1", geteuid())),
        ("/proc/self/gid_map", format!("0 {} 1", getegid())),
    ];
    let enter = move || {
        unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNS)?;
        files.iter().try_for_each(|(path, text)| fs::write(path, text))
    };

    let mut command = mortal("/proc/self/exe");
    command.current_dir(Path::new(env!("CARGO_BIN_EXE_hushwire")).parent().unwrap());
    command.env(INSIDE, "1").env("TMPDIR", "/run");
    // SAFETY: the closure only makes system calls. Paths this short need no allocation.
    unsafe { command.pre_exec(enter) };
    command
}

/// Creates the machines, and tries each feature of the kernel that hushwire needs. Returns the
/// first that is missing or forbidden.
fn prepare() -> Result<[Network; 3], String> {
    fn need<T>(what: &str, result: io::Result<T>) -> Result<T, String> {
        result.map_err(|error| format!("{what} ({error})"))
    }
    let machine = |number| {
        let network = need("a network namespace", Network::new(number))?;
        need("a loopback interface", set_loopback_up()).map(|()| network)
    };

    need("mounts in a user namespace", hide_run())?;
    // A missing binary is no reason to omit the test, but that of another user may be.
    if access(BINARY, Access::EXEC_OK) == Err(Errno::ACCESS) {
        return Err("a binary that belongs to this user".to_owned());
    }
    let machines = [machine(1)?, machine(2)?, machine(3)?];
    need("/dev/net/tun", try_tun())?;
    need("nf_tables", try_nf_tables())?;
    Ok(machines)
}

/// Hides the sockets and the state of a hushwire that runs on this machine.
fn hide_run() -> io::Result<()> {
    // The second is usually a link to the first.
    for directory in ["/run", "/var/run"] {
        mount(Some("test"), directory, Some("tmpfs"), MsFlags::empty(), Some("mode=755"))?;
    }
    Ok(())
}

fn set_loopback_up() -> io::Result<()> {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::DGRAM, None)?;
    set_flags(&socket, libc::SIOCSIFFLAGS as _, b"lo", libc::IFF_UP)
}

/// Creates a TUN, which disappears with its descriptor.
fn try_tun() -> io::Result<()> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    set_flags(&device, libc::TUNSETIFF, b"trial", libc::IFF_TUN)
}

/// Makes a request whose argument is a `struct ifreq` with a name and flags (netdevice(7)).
fn set_flags(file: &impl AsRawFd, request: libc::Ioctl, name: &[u8], flags: i32) -> io::Result<()> {
    let mut argument = [0; size_of::<libc::ifreq>()];
    argument[..name.len()].copy_from_slice(name);
    argument[libc::IFNAMSIZ..][..2].copy_from_slice(&(flags as i16).to_ne_bytes());
    // SAFETY: the argument has the size that both requests expect, and outlives the call.
    nix::Error::result(unsafe { libc::ioctl(file.as_raw_fd(), request, argument.as_mut_ptr()) })?;
    Ok(())
}

/// Adds a table with a filter chain of the family `inet`, in a transaction that has no end, and
/// that the kernel therefore rolls back.
fn try_nf_tables() -> io::Result<()> {
    fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
        [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat()
    }
    fn message(kind: i32, flags: i32, attributes: &[u8]) -> Vec<u8> {
        let length = (20 + attributes.len() as u32).to_ne_bytes();
        let [kind, flags] = [kind, libc::NLM_F_REQUEST | flags].map(|it| (it as u16).to_ne_bytes());
        let subject = [libc::NFPROTO_INET as u8, 0, 0, libc::NFNL_SUBSYS_NFTABLES as u8];
        [&length[..], &kind, &flags, &[0; 8], &subject, attributes].concat()
    }

    // The numbers of the attributes are from linux/netfilter/nf_tables.h: table, name and hook.
    let (table, nft) = (attribute(1, b"try\0"), libc::NFNL_SUBSYS_NFTABLES << 8);
    let hook = [attribute(1, &[0; 4]), attribute(2, &[0; 4])].concat();
    let chain = [table.clone(), attribute(3, b"try\0"), attribute(4, &hook)].concat();
    let transaction = [
        message(libc::NFNL_MSG_BATCH_BEGIN, 0, &[]),
        message(nft | libc::NFT_MSG_NEWTABLE, libc::NLM_F_CREATE, &table),
        message(nft | libc::NFT_MSG_NEWCHAIN, libc::NLM_F_CREATE | libc::NLM_F_ACK, &chain),
    ];

    let socket = rustix::net::socket(AddressFamily::NETLINK, SocketType::RAW, Some(NETFILTER))?;
    rustix::net::send(&socket, &transaction.concat(), SendFlags::empty())?;
    // The first response has the first error, or 0, behind its header.
    let mut response = [0; 20];
    rustix::net::recv(&socket, &mut response, RecvFlags::DONTWAIT)?;
    match i32::from_ne_bytes(*response.last_chunk().unwrap()) {
        0 => Ok(()),
        error => Err(io::Error::from_raw_os_error(-error)),
    }
}
