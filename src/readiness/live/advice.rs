//! Words the next step for a live cluster outside the overlay.

use super::verdict::{Exception, Outside};
use crate::alertmanager::find_member::{Candidate, candidates};
use crate::alertmanager::local_member::{LocalMember, Trust};
use crate::config::model::Config;
use crate::deployment::{Advice, Deployment};
use crate::pages::MIGRATION_PAGE;
use crate::text;

/// How to proceed with a live cluster.
pub(crate) enum NextStep {
    /// Advice for this machine's member, which is in a live cluster.
    Member(String),
    /// Advice about a container that is in a live cluster, but may belong to another team. This
    /// advice may be appended to a finding's own fix, and must never replace that fix.
    Guess(String),
}

impl Exception {
    /// Describes the exception, and the first step to take. `unit` is the service's name, or a
    /// placeholder, for the suggested command.
    pub(crate) fn advice(self, unit: &str, deployment: &Deployment) -> String {
        let quick = quick_restart();
        match self {
            Self::Tls => format!("It gossips over TLS, so it needs {quick}"),
            Self::Proxy => format!(
                "It gossips through a proxy, and either listens on loopback or leaves the host's gossip port to \
                 that proxy. So it needs {quick}"
            ),
            Self::OtherPort(port) => format!(
                "It gossips on port {port}. In your copy of the configuration, set `port = {port}` in [gossip], \
                 allow it in [filter], and roll the file out; see \"Another gossip port\" in {MIGRATION_PAGE}"
            ),
            Self::OneAddress(ip) => {
                let on_host = format!(
                    "run `hushwire attach {unit} --migrate listen` on one machine at a time, or give \
                     a container's launcher that option, and run `hushwire wait --next` after each"
                );
                format!(
                    "It listens only on {ip}, where the tunnel does not reach it. So it needs {quick}. For a \
                     rolling restart instead, first {}",
                    Advice::ListenEverywhere.or(deployment, on_host)
                )
            }
        }
    }
}

/// Names the procedure, and its guide, for members that cannot move by a rolling restart.
pub(crate) fn quick_restart() -> String {
    format!("the quick restart; see \"All at once\" in {MIGRATION_PAGE}")
}

/// Returns the extra advice for a rolling restart of members that gossip through proxies.
pub(crate) fn proxy_advice() -> String {
    format!(
        "During this rolling restart, keep the proxies on the hosts running until the last member has moved; see \
         \"Behind HAProxy and socat\" in {MIGRATION_PAGE}"
    )
}

/// Returns how to proceed if an Alertmanager of this machine is in a live cluster, and no
/// Alertmanager of this machine is on the overlay.
///
/// `fix` returns the instructions for adding the launcher to this machine's member.
pub(crate) fn next_step(
    config: &Config,
    deployment: &Deployment,
    fix: impl Fn() -> String,
) -> Option<NextStep> {
    candidates(config).into_iter().find_map(|Candidate { process, is_guess }| {
        let member = LocalMember::of_process(process, Trust::Guess, Some(config))?;
        let outside = Outside::of(&member, config)?;
        if outside.others.is_empty() || member.is_cut_off() {
            return None;
        }

        let finding = format!("is in a live cluster with {}, outside the overlay", text::list(&outside.others));
        Some(match (process.container(), outside.exception) {
            (Some((_, id)), _) if is_guess => NextStep::Guess(format!(
                "The Alertmanager in container {id:.12} {finding}. If that is this machine's member, follow \
                 {MIGRATION_PAGE} instead"
            )),
            (_, Some(exception)) => {
                NextStep::Member(format!("Alertmanager {finding}. {}", exception.advice("UNIT", deployment)))
            }
            (_, None) => {
                let proxies = if outside.is_proxied { proxy_advice() + ". " } else { String::new() };
                NextStep::Member(format!(
                    "Alertmanager {finding}. Move its members one after the other, with \
                     `hushwire wait --joined` before each, and `hushwire wait --next` after it. {proxies}Here, {}",
                    fix()
                ))
            }
        })
    })
}
