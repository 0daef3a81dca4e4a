//! A stand-in for Docker's API, whose responses a test chooses.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::{JoinHandle, spawn};

use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::{seconds, wait_for};

pub(crate) const HEAD: &str = "[interface]\nnetns = \"docker:am\"";

/// The answer of Docker about the container `am`.
#[derive(Clone, Copy)]
pub(crate) enum Answer {
    Missing,
    /// It runs, with this first process.
    Runs(u32),
    /// Docker is busy, and leaves each question open.
    None,
    /// The test has ended.
    End,
}

pub(crate) struct Docker {
    socket: PathBuf,
    answer: Arc<Mutex<Answer>>,
    /// The clients that have subscribed to events.
    pub(crate) subscribers: Arc<Mutex<Vec<UnixStream>>>,
    pub(crate) connections: Arc<AtomicUsize>,
    thread: Option<JoinHandle<()>>,
}

impl Docker {
    pub(crate) fn start(machine: &Machine) -> Self {
        let socket = PathBuf::from(format!("/proc/{}/root/run/docker.sock", machine.pid()));
        let listener = UnixListener::bind(&socket).expect("/run of a machine is empty");
        let answer = Arc::new(Mutex::new(Answer::Missing));
        let (subscribers, connections) =
            (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicUsize::new(0)));
        let (shared, subscribed, count) =
            (answer.clone(), subscribers.clone(), connections.clone());
        let thread = spawn(move || {
            let mut open = Vec::new();
            for client in listener.incoming() {
                let mut client = client.expect("a client");
                count.fetch_add(1, Ordering::Relaxed);
                let answer = *shared.lock().expect("no panic");
                let (status, pid) = match answer {
                    Answer::Missing => ("404 Not Found", 0),
                    Answer::Runs(pid) => ("200 OK", pid),
                    Answer::None => {
                        open.push(client);
                        continue;
                    }
                    Answer::End => return,
                };
                let mut request = [0; 1024];
                let _ = client.read(&mut request);
                if request.starts_with(b"GET /events?") {
                    let mut subscribed = subscribed.lock().expect("no panic");
                    let _ = client.write_all(b"HTTP/1.0 200 OK\r\n\r\n");
                    subscribed.push(client);
                    continue;
                }
                let body = format!(r#"{{"State":{{"Running":{},"Pid":{pid}}}}}"#, pid != 0);
                // A client that was too slow is gone.
                let _ = client.write_all(format!("HTTP/1.0 {status}\r\n\r\n{body}").as_bytes());
            }
        });
        Self { socket, answer, subscribers, connections, thread: Some(thread) }
    }

    pub(crate) fn says(&self, answer: Answer) {
        *self.answer.lock().expect("no panic") = answer;
        for subscriber in self.subscribers.lock().expect("no panic").iter_mut() {
            let _ = subscriber.write_all(b"{\"Type\":\"container\"}\n");
        }
    }

    /// Returns the number of connections during some time.
    pub(crate) fn connections_in(&self, time: std::time::Duration) -> usize {
        let before = self.connections.load(Ordering::Relaxed);
        std::thread::sleep(time);
        self.connections.load(Ordering::Relaxed) - before
    }

    /// Starts a container: a process in a network namespace of its own.
    pub(crate) fn run(&self, machine: &Machine) -> Process {
        let container = machine.start("unshare", &["--net", "--", "sleep", "1000"]);
        let namespace = |pid| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
        wait_for("the namespace of the container", seconds(10), || {
            let here = [None, namespace(machine.pid()), namespace(std::process::id())];
            (!here.contains(&namespace(container.id()))).then_some(())
        });
        self.says(Answer::Runs(container.id()));
        container
    }
}

impl Drop for Docker {
    fn drop(&mut self) {
        self.says(Answer::End);
        let _ = UnixStream::connect(&self.socket);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
