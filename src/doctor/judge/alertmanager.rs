//! The Alertmanager section of the report, and the rules for where the gossip port is open.

use super::check::{Check, THIS_MACHINE};
use super::supervisor::ROLLING_STEP;
use super::{containers, files, launcher, members, paging, strays, timers};
use crate::alertmanager::container::{LAUNCHER, LAUNCHER_DIRECTORY};
use crate::config::model::Config;
use crate::deployment::Deployment;
use crate::doctor::facts::alertmanager::{ExpectedMember, Launch, Listening, OpenPort, State};
use crate::doctor::facts::{Facts, Observations};
use crate::health::cause::{Cause, Context};
use crate::readiness::live::advice::NextStep;

pub(super) fn checks(facts: &Facts, seen: &Observations) -> Vec<Check> {
    let alertmanager = &seen.alertmanager;
    let mut checks = match (&alertmanager.member, &facts.config) {
        (Some(member), Some(config)) => Section { facts, config, seen, member }.checks(),
        _ => alertmanager.launch.iter().map(|launch| launch_failure(facts, seen, launch)).collect(),
    };
    if let Some(reason) = alertmanager.netns_error {
        checks.push(Check::skipped(format!("not checked: {reason}")));
    }
    checks.extend(containers::outside_overlay(facts, seen));
    checks.extend(strays::checks(facts, alertmanager));
    checks
}

fn launch_failure(facts: &Facts, seen: &Observations, launch: &Launch) -> Check {
    match launch {
        Launch::Refused { message, fix } => Check::diagnosed(Cause::Migration, message, fix),
        Launch::Migrating(step) => Check::failed_here(Cause::Migration, step.name()),
        Launch::Alone { fix } => {
            let failure = Check::failed_here(Cause::RunningAlone, "")
                .with_footnote(containers::candidates_hint(facts, &seen.containers));
            match fix {
                Some(fix) => failure.with_fix(fix),
                None => failure,
            }
        }
    }
}

/// The input of the rules for a member that is expected to work.
struct Section<'a> {
    facts: &'a Facts,
    config: &'a Config,
    seen: &'a Observations,
    member: &'a ExpectedMember,
}

