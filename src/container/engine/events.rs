//! Decides when to poll Docker again for a container that is not running.
//!
//! An event from Docker only ends a pause early, and is never parsed. So if no events arrive, the
//! container is still found by polling, only later.

use std::io::{self, ErrorKind, Read};
use std::os::unix::net::UnixStream;
use std::thread::sleep;
use std::time::Duration;

use rustix::net::{self, AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use tokio::time::Instant;

use crate::config::netns::{Container, Selector};
use crate::sys::http;

/// The first pause between polls, short enough to catch a quick restart. Each further pause is
/// twice as long.
const MIN_PAUSE: Duration = Duration::from_millis(50);
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The longest pause while subscribed to events, in case an event is missed. It is also the minimum
/// time between two attempts to subscribe.
const MAX_SUBSCRIBED_PAUSE: Duration = Duration::from_secs(10);

/// The exponential backoff for polling Docker while a container is not running.
pub(super) struct Backoff {
    next_pause: Duration,
    events: Option<UnixStream>,
    last_subscribe_attempt: Option<Instant>,
}

impl Backoff {
    pub(super) fn new() -> Self {
        Self { next_pause: MIN_PAUSE, events: None, last_subscribe_attempt: None }
    }

    /// Subscribes to the events of a container. Call this only while Docker responds, because
    /// connecting would start a stopped Docker by socket activation.
    pub(super) fn subscribe(&mut self, container: &Container) {
        let is_due =
            self.last_subscribe_attempt.is_none_or(|last| last.elapsed() >= MAX_SUBSCRIBED_PAUSE);
        if self.events.is_none() && is_due {
            self.last_subscribe_attempt = Some(Instant::now());
            self.events = request_events(container).ok();
        }
    }

    /// Sleeps until the next pause is over or an event arrives.
    pub(super) fn wait(&mut self) {
        let longest = if self.events.is_some() { MAX_SUBSCRIBED_PAUSE } else { MAX_PAUSE };
        let pause = self.next_pause.min(longest);
        self.next_pause = pause * 2;
        let Some(events) = &mut self.events else { return sleep(pause) };
        let read = events.set_read_timeout(Some(pause)).and_then(|()| events.read(&mut [0; 8192]));
        match read {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Ok(0) | Err(_) => self.events = None,
            Ok(_) => {}
        }
        self.next_pause = MIN_PAUSE;
        sleep(MIN_PAUSE);
    }
}

fn request_events(container: &Container) -> io::Result<UnixStream> {
    let filters = match &container.which {
        Selector::Name(name) if container.which.compose_service().is_none() => {
            serde_json::json!({ "type": ["container"], "container": [name] })
        }
        which => serde_json::json!({ "type": ["container"], "label": super::labels(which) }),
    };
    // A blocking `connect` would wait while Docker's backlog is full.
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = net::socket_with(AddressFamily::UNIX, SocketType::STREAM, flags, None)?;
    net::connect(&socket, &SocketAddrUnix::new(&container.socket)?)?;
    let mut stream = UnixStream::from(socket);
    let path = format!("/events?filters={}", http::escape(&filters.to_string()));
    http::request(&mut stream, "localhost", &path, None)?;
    stream.set_nonblocking(false)?;
    Ok(stream)
}
