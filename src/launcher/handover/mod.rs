//! Carries the silences and the notification log through a Kubernetes rollout that adds or removes
//! hushwire, or changes the cluster label.
//!
//! A pod with hushwire and a *plain* pod, which has none, are no cluster. Nor are two pods with
//! different labels. So a new pod takes the state of such pods of its StatefulSet, and a pod that
//! stops gives its state to them.
//!
//! This file is the launcher's side, which never reads a byte from another pod. A child process,
//! `hushwire hand-over-gossip`, does the rest:
//!
//! - [`pod`]: finds the pod's place in its StatefulSet
//! - [`plan`]: the addresses that the launcher passes to the child
//! - [`exchange`]: takes or gives the state, if the member's own API is open
//! - [`sibling`]: tells a plain pod from one with hushwire
//!
//! The sidecar runs [`probe`], which holds the rollout back until the silences have arrived.

pub(crate) mod exchange;
pub(crate) mod plan;
mod pod;
pub(crate) mod probe;
mod sibling;

use std::io::{self, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use self::plan::Plan;
use super::log::warn;
use crate::sys::kill_on_parent_exit;
use crate::sys::timed_stream::TimedStream;

/// How long a stop signal may wait for the child to read the member's state. That normally takes
/// milliseconds. The sidecar's `preStop` keeps the tunnel up for as long.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the child may then take to give that state away, while Alertmanager stops.
const GIVE_TIMEOUT: Duration = Duration::from_secs(4);

/// The child processes of one Alertmanager's handover. None of their failures is the launcher's.
pub(super) struct Handover {
    plan: Plan,
    taker: Option<Child>,
    /// The output of the child that gives the state. It ends when that child exits.
    giver: Option<TimedStream>,
}

impl Handover {
    /// Starts to take the state, without waiting. Call this after starting Alertmanager.
    pub(super) fn start(plan: Plan) -> Self {
        // A member that runs alone has no gossip port to receive a state.
        let taker = plan.overlay.first().and_then(|_| {
            spawn(&["take"], &plan, Stdio::null())
                .inspect_err(|error| warn(&format!("cannot take over the silences: {error}")))
                .ok()
        });
        Self { plan, taker, giver: None }
    }

    /// Reaps the child that takes the state, if it has exited. Returns true if it has failed, and
    /// so has logged why nothing is handed over.
    pub(super) fn reap(&mut self) -> bool {
        let status = self.taker.as_mut().and_then(|taker| taker.try_wait().ok()?);
        status.is_some_and(|status| status.code() == Some(1))
    }

    /// Starts to give the state away, and returns once Alertmanager may stop.
    pub(super) fn begin_stop(&mut self) {
        if self.giver.is_none() {
            self.giver = self
                .start_giver()
                .inspect_err(|error| warn(&format!("cannot hand over the silences: {error}")))
                .ok();
        }
    }

    /// Waits until the state is given away, if a stop has begun.
    pub(super) fn finish(&mut self) {
        if let Some(Err(error)) = self.giver.as_mut().map(|output| output.read(&mut [0])) {
            warn(&format!("stopped waiting for the other pods to take the silences: {error}"));
        }
    }

    fn start_giver(&mut self) -> io::Result<TimedStream> {
        let arguments: &[&str] = if self.reap() { &["give", "--quiet"] } else { &["give"] };
        let (ours, theirs) = UnixStream::pair()?;
        // The launcher exits next, and the kernel then kills the child.
        spawn(arguments, &self.plan, OwnedFd::from(theirs).into())?;

        let mut output = TimedStream::new(ours.into(), READ_TIMEOUT);
        // The child writes one byte when it has the state, or exits if it must give nothing.
        let _length = output.read(&mut [0])?;
        output.set_timeout(GIVE_TIMEOUT);
        Ok(output)
    }
}

fn spawn(arguments: &[&str], plan: &Plan, output: Stdio) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("hushwire")
        .arg("hand-over-gossip")
        .arg(serde_json::to_string(plan)?)
        .args(arguments);
    kill_on_parent_exit(command.stdin(Stdio::null()).stdout(output)).spawn()
}
