//! Looks for a live cluster that `strict` splits, while `hushwire reload` goes on.

use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use crate::alertmanager::find_member::candidates;
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::readiness::live::split::find_split;

/// How long `systemctl reload` waits for the check for a live cluster, once the reload itself is
/// done. systemd gives the whole command 10 s.
const WARNING_TIMEOUT: Duration = Duration::from_secs(3);

/// A warning that is computed in a background thread, so that a hung Alertmanager cannot block a
/// reload.
pub(super) struct PendingWarning(Receiver<Option<String>>);

impl PendingWarning {
    /// Starts the check in a thread. It skips containers that are only guessed to be the member,
    /// because `strict` does not affect them.
    pub(super) fn start(config: &Config, deployment: &Deployment) -> Self {
        let (sender, receiver) = mpsc::channel();
        if config.is_strict() {
            let config = config.clone();
            let deployment = deployment.clone();
            // If the thread cannot be started, the reload goes on without the warning.
            let _ = thread::Builder::new().spawn(move || {
                let mut candidates = candidates(&config);
                candidates.retain(|candidate| !candidate.is_guess);
                sender.send(
                    find_split(&candidates, &config, &deployment).map(|split| split.warning()),
                )
            });
        }
        Self(receiver)
    }

    /// Waits for the check, and returns its warning. Under systemd, the wait is limited, because
    /// exceeding systemd's timeout would fail the reload.
    pub(super) fn finish(self) -> Option<String> {
        #[expect(
            clippy::disallowed_methods,
            reason = "systemd sets it for ExecReload=, and nothing else reads it"
        )]
        let has_deadline = std::env::var_os("MAINPID").is_some();
        if has_deadline {
            self.0.recv_timeout(WARNING_TIMEOUT).ok()?
        } else {
            self.0.recv().ok()?
        }
    }
}
