//! The process that asks Docker for the container of `netns`, as the parent sees it.
//!
//! The parent never talks to Docker, which may answer late. It gets a descriptor of the container's first process, and opens
//! the network namespace of that.

use std::future::pending;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use tokio::time::Instant;
use tracing::warn;

use super::Parent;
use crate::config::Netns;
use crate::config::netns::Container;
use crate::container::engine::{self, Absent};
use crate::overlay::Place;
use crate::process::channel::Link;
use crate::sys::end_with_starter;
use crate::sys::namespace::Process;

/// Time from a failure of the process to the next start.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The process that follows one container. It is killed when this is dropped.
pub(super) struct Following {
    container: Container,
    process: Child,
    link: Link,
    /// True once it has found out anything.
    has_worked: bool,
}

/// The starts of the process that have failed since it last worked. The log has the first one alone.
#[derive(Debug, Default)]
pub(super) struct Failures(Option<Instant>);

impl Failures {
    /// Returns true if the process may be started now.
    fn allow_start(&self, now: Instant) -> bool {
        self.0.is_none_or(|last| now >= last + RETRY_INTERVAL)
    }

    /// Handles another failure. Returns true if it is the first one.
    fn add(&mut self, now: Instant) -> bool {
        self.0.replace(now).is_none()
    }
}

impl Following {
    /// Starts the process. Its errors go to the log, unless `is_quiet`.
    fn start(container: &Container, is_quiet: bool) -> io::Result<Self> {
        let (link, theirs) = Link::pair()?;
        let mut command = Command::new("/proc/self/exe");
        command.arg0("hushwire").arg("follow-container").arg(&container.socket);
        command.arg(Netns::Container(container.clone()).to_string());
        command.stdin(Stdio::from(theirs)).stdout(Stdio::null());
        if is_quiet {
            command.stderr(Stdio::null());
        }
        // Only the parent talks to the service manager.
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("LISTEN_FDS");
        let process = end_with_starter(&mut command).spawn()?;
        Ok(Self { container: container.clone(), process, link, has_worked: false })
    }

    /// Waits until the container has another place; without a container, forever. Returns `None` once the process has ended.
    pub(super) async fn next(this: Option<&Self>) -> Option<Place> {
        let Some(this) = this else { return pending().await };
        let (news, fds) = this.link.receive::<Result<i32, Absent>>().await.ok()??;
        Some(match news {
            Ok(number) => {
                let process = Process::new(number, fds.into_iter().next()?);
                Place::Of(process, engine::not_running(&this.container.which))
            }
            Err(Absent::NotRunning(reason)) => Place::Absent(reason),
            Err(Absent::Unknown(reason) | Absent::Denied(reason)) => Place::Unknown(Some(reason)),
        })
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Returns the place of the interface, as far as it is known without Docker.
pub(super) fn place(netns: Option<&Netns>) -> Place {
    match netns {
        None => Place::Own,
        Some(Netns::At(path)) => Place::At(path.clone()),
        Some(Netns::Process(number)) => {
            let end = engine::has_ended(*number);
            match Process::find(*number) {
                Ok(process) => Place::Of(process, end),
                Err(_) => Place::Absent(end),
            }
        }
        Some(Netns::Container(_)) => Place::Unknown(None),
    }
}

impl Parent {
    /// Starts the process that follows the container of the configuration, and ends that of an earlier one.
    pub(super) fn follow(&mut self) {
        let netns = self.serving.as_ref().and_then(|it| it.config.interface.netns.as_ref());
        let wanted = match netns {
            Some(Netns::Container(container)) => Some(container),
            _ => None,
        };
        let now = Instant::now();
        if self.following.as_ref().map(|it| &it.container) == wanted {
            return;
        }
        self.following = None;
        let Some(container) = wanted.filter(|_| self.follow_failures.allow_start(now)) else {
            return;
        };
        match Following::start(container, self.follow_failures.0.is_some()) {
            Ok(following) => self.following = Some(following),
            Err(error) => {
                if self.follow_failures.add(now) {
                    warn!(%error, "cannot follow the container; trying again");
                }
            }
        }
    }

    /// Moves the interface to another place. None means that nobody follows the container: the next check changes that.
    pub(super) fn follow_to(&mut self, place: Option<Place>) {
        let (Some(place), Some(serving)) = (place, &mut self.serving) else {
            if self.following.take().is_some_and(|following| !following.has_worked) {
                self.follow_failures.add(Instant::now());
            }
            return;
        };
        self.following.iter_mut().for_each(|following| following.has_worked = true);
        self.follow_failures = Failures::default();
        let is_there = matches!(place, Place::Of(..));
        serving.reconciler.declare(serving.reconciler.overlay().clone(), place);
        self.apply();
        if is_there {
            self.remove_earlier_firewalls();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_process_is_logged_once_and_started_seldom() {
        let (start, mut failures) = (Instant::now(), Failures::default());
        assert!(failures.allow_start(start) && failures.add(start));
        assert!(!failures.allow_start(start + RETRY_INTERVAL / 2));
        let next = start + RETRY_INTERVAL;
        assert!(failures.allow_start(next) && !failures.add(next));
        assert!(!failures.allow_start(next + RETRY_INTERVAL / 2));
    }
}