impl Section<'_> {
    fn checks(&self) -> Vec<Check> {
        let mut checks = match &self.member.state {
            State::PortHeld { message, fix } => {
                return vec![Check::diagnosed(Cause::PortInUse, message, fix)];
            }
            State::Absent(next_step) => vec![self.not_listening(next_step.as_ref())],
            State::Hung => vec![Check::failed_here(Cause::Hung, "")],
            State::Listening(listening) => self.listening_checks(listening),
        };
        if self.runs_alone() {
            checks.push(Check::warning(Cause::NoOtherMember, ""));
        }
        checks
    }

    /// Returns the single failure for a member that does not listen on the overlay.
    fn not_listening(&self, next_step: Option<&NextStep>) -> Check {
        // Report the launcher's outcome, unless it is `Migrating` during a sidecar's first deploy,
        // for which `open_port_failure` has better advice. A sidecar sees this outcome only if it
        // shares the member's PID namespace.
        if let Some(launch) = &self.seen.alertmanager.launch
            && !(matches!(launch, Launch::Migrating(_)) && self.may_be_first_deploy())
        {
            return launch_failure(self.facts, self.seen, launch);
        }

        let (failure, candidates) = match self.member.open_ports.first() {
            Some(port) => (self.open_port_failure(port), None),
            None => (
                Check::failed_here(
                    Cause::NoAlertmanager,
                    &self.member.expected_address.to_string(),
                )
                .with_fix(self.launcher_fix()),
                containers::candidates_hint(self.facts, &self.seen.containers),
            ),
        };
        let failure = match &self.seen.alertmanager.api_port_holder {
            Some(holder) => failure.with_prefix(&format!(
                "{holder}, and Alertmanager exits if the port of its API is taken: free that port, or \
                 choose another one with --web.listen-address. Otherwise, "
            )),
            None => failure,
        };
        match next_step {
            Some(NextStep::Member(step)) => failure.with_fix(step),
            Some(NextStep::Guess(guess)) => failure.with_footnote(Some(guess.clone())),
            None => failure,
        }
        .with_footnote(candidates)
    }

    fn listening_checks(&self, listening: &Listening) -> Vec<Check> {
        let Self { facts, config, seen, member } = *self;
        let mut checks = vec![match member.open_ports.first() {
            Some(port) => self.open_port_failure(port),
            None => Check::passed(format!(
                "it listens on {}, and nowhere outside the overlay",
                member.expected_address
            )),
        }];

        checks.extend(seen.gossip.slow_peer.iter().map(|peer| timers::latency(member, peer)));
        if let Some(observed_timers) = &listening.timers {
            checks.extend(timers::checks(&facts.deployment, member, observed_timers));
        }
        if let Some(address) = member.wrong_address(config) {
            checks.push(Check::failed_here(Cause::AdvertisedAddress, &address.to_string()));
        }
        checks.extend(members::checks(facts, config, seen, member));

        checks.extend(strays::strict(facts, &seen.alertmanager.strict));

        checks.extend(listening.has_launcher_mismatch.then(launcher_mismatch));
        checks.extend(paging::checks(&facts.deployment, config, member, listening));
        let own_files = seen.supervisor.as_ref().map_or(&listening.files, |run| &run.files);
        checks.extend(files::refused_reload(listening, own_files));
        checks.extend(files::checks(&listening.files, false));
        checks
    }

    /// Returns the failure for a gossip port that is open outside the overlay.
    fn open_port_failure(&self, open: &OpenPort) -> Check {
        let Self { config, member, .. } = *self;
        let program = open.program.as_deref().unwrap_or("a program");
        let address = open.address;
        let is_listening = member.listening().is_some();

        if let Some(peer) =
            config.peers.iter().find(|peer| config.address_of(peer) == Some(address.ip()))
        {
            // The listener has a peer's overlay address, as happens if two machines have swapped
            // keys.
            let context = Context {
                machine: THIS_MACHINE,
                peer: peer.name.as_deref().unwrap_or("a peer"),
                detail: &format!("{program} listens on {}", address.ip()),
            };
            let fix =
                format!("{}. Otherwise, {}", Cause::PeerAddress.fix(context), self.launcher_fix());
            return Check::failed(Cause::PeerAddress, context).with_fix(fix);
        }
        if open.is_address_gone && !is_listening {
            return Check::failed_here(Cause::OutdatedAddress, &address.to_string());
        }

        let is_gossip_port = address.port() == member.expected_address.port();
        let effect = if open.is_cut_off {
            ", and strict keeps it out of every cluster"
        } else if member.is_in_container() && !is_listening {
            ", outside the overlay"
        } else if is_gossip_port && is_listening {
            ": if it forwards to Alertmanager, hosts other than peers can join the cluster"
        } else {
            ", so hosts other than peers can join the cluster"
        };
        let detail = &format!("{program} listens on {address}{effect}");
        let failure = Check::failed_here(Cause::OpenPort, detail);

        if !is_gossip_port {
            // A process on another port belongs to another cluster, and needs no launcher.
            let mut wanted_address = member.expected_address;
            wanted_address.set_port(address.port());
            failure.with_fix(format!("let it listen on {wanted_address} alone"))
        } else if let Some(fix) = containers::unpublish_fix(self.facts, &self.seen.containers) {
            failure.with_fix(fix)
        } else if is_listening {
            failure
        } else if self.may_be_first_deploy() {
            Check::failed_here(Cause::OpenForFirstDeploy, detail).with_fix(format!(
                "with --migrate=listen, this is normal: once all members have a \
                 tunnel, {ROLLING_STEP}. Otherwise, {}",
                self.launcher_fix()
            ))
        } else {
            failure.with_fix(self.launcher_fix())
        }
    }

    /// Returns true if, to a sidecar, this looks like the first deploy of a live cluster: the
    /// member listens on all addresses, and `strict` is off. A sidecar cannot see whether the
    /// launcher has `--migrate=listen`.
    fn may_be_first_deploy(&self) -> bool {
        self.facts.deployment == Deployment::Sidecar
            && !self.config.is_strict()
            && self.member.bound_address.is_some_and(|address| address.ip().is_unspecified())
    }

    /// Returns true if Alertmanager lists only itself, although the configuration has other
    /// members.
    fn runs_alone(&self) -> bool {
        self.config.member_count() > 1
            && self.member.member_list.as_ref().is_some_and(|listed| listed.len() == 1)
    }

    fn launcher_fix(&self) -> String {
        launcher::fix(&self.facts.deployment, &self.member.starter)
    }
}

