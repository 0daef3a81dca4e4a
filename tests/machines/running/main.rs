//! `hushwire status` and `hushwire wait` with a real control socket that reports made-up states.
//!
//! The tests write to /var/run/wireguard, as `hushwire up` does; `scripts/test.sh running` gives
//! them a /run of their own. The names of their interfaces contain the process id.
#![allow(clippy::disallowed_methods, reason = "a test reads the clock")]

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hushwire::internals::tunnel::DropReason;
use serde_json::{Value, json};

const KEY: &str = "gDYXBOEU38eQg+73lTqpIVBCMShxac9JTzwXN4xhvG8=";
const OTHER_KEY: &str = "CQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQkJCQk=";

/// Answers requests for the status, until dropped.
struct Server {
    interface: String,
    /// Null ends the server.
    status: Arc<Mutex<Value>>,
}

fn socket_path(interface: &str) -> String {
    std::fs::create_dir_all("/var/run/wireguard").expect("use `scripts/test.sh running`");
    format!("/var/run/wireguard/{interface}.sock")
}

impl Server {
    fn start(suffix: &str, status: Value) -> Self {
        let interface = format!("hwr{}{suffix}", std::process::id());
        let listener = UnixListener::bind(socket_path(&interface)).unwrap();
        let status = Arc::new(Mutex::new(status));
        let current = status.clone();
        std::thread::spawn(move || {
            for mut client in listener.incoming().flatten() {
                let status = current.lock().unwrap().clone();
                if status.is_null() {
                    break;
                }
                let lines = BufReader::new(&client).lines().map_while(Result::ok);
                let request: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
                let _ = match request == ["status=1"] {
                    true => write!(client, "status={status}\nerrno=0\n\n"),
                    false => write!(client, "errno=-71\n\n"),
                };
            }
        });
        Self { interface, status }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hushwire"));
        command.args(arguments).args(["--interface", &self.interface]);
        command
    }

    fn run(&self, arguments: &[&str]) -> (Option<i32>, String, String) {
        let Output { status, stdout, stderr } = self.command(arguments).output().unwrap();
        (status.code(), String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let path = socket_path(&self.interface);
        *self.status.lock().unwrap() = Value::Null;
        let _ = UnixStream::connect(&path);
        let _ = std::fs::remove_file(path);
    }
}

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns a status with these peers, which are up or down, as the last release sends it.
fn status(peers: &[(&str, bool)]) -> Value {
    let peer = |&(name, up): &(&str, bool)| {
        json!({
            "name": name, "public_key": if name == "machine2" { KEY } else { OTHER_KEY },
            "configured_endpoint": "machine2.example.org:51820",
            "configured_endpoints": ["machine2.example.org:51820"],
            "endpoint": "192.0.2.2:51820", "silent_endpoints": [], "allowed_ips": ["10.99.0.2/32"],
            "up": up, "down_since": (!up).then_some(10.0), "trouble": (!up).then_some("silent"),
            "session": if up { "established" } else { "handshaking" },
            "unanswered_initiations": if up { 0 } else { 2 },
            "last_handshake": 8.0, "round_trip_seconds": 0.001, "last_heard": 10.0,
            "rx_bytes": 1, "tx_bytes": 2, "rx_packets": 0, "tx_packets": 0, "rx_lost": 0,
            "gossip_resent": 0, "drops": {},
        })
    };
    json!({
        "version": "0.1.0", "pid": 1, "worker_pid": 2, "time": 22.0, "started": 19.0,
        "interface": {
            "name": "hush0", "machine": "machine1", "public_key": KEY, "address": ["10.99.0.1/32"],
            "missing": [], "listen_port": 51820, "mtu": 1440,
            "refused": { "incoming": 0, "outgoing": 0 },
            "gossip_port": "dropped", "attached": true, "detail": "",
        },
        "rights": { "capabilities": [], "bounding": [], "landlock": "in_force", "seccomp": true },
        "peers": peers.iter().map(peer).collect::<Value>(),
        "drops": {}, "warnings": [], "fallbacks": {},
    })
}

#[test]
fn status_prints_text() {
    let server = Server::start("s", status(&[("machine2", true)]));
    let (code, out, err) = server.run(&["status"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert!(
        out.starts_with("hush0  machine1  10.99.0.1/32  mtu 1440  port 51820  up 3.0 s\n"),
        "{out}"
    );
    assert!(out.contains("\nmachine2  10.99.0.2/32  up\n"), "{out}");
}

/// Returns a status in which every field has a value.
fn full_status() -> Value {
    let drops: Value = DropReason::ALL.iter().map(|it| it.label()).zip(1..).collect();
    let mut status = status(&[("machine2", true), ("machine3", false)]);
    status["interface"]["filter"] = json!(["tcp/9094", "udp/9094"]);
    status["interface"]["refused"] = json!({ "incoming": 7, "outgoing": 8 });
    status["configuration"] = json!({
        "path": "/etc/hushwire/hushwire.toml", "hash": 5, "reload_successful": true, "loaded": 18.5,
    });
    status["parent"] = json!({
        "pid": 1, "capabilities": ["CAP_NET_ADMIN"], "worker_restarts": 0, "corrections": 0,
    });
    for index in 0..2 {
        status["peers"][index]["drops"] = drops.clone();
    }
    status["drops"] = drops;
    status
}

/// Scripts read these names and values: add fields, but change and remove none.
#[test]
fn status_json_has_the_fields_that_scripts_read() {
    let server = Server::start("n", full_status());
    let (code, out, err) = server.run(&["status", "--json"]);
    assert_eq!((code, err.as_str()), (Some(0), ""));
    assert_eq!(out, include_str!("status.json"), "{out}");
}

impl Server {
    fn json(&self, command: &str) -> Value {
        let (_, out, err) = self.run(&[command, "--json"]);
        serde_json::from_str(&out).expect(&err)
    }

    /// Returns the texts among `texts` that `doctor` reports.
    fn findings<'a>(&self, texts: &[&'a str]) -> Vec<&'a str> {
        let findings = self.json("doctor");
        let is_found =
            |text: &&str| findings.as_array().unwrap().iter().any(|it| it["found"] == *text);
        texts.iter().copied().filter(is_found).collect()
    }
}

