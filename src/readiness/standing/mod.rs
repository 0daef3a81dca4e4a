//! Determines the state of this machine's member: absent, alone, in a live cluster outside the
//! overlay, or on the overlay.
//!
//! Automation uses the result to decide whether to turn `strict` on, and no running hushwire is
//! needed for it. A wrong result would split a live cluster, so a state that cannot be observed is
//! an error.

pub(crate) mod verdict;

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::survey::Survey;
use crate::alertmanager::target::{PollError, Target};
use crate::config::model::Config;
use verdict::{Standing, State, Unclear};

/// How long we wait for a member to start. The member may wait 30 s for the interface, and then for
/// peers that do not answer.
const START_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a member with configured peers must stay alone before we report it as alone.
/// Alertmanager dials a missing peer again after 15 s at the latest.
const ALONE_THRESHOLD: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Polls the member until its state is known, and also returns its process. `config.path` must be
/// the configuration file that hushwire's service uses.
#[expect(clippy::disallowed_methods, reason = "it measures two timeouts")]
pub(crate) fn observe(
    target: &Target<'_>,
    config: &Config,
) -> Result<(Standing, Option<Process>), String> {
    if !config.interface.has_alertmanager {
        return Ok(Default::default());
    }

    let trust = if matches!(target, Target::Any) { Trust::Guess } else { Trust::Member };
    let started = Instant::now();
    let mut alone_since = None;
    loop {
        let polled = target.find(&config.path).and_then(|process| {
            let standing = process.map(|process| poll(process, trust, config)).transpose()?;
            Ok((standing.unwrap_or_default(), process))
        });
        match polled {
            Ok((standing, Some(process))) if may_yet_join(&standing, process) => {
                if alone_since.get_or_insert_with(Instant::now).elapsed() >= ALONE_THRESHOLD {
                    return Ok((standing, Some(process)));
                }
            }
            Ok(observed) => return Ok(observed),
            Err(PollError::Transient(_)) if started.elapsed() < START_TIMEOUT => {}
            Err(PollError::Transient(cause) | PollError::Permanent(cause)) => return Err(cause),
        }
        sleep(POLL_INTERVAL);
    }
}

fn poll(process: Process, trust: Trust, config: &Config) -> Result<Standing, PollError> {
    let judge = || {
        let local = LocalMember::of_started(process, trust, Some(config))?;
        let peers = match local.gossip.is_some() && local.gossip == config.own_gossip() {
            true => process.in_its_netns(|| Survey::of_peers(config, &process.flags().label()))?,
            false => Survey::default(),
        };
        Some(Standing::of(&local, &peers, config))
    };
    judge().unwrap_or(Err(Unclear::Local)).map_err(|unclear| {
        PollError::Transient(match unclear {
            Unclear::Local => format!("{} does not answer; repair or stop it", process.describe()),
            Unclear::Peer(name) => format!(
                "the Alertmanager on {name} does not answer, and may be outside the overlay; repair or stop it"
            ),
        })
    })
}

/// Returns true if the member may be alone only for a moment: its cluster flaps, or the launcher is
/// about to restart it.
fn may_yet_join(standing: &Standing, process: Process) -> bool {
    standing.state == State::Alone
        && (!process.flags().peers().is_empty() || process.launch_mode() == Some(LaunchMode::Alone))
}
