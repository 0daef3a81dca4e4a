//! Finds out whether a running Alertmanager could start again, before hushwire restarts it.
//!
//! Alertmanager's configuration or templates may have become invalid since it read them. So we
//! start a copy of the process, on free loopback ports. The copy must have no side effects: it has
//! no peers, no storage and no event recorder, and we send it no request that would make it export
//! a trace.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;

use crate::alertmanager::flags::{Flags, LISTEN, WEB_LISTEN};
use crate::alertmanager::observe::discover::Process;
use crate::sys::kill_on_parent_exit;
use crate::sys::poll::poll_until;
use crate::sys::timed_stream::TimedStream;

/// If the copy has not failed within this time, a restart counts as safe.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The copy's `--storage.path`. This directory exists in every image and holds no snapshot, and not
/// even root can create a file in it.
const STORAGE_PATH: &str = "/proc/self/task";
const FEATURES_FLAG: &str = "--enable-feature";

/// Returns Alertmanager's own error message if it would fail to start. `has_cluster` says whether
/// to try it with clustering enabled.
///
/// `process` is Alertmanager, or a program that has started it. `arguments`, if given, replace
/// Alertmanager's current arguments. The result is `None` if Alertmanager would start, and also if
/// we cannot spawn the copy to find out.
pub(crate) fn start_error(
    process: Process,
    arguments: Option<&[OsString]>,
    has_cluster: bool,
) -> Option<String> {
    let process = process.find_alertmanager()?;
    let flags = match arguments {
        Some(arguments) => Flags::parse_in(arguments, &process.locate(Path::new(""))),
        None => process.flags(),
    };

    // A copy that cannot be spawned says nothing about Alertmanager's files.
    let (mut copy, api_address) = start_copy(process, &flags, has_cluster).ok()?;
    let error = wait_for_failure(&mut copy, api_address);
    // Ignore errors: a copy that is not killed here is killed when this process exits.
    let _ = copy.kill().and_then(|()| copy.wait());

    // Ignore a failure to bind: Alertmanager's sandbox may allow only the ports of the running
    // Alertmanager.
    error.filter(|error| !error.contains("bind: "))
}

/// Returns the copy, and the address of its API.
fn start_copy(
    process: Process,
    flags: &Flags,
    has_cluster: bool,
) -> io::Result<(Child, SocketAddr)> {
    let api_address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;

    let replaced_flags = ["--storage.path", WEB_LISTEN, "--web.systemd-socket", FEATURES_FLAG];
    let mut new_flags = vec![
        format!("--storage.path={STORAGE_PATH}"),
        format!("{WEB_LISTEN}={api_address}"),
        format!("{LISTEN}={}", if has_cluster { "127.0.0.1:0" } else { "" }),
    ];
    // Turn the event recorder off, because it reports each start to a file, a webhook or Kafka.
    // Keep the other features, because they affect whether the configuration is valid.
    if let Some(features) = flags.value(FEATURES_FLAG) {
        let kept: Vec<_> = features.split(',').filter(|name| *name != "event-recorder").collect();
        new_flags.push(format!("{FEATURES_FLAG}={}", kept.join(",")));
    }

    let mut command = process.duplicate()?;
    command.args(flags.without(&replaced_flags).with_addresses(&new_flags));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    // Give the copy its own process group. Otherwise Ctrl-C would stop it, and its exit would look
    // like a failure to start.
    command.process_group(0);
    Ok((kill_on_parent_exit(&mut command).spawn()?, api_address))
}

/// Returns the copy's error if it exits by itself. Returns `None` if the copy keeps running. Also
/// returns `None` if the copy's status or log cannot be read, which does not prove that a restart
/// would fail.
fn wait_for_failure(copy: &mut Child, api_address: SocketAddr) -> Option<String> {
    poll_until(TIMEOUT, POLL_INTERVAL, |_| {
        (!matches!(copy.try_wait(), Ok(None)) || is_serving(api_address)).then_some(())
    })?;
    let status = copy.try_wait().ok()??;
    let mut log = Vec::new();
    copy.stderr.take()?.read_to_end(&mut log).ok()?;
    let log = String::from_utf8_lossy(&log);

    // A sandbox may hide `/proc`, and with it `STORAGE_PATH`. That error affects only the copy.
    let lacks_storage = log.contains("create data directory");
    let was_killed = status.code().is_none();
    (!lacks_storage && !was_killed).then(|| first_error(&log))
}

/// Returns true if the HTTP server responds. Go's server answers `OPTIONS *` without calling
/// Alertmanager's handlers, and sends a response even if it expects TLS.
fn is_serving(api_address: SocketAddr) -> bool {
    let response = TimedStream::tcp(api_address, RESPONSE_TIMEOUT).and_then(|mut stream| {
        stream.write_all(b"OPTIONS * HTTP/1.0\r\n\r\n")?;
        stream.peek()
    });
    matches!(response, Ok(Some(_)))
}

fn first_error(log: &str) -> String {
    // Skip the errors about `STORAGE_PATH`: the copy cannot write its snapshots there when it
    // exits.
    let lines: Vec<_> = log.lines().filter(|line| !line.contains(STORAGE_PATH)).collect();
    let line = lines
        .iter()
        .find(|line| line.to_lowercase().contains("error"))
        // Alertmanager 0.25 logs a broken template without a level.
        .or_else(|| lines.iter().find(|line| line.contains(" err=")))
        .or(lines.last())
        .unwrap_or(&"it exits at once");

    let start = line.find("msg=").unwrap_or_default();
    line[start..].replace(char::is_control, " ")
}
