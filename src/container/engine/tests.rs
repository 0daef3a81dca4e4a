use std::assert_matches;
use std::io::{Read, Write};
use std::os::unix::net::UnixListener;
use std::thread;

use super::*;

/// Returns what is found if Docker gives these replies, one per request.
fn find_with(which: Selector, replies: Vec<String>) -> Result<i32, Absent> {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    let docker = UnixListener::bind(&socket).unwrap();
    let server = thread::spawn(move || {
        for reply in replies {
            let (mut client, _) = docker.accept().unwrap();
            let _ = client.read(&mut [0; 4096]).unwrap();
            client.write_all(reply.as_bytes()).unwrap();
        }
    });
    let found = find(&Container { which, socket }, LIMIT);
    server.join().unwrap();
    found.map(|process| process.number())
}

fn reply(status: &str, body: &str) -> String {
    format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn inspected(pid: u32) -> String {
    reply("200 OK", &format!(r#"{{"Name":"/am","State":{{"Running":{},"Pid":{pid}}}}}"#, pid > 0))
}

fn name() -> Selector {
    Selector::Name("am".to_owned())
}

#[test]
fn process_counts_if_docker_still_names_it_after_it_was_found() {
    let own = std::process::id();
    assert_eq!(find_with(name(), vec![inspected(own); 2]), Ok(own as i32));
    let restarted = find_with(name(), vec![inspected(own), inspected(1)]);
    assert_matches!(restarted, Err(Absent::Unknown(_)));
    let ended = find_with(name(), vec![inspected(own), inspected(0)]);
    assert_matches!(ended, Err(Absent::NotRunning(_)));
}

#[test]
fn reason_says_what_to_do() {
    let label = || Selector::Label("role=am".to_owned());
    let listed = |names: &[&str]| {
        let all: Vec<_> =
            names.iter().map(|it| format!(r#"{{"Id":"1","Names":["/{it}"]}}"#)).collect();
        reply("200 OK", &format!("[{}]", all.join(",")))
    };
    for (which, answer, expected) in [
        (
            name(),
            reply("404 Not Found", "{}"),
            "there is no container am; create it, or run `hushwire attach` with its name from `docker ps`",
        ),
        (name(), inspected(0), "container am is not running; start it"),
        (name(), reply("200 OK", "[]"), "correct socket in [docker]"),
        (
            name(),
            reply("500 Error", "{\"message\":\"\u{1b}no\"}"),
            "error 500: {\"message\":\"no\"}; check",
        ),
        (name(), "SSH-2.0\r\n\r\n".to_owned(), "the request to Docker failed"),
        (label(), listed(&[]), "no running container has the label role=am; start one"),
        (
            label(),
            listed(&["b", "a"]),
            "2 running containers have the label role=am: a, b; stop all but one",
        ),
    ] {
        let reason = find_with(which, vec![answer]).unwrap_err().to_string();
        assert!(reason.contains(expected), "{reason}");
    }
    let socket = "/nonexistent/podman.sock".into();
    let reason = find(&Container { which: name(), socket }, LIMIT).unwrap_err().to_string();
    assert!(reason.starts_with("podman is not running (/nonexistent/podman.sock: "), "{reason}");
}

/// The result must not be `NotRunning`, which would remove the interface from a working member.
#[test]
fn ambiguous_answer_leaves_open_whether_the_container_runs() {
    for answer in [reply("200 OK", r#"[{"Id":"1"},{"Id":"2"}]"#), reply("404 Not Found", "")] {
        let found = find_with(Selector::Name("ours/am".to_owned()), vec![answer]);
        assert_matches!(found, Err(Absent::Unknown(_)));
    }
}

#[test]
fn silent_docker_is_given_up() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("docker.sock");
    // The kernel accepts the connection, and nobody reads the request.
    let _docker = UnixListener::bind(&socket).unwrap();
    let reason = find(&Container { which: name(), socket }, LIMIT).unwrap_err();
    assert_eq!(
        reason,
        Absent::Unknown("Docker does not answer; check `systemctl status docker`".to_owned())
    );
}

#[test]
fn reason_that_is_never_the_same_replaces_another_one_once() {
    let reason = |text: &str| Absent::Unknown(text.to_owned());
    let error = |number| reason(&format!("Docker returned error 500: request {number} failed"));
    let (before, other) = (reason("Docker is not running"), reason("container am is not running"));
    for (last, present, reported, should_report) in [
        (&before, error(1), &before, false),
        (&error(1), error(2), &before, true),
        (&error(2), error(3), &error(2), false),
        (&error(3), other.clone(), &error(2), false),
        (&other, other.clone(), &error(2), true),
        (&other, other.clone(), &other, false),
        (&error(4), error(4), &error(2), true),
    ] {
        assert_eq!(
            present.should_report(Some(last), Some(reported)),
            should_report,
            "{last} {present} {reported}"
        );
    }
}
