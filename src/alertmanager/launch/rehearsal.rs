//! Finds out whether a running Alertmanager could start again, before hushwire restarts it.
//!
//! Its files may have been broken since it read them. So a copy of the process is started, with spare ports on loopback,
//! no peer and an empty storage directory. The copy receives no alert.

use std::ffi::OsString;
use std::fs;
use std::io::{self, Read};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

use crate::alertmanager::flags::{Flags, LISTEN, WEB_LISTEN};
use crate::alertmanager::observe::api;
use crate::alertmanager::observe::discover::Process;
use crate::sys::end_with_starter;

/// How often to poll the copy. A copy that has not failed by then counts as able to start.
const MAX_POLLS: usize = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The name of the copy's storage directory, before the original's pid.
const STORAGE: &str = ".hushwire-rehearsal-";

/// Returns Alertmanager's own error if it would not start, with or without a cluster.
///
/// `process` is Alertmanager, or a program that has started it. `arguments` replace its present ones. If the copy cannot
/// be tried, nothing is returned.
pub(crate) fn obstacle(
    process: Process,
    arguments: Option<&[OsString]>,
    has_cluster: bool,
) -> Option<String> {
    let process = process.find_alertmanager()?;
    let directory = process.locate(Path::new(""));
    let flags = arguments.map_or_else(|| process.flags(), |all| Flags::parse_in(all, &directory));
    // The original's storage may be the only writable directory. Its default differs between distributions.
    let parent = flags.value("--storage.path").unwrap_or_else(|| "/tmp".to_owned());
    let storage = Path::new(&parent).join(format!("{STORAGE}{}", process.pid));
    let (mut copy, web) = start_copy(process, &flags, &storage, has_cluster).ok()?;
    let error = wait_for_failure(&mut copy, web);
    let _ = copy.kill().and_then(|()| copy.wait());
    let _ = fs::remove_dir_all(process.locate(&storage));
    // A sandbox may allow only the original's ports and directories.
    error.filter(|error| !error.contains("bind: ") && !error.contains(STORAGE))
}

fn start_copy(
    process: Process,
    flags: &Flags,
    storage: &Path,
    has_cluster: bool,
) -> io::Result<(Child, SocketAddr)> {
    let web = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let replaced = ["--storage.path", WEB_LISTEN, "--web.systemd-socket"];
    let changed = [
        format!("--storage.path={}", storage.display()),
        format!("{WEB_LISTEN}={web}"),
        format!("{LISTEN}={}", if has_cluster { "127.0.0.1:0" } else { "" }),
    ];
    let mut command = process.duplicate()?;
    command.args(flags.without(&replaced).with_addresses(&changed));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    Ok((end_with_starter(&mut command).spawn()?, web))
}

fn wait_for_failure(copy: &mut Child, web: SocketAddr) -> Option<String> {
    for _ in 0..MAX_POLLS {
        sleep(POLL_INTERVAL);
        if let Some(status) = copy.try_wait().ok()? {
            let mut log = Vec::new();
            copy.stderr.take()?.read_to_end(&mut log).ok()?;
            return status.code().map(|_| first_error(&String::from_utf8_lossy(&log)));
        }
        if api::answers(web) {
            break;
        }
    }
    None
}

fn first_error(log: &str) -> String {
    let line = log.lines().find(|line| line.to_lowercase().contains("error"));
    let line = line.or(log.lines().last()).unwrap_or("it exits at once");
    let start = line.find("msg=").unwrap_or_default();
    line[start..].replace(char::is_control, " ")
}