#[test]
fn kind_of_a_warning_decides_and_an_unknown_kind_is_shown() {
    let texts = ["of a member", "a conflict", "of a later version"];
    let kinds = [json!({ "outside": "stray_member" }), json!("other"), json!({ "new": 1 })];
    let warnings =
        kinds.iter().zip(texts).map(|(kind, text)| json!({ "kind": kind, "text": text }));
    let mut status = full_status();
    status["configuration"]["path"] = json!("/nonexistent/hushwire.toml");
    status["warnings"] = warnings.collect();
    status["fallbacks"] = json!({ KEY: "connecting" });

    let server = Server::start("k", status);
    assert_eq!(server.findings(&texts), texts[1..]);
    let status = server.json("status");
    assert_eq!(status["configuration"]["conflicts"], json!(texts));
    assert_eq!(status["peers"][0]["tcp_fallback"], "connecting");
}

#[test]
fn status_watch_shows_changes_until_its_reader_ends() {
    let server = Server::start("w", status(&[("machine2", false)]));
    let mut child = Running(
        server.command(&["status", "--watch", "--json"]).stdout(Stdio::piped()).spawn().unwrap(),
    );
    let mut lines = BufReader::new(child.0.stdout.take().unwrap()).lines();
    let mut is_up = || {
        let line = lines.next().unwrap().unwrap();
        serde_json::from_str::<Value>(&line).unwrap()["peers"][0]["up"] == true
    };
    assert!(!is_up());
    *server.status.lock().unwrap() = status(&[("machine2", true)]);
    assert!((0..5).any(|_| is_up()));
    drop(lines);
    assert_eq!(child.0.wait().unwrap().code(), Some(0));
}

/// Operators watch a restart, also in JSON.
#[test]
fn status_watch_continues_over_a_restart() {
    let given = status(&[("machine2", true)]);
    let server = Server::start("j", given.clone());
    let mut command = server.command(&["status", "--watch", "--json"]);
    let mut child = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut lines = BufReader::new(child.0.stdout.take().unwrap()).lines();
    let mut remarks = BufReader::new(child.0.stderr.take().unwrap()).lines();
    let mut shown = || {
        let line = lines.next().expect("it goes on").unwrap();
        serde_json::from_str::<Value>(&line).unwrap()["started"].take()
    };
    assert_eq!(shown(), given["started"]);
    drop(server);
    let remark = remarks.next().expect("it says so").unwrap();
    assert!(remark.starts_with("hushwire: no hushwire runs for interface"), "{remark}");
    let mut later = given;
    later["started"] = json!(21.5);
    let _daemon = Server::start("j", later.clone());
    assert!((0..5).any(|_| shown() == later["started"]));
    assert_eq!(child.0.try_wait().unwrap(), None);
}

