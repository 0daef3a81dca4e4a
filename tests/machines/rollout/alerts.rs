//! Alerts that fire all the time, and a receiver that counts the notifications of each.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;

use serde_json::{Value, json};

use crate::support::http;
use crate::support::lab::Lab;
use crate::support::{millis, seconds, wait_for};

/// Sends each alert by itself to the receiver on the switch.
pub(crate) const CONFIGURATION: &str = "\
route: {receiver: hook, group_by: ['...'], group_wait: 1s}
receivers: [{name: hook, webhook_configs: [{url: 'http://192.0.2.254/'}]}]
";

/// The alerts of a test. Their names are numbers from 0.
#[derive(Default)]
pub(crate) struct Alerts {
    /// How often each alert was notified.
    notified: Mutex<Vec<u32>>,
    firing: AtomicBool,
    ended: AtomicBool,
    /// The seconds after which all alerts are sent again.
    resend_interval: usize,
}

impl Alerts {
    /// Runs a test on machines 1 to `count`, with a receiver of notifications.
    pub(crate) fn watch(lab: &Lab, count: usize, test: impl FnOnce(&Self)) {
        Self::watch_with(lab, count, 10, test);
    }

    /// Does the same with another interval of resends, in seconds.
    pub(crate) fn watch_with(
        lab: &Lab,
        count: usize,
        resend_interval: usize,
        test: impl FnOnce(&Self),
    ) {
        let alerts = Self { resend_interval, ..Self::default() };
        let receiver = lab.switch.listen("192.0.2.254:80").expect("cannot listen");
        receiver.set_nonblocking(true).expect("an option of sockets");
        std::thread::scope(|scope| {
            let _end = EndOnDrop(&alerts.ended);
            scope.spawn(|| alerts.count_notifications(&receiver));
            scope.spawn(|| alerts.send(lab, count));
            test(&alerts);
        });
    }

    /// Lets alerts fire from now on, and waits for the first notifications.
    #[track_caller]
    pub(crate) fn fire(&self) {
        self.firing.store(true, Ordering::Relaxed);
        self.wait_for_notifications();
    }

    /// Plays Prometheus: sends a new alert to all Alertmanagers each second, and all alerts again
    /// at each resend. An Alertmanager that is away gets nothing.
    fn send(&self, lab: &Lab, count: usize) {
        while !self.ended.load(Ordering::Relaxed) {
            sleep(seconds(1));
            if !self.firing.load(Ordering::Relaxed) {
                continue;
            }
            let new = self.notified().len();
            self.notified().push(0);
            let first = if new.is_multiple_of(self.resend_interval) { 0 } else { new };
            let alert = |name: usize| {
                let labels = json!({"alertname": name.to_string()});
                json!({"labels": labels, "endsAt": "2100-01-01T00:00:00Z"})
            };
            let body = Value::from_iter((first..=new).map(alert)).to_string();
            for number in 1..=count {
                let web = SocketAddr::from(([127, 0, 0, 1], 9093));
                let _ = http::request(lab.machine(number), web, "POST", "/api/v2/alerts", &body);
            }
        }
    }

    /// Receives the notifications of all Alertmanagers.
    fn count_notifications(&self, receiver: &TcpListener) {
        while !self.ended.load(Ordering::Relaxed) {
            let Ok((mut stream, _)) = receiver.accept() else {
                sleep(millis(5));
                continue;
            };
            stream.set_nonblocking(false).expect("an option of sockets");
            // An Alertmanager that a test stops can end in the middle of a request.
            let Some(body) = read_body(&stream) else { continue };
            let body: Value = serde_json::from_slice(&body).expect("JSON");
            for alert in body["alerts"].as_array().expect("a list") {
                let name = alert["labels"]["alertname"].as_str().expect("a name");
                self.notified()[name.parse::<usize>().expect("a number")] += 1;
            }
            let answer = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n";
            let _ = stream.write_all(answer);
        }
    }

    /// Waits until the next alert has been notified, and all before it.
    #[track_caller]
    pub(crate) fn wait_for_notifications(&self) {
        let next = self.notified().len();
        let limit = seconds(40 + 2 * self.resend_interval as u64);
        wait_for("the notifications of all alerts", limit, || {
            let notified = self.notified();
            notified.get(..=next)?.iter().all(|&count| count > 0).then_some(())
        });
        // An Alertmanager tells the other members by gossip, every 200 ms. If it ended before, they
        // would notify again.
        sleep(millis(500));
    }

    /// Waits until a second notification would have come, and panics if there was one.
    #[track_caller]
    pub(crate) fn assert_notified_once(&self) {
        self.wait_for_notifications();
        // The second member waits 15 s for the first one.
        sleep(seconds(20));
        let notified = self.notified().clone();
        let again: Vec<_> = notified.iter().enumerate().filter(|(_, count)| **count > 1).collect();
        assert!(again.is_empty(), "alerts with their numbers of notifications: {again:?}");
        println!("{} alerts were notified once", notified.len());
    }

    fn notified(&self) -> MutexGuard<'_, Vec<u32>> {
        self.notified.lock().expect("no thread has panicked")
    }
}

/// Returns the body of an HTTP request, unless the client closes the connection before its end.
fn read_body(stream: &TcpStream) -> Option<Vec<u8>> {
    let mut reader = BufReader::new(stream);
    let head = reader.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = head.take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: "))?;
    let mut body = vec![0; length.parse().ok()?];
    reader.read_exact(&mut body).ok()?;
    Some(body)
}

/// Ends the threads of a test, also when it panics.
pub(crate) struct EndOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}