fn launcher_mismatch() -> Check {
    let message = format!(
        "its copy of the launcher, {LAUNCHER}, differs from this hushwire, as after an upgrade"
    );
    Check::note(message).with_fix(format!(
        "run `hushwire install-launcher {LAUNCHER_DIRECTORY}`; the container uses the new copy \
         from its next start"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::scene::{Findings, Scene, address, after, listed};
    use super::*;
    use crate::alertmanager::flags::Migration;
    use crate::config::strict::Strict;
    use crate::doctor::facts::alertmanager::{ContainerStart, Starter, StrayState};
    use crate::doctor::facts::host::ContainerId;
    use crate::doctor::finding::Verdict::{Failed, Warning};

    fn moved_to(open: Option<&str>, change: impl FnOnce(&mut Scene)) -> Findings {
        after(|scene| {
            scene.move_member_to(open);
            change(scene);
        })
    }

    #[test]
    fn absent_member_gets_the_fix_for_what_starts_it() {
        let in_container = Starter::Container;
        let id = ContainerId { engine: "docker", id: "1e5".into() };
        let attach_target = "docker:am".into();
        for (starter, fix) in [
            (Starter::Unknown, "run `hushwire attach UNIT`"),
            (Starter::Known("restart am.service".into()), "restart am.service"),
            (in_container(ContainerStart::Wrapped("edit start.sh".into())), "edit start.sh"),
            (
                in_container(ContainerStart::WithoutLauncher { attach_target }),
                "`hushwire attach docker:am` prints",
            ),
            (in_container(ContainerStart::WithLauncher(id)), "`docker restart 1e5`"),
            (in_container(ContainerStart::Empty), "read the container's log"),
        ] {
            moved_to(None, |scene| scene.member().starter = starter)
                .fails(Cause::NoAlertmanager, fix);
        }
    }

    #[test]
    fn launcher_explains_why_the_member_is_not_on_the_overlay() {
        let refused = Launch::Refused { message: "old flags".into(), fix: "free the port".into() };
        for (launch, cause, words) in [
            (Launch::Alone { fix: None }, Cause::RunningAlone, "its log has the reason"),
            (Launch::Alone { fix: Some("restart it".into()) }, Cause::RunningAlone, "restart it"),
            (Launch::Migrating(Migration::Listen), Cause::Migration, "--migrate listen"),
            (refused, Cause::Migration, "old flags\nfree the port"),
        ] {
            moved_to(None, |scene| scene.seen.alertmanager.launch = Some(launch))
                .fails(cause, words);
        }
    }

    #[test]
    fn open_port_says_who_can_join() {
        moved_to(Some("[::]:9094"), |_| ())
            .fails(Cause::OpenPort, "so hosts other than peers can join");
        moved_to(None, |scene| scene.open_port("alertmanager", "[::]:9094").is_cut_off = true)
            .fails(Cause::OpenPort, "strict keeps it out of every cluster");
        after(|scene| _ = scene.open_port("haproxy", "192.0.2.1:9094"))
            .fails(Cause::OpenPort, "haproxy listens on 192.0.2.1:9094: if it forwards");
    }

    #[test]
    fn listener_on_a_wrong_overlay_address_is_no_open_port() {
        moved_to(Some("10.99.0.2:9094"), |_| ())
            .fails(Cause::PeerAddress, "the address of machine2");
        moved_to(None, |scene| {
            scene.open_port("alertmanager", "10.98.0.1:9094").is_address_gone = true
        })
        .fails(Cause::OutdatedAddress, "no longer has");
    }

    #[test]
    fn member_that_cannot_work_has_a_single_failure() {
        after(|scene| scene.member().state = State::Hung).fails(Cause::Hung, "too many open files");
        after(|scene| {
            scene.member().state =
                State::PortHeld { message: "kafka".into(), fix: "move it".into() }
        })
        .fails(Cause::PortInUse, "kafka\nmove it");
    }

    #[test]
    fn live_cluster_is_one_failure_with_the_next_step() {
        moved_to(Some("[::]:9094"), |scene| {
            scene.member().state = State::Absent(Some(NextStep::Member("move them".into())));
            scene.add_stray("192.0.2.2:9094", StrayState::Live);
        })
        .fails(Cause::OpenPort, "; still in plaintext: machine2\nmove them");
    }

    #[test]
    fn guess_about_a_container_never_replaces_the_fix() {
        moved_to(None, |scene| {
            scene.member().state = State::Absent(Some(NextStep::Guess("If so".into())))
        })
        .fails(Cause::NoAlertmanager, "`hushwire exec`\nIf so");
    }

    #[test]
    fn own_member_outside_the_overlay_is_mentioned_with_its_cause() {
        after(|scene| {
            scene.member().advertised_address = Some(address("192.0.2.1:9094"));
            scene.add_stray("192.0.2.1:9094", StrayState::Live);
        })
        .fails(Cause::AdvertisedAddress, "it advertises 192.0.2.1:9094; member 192.0.2.1:9094");
    }

    #[test]
    fn sidecar_takes_a_member_on_all_addresses_for_a_first_deploy() {
        moved_to(Some("[::]:9094"), |scene| {
            scene.facts.deployment = Deployment::Sidecar;
            scene.config().strict = Strict::Off;
            scene.cut_tunnel();
            scene.change_peer(|peer| peer.last_heard = None);
            scene.add_stray("192.0.2.2:9094", StrayState::Live);
        })
        .are(&[Warning(Cause::Silent), Failed(Cause::OpenForFirstDeploy)]);
    }

    #[test]
    fn member_that_lists_only_itself_gets_a_warning() {
        after(|scene| scene.member().member_list = listed(&["10.99.0.1:9094"]))
            .warns(Cause::NoOtherMember, "runs alone");
    }

    #[test]
    fn what_cannot_be_judged_is_not_passed() {
        after(|scene| scene.listening().has_launcher_mismatch = true)
            .notes("`hushwire install-launcher");
        after(|scene| {
            scene.seen.alertmanager.member = None;
            scene.seen.alertmanager.netns_error = Some("run this as root");
        })
        .skips("Alertmanager: not checked: run this as root");
    }
}