#[test]
fn wait_ends_when_enough_peers_are_up() {
    let waiting = [("machine2", true), ("machine3", false)];
    let server = Server::start("e", status(&waiting));
    for peers in ["0", "1"] {
        let (code, out, err) = server.run(&["wait", "--peers", peers]);
        assert_eq!((code, err.as_str()), (Some(0), ""));
        assert_eq!(out, format!("{} is up; 1 of 2 peers are up\n", server.interface));
    }
    let mut child = Running(server.command(&["wait", "--peers", "2"]).spawn().unwrap());
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(child.0.try_wait().unwrap(), None, "waits");
    *server.status.lock().unwrap() = status(&waiting.map(|(name, _)| (name, true)));
    assert_eq!(child.0.wait().unwrap().code(), Some(0));
}

#[test]
fn wait_with_a_timeout_waits_for_hushwire_to_start() {
    let missing = std::env::temp_dir().join("hushwire-no-such-file.toml");
    let interface = format!("hww{}", std::process::id() % 1_000_000);
    let mut waiting = Command::new(env!("CARGO_BIN_EXE_hushwire"))
        .args(["wait", "--timeout", "1", "--interface", &interface, "--config"])
        .arg(missing)
        .spawn()
        .unwrap();
    std::thread::sleep(Duration::from_millis(300));
    assert_eq!(waiting.try_wait().unwrap(), None, "waits");
    assert_eq!(waiting.wait().unwrap().code(), Some(1));
}

/// Without this error, `wait` would look at the default interface hush0.
#[test]
fn unreadable_configuration_file_is_an_error() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("office.toml");
    let file = path.to_str().unwrap();
    std::fs::write(&path, "[interface]\nname = office\n").unwrap();
    for (command, file, expected) in [
        ("status", "/nonexistent/office.toml", "/nonexistent/office.toml: cannot be read: "),
        ("wait", "/nonexistent/office.toml", "/nonexistent/office.toml: cannot be read: "),
        ("wait", file, &format!("{file}:2:8: this is not TOML")),
    ] {
        let mut hushwire = Command::new(env!("CARGO_BIN_EXE_hushwire"));
        let output = hushwire.args([command, "--config", file]).output().unwrap();
        let (out, err) = (output.stdout, String::from_utf8(output.stderr).unwrap());
        assert_eq!((output.status.code(), out.as_slice()), (Some(2), &b""[..]), "{err}");
        assert!(err.starts_with(expected), "{err}");
    }
    // With `--interface`, no file is read.
    let server = Server::start("c", status(&[]));
    let (code, ..) = server.run(&["wait", "--config", "/nonexistent/office.toml"]);
    assert_eq!(code, Some(0));
}

mod timed {
    use super::*;

    #[test]
    fn wait_reports_missing_conditions_after_its_timeout() {
        let mut given = status(&[("machine2", false)]);
        given["interface"]["attached"] = json!(false);
        given["interface"]["detail"] = json!("waits for the namespace");
        let server = Server::start("m", given);
        let start = Instant::now();
        let (code, out, err) = server.run(&["wait", "--peers", "1", "--timeout", "0.5"]);
        let took = start.elapsed();
        assert_eq!((code, out.as_str()), (Some(1), ""));
        assert_eq!(
            err,
            format!(
                "hushwire: {} is not ready after 0.5 s: the interface is not up: waits for the \
                 namespace; 0 of 1 peers are up; machine2 is down for 12 s: it does not answer\n",
                server.interface
            )
        );
        assert!((500..1500).contains(&took.as_millis()), "{took:?}");
    }

    /// Each question to hushwire has a limit of 2 s, or of the remaining time if that is shorter.
    #[test]
    fn wait_ends_in_time_if_hushwire_does_not_answer() {
        let interface = format!("hwr{}q", std::process::id());
        let socket = socket_path(&interface);
        // Connections wait in its queue, and are never accepted.
        let _silent = UnixListener::bind(&socket).unwrap();
        let start = Instant::now();
        let output = Command::new(env!("CARGO_BIN_EXE_hushwire"))
            .args(["wait", "--timeout", "0.5", "--interface", &interface])
            .output()
            .unwrap();
        let took = start.elapsed();
        std::fs::remove_file(&socket).unwrap();
        let err = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(1), "{err}");
        assert!(err.contains("but did not answer within 0."), "{err}");
        assert!((500..1500).contains(&took.as_millis()), "{took:?}");
    }
}
