//! A live cluster moves to hushwire as Ansible's `switch.yml` does it, and back again: all members
//! but one stop, that one restarts, and the others follow. The old transports are those of
//! [`crate::rollout::migration`].

use crate::rollout::alerts::{Alerts, CONFIGURATION};
use crate::rollout::old_cluster::{
    behind_forwarders, forwarders, plaintext, tls_flag_for, wait_until_ready,
};
use crate::support::alertmanager::{Alertmanager, SIGNATURE, members};
use crate::support::capture::Capture;
use crate::support::doctor::{assert_says, failures};
use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{GOSSIP_ONLY, Identity, PORT, Tunnel, shared_file};
use crate::support::{Scratch, random_text, seconds, wait_for};

/// The seconds after which Prometheus sends a firing alert again.
const RESEND_INTERVAL: usize = 60;
/// The certificates of a cluster from before hushwire have no overlay address.
const UNDERLAY: &str = "IP:192.0.2.1,IP:192.0.2.2";
/// The metric that is checked after each start.
const MEMBERS: &str = "alertmanager_cluster_members";

#[test]
fn each_alert_is_notified_once_in_a_switch_from_tls() {
    let scratch = Scratch::new("tls");
    switch(&Lab::new(2), &with_tls(&scratch), &plaintext("listen"), ());
}

#[test]
fn each_alert_is_notified_once_in_a_switch_back_to_tls() {
    let scratch = Scratch::new("tls");
    switch_back(&Lab::new(2), &with_tls(&scratch), || ());
}

#[test]
fn each_alert_is_notified_once_in_a_switch_from_haproxy_and_socat() {
    let (lab, flags) = (Lab::new(2), behind_forwarders());
    switch(&lab, &flags, &flags, all_forwarders(&lab));
}

#[test]
fn each_alert_is_notified_once_in_a_switch_back_to_haproxy_and_socat() {
    let lab = Lab::new(2);
    switch_back(&lab, &behind_forwarders(), || all_forwarders(&lab));
}

#[test]
fn member_that_keeps_its_tls_flag_notifies_alone_and_the_checks_show_it() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("tls"));
    let (overlay, tls) = (Overlay::start(&lab), [tls_flag_for(&scratch, UNDERLAY)]);
    overlay.set_strict(true);
    Alerts::watch(&lab, 2, |alerts| {
        let mut first = overlay.member(0, &tls);
        alerts.fire();
        let mut second = overlay.member(1, &tls);
        overlay.assert_apart([&first, &second], "Missing member", "both gossip over TLS");
        first.restart_through(&overlay.tunnels[0].launcher(&[]), &[]);
        second.restart_through(&overlay.tunnels[1].launcher(&[]), &tls);
        let words = "only the Alertmanager of this machine gossips over TLS";
        overlay.assert_apart([&first, &second], "Missing member", words);
        second.restart_through(&overlay.tunnels[1].launcher(&[]), &[]);
        second.wait_for_members(&members(2, Family::V4), seconds(60));
    });
}

#[test]
fn member_notifies_alone_until_a_proxy_releases_the_gossip_port() {
    let lab = Lab::new(2);
    let overlay = Overlay::start(&lab);
    overlay.set_strict(true);
    let proxy =
        lab.machine(2).start("socat", &["TCP4-LISTEN:9094,fork,reuseaddr", "TCP4:127.0.0.1:8084"]);
    wait_for("the proxy to listen", seconds(10), || {
        lab.machine(2).run("ss", &["-Hltn", "sport = 9094"]).contains(":9094").then_some(())
    });
    Alerts::watch(&lab, 2, |alerts| {
        let first = overlay.member(0, &[]);
        alerts.fire();
        let second = overlay.member(1, &[]);
        overlay.assert_apart([&first, &second], "Gossip port", "✗ socat (PID");
        drop(proxy);
        first.wait_for_members(&members(2, Family::V4), seconds(60));
    });
}

fn with_tls(scratch: &Scratch) -> [Vec<String>; 2] {
    let tls = tls_flag_for(scratch, UNDERLAY);
    plaintext("listen").map(|flags| [flags, vec![tls.clone()]].concat())
}

fn all_forwarders(lab: &Lab) -> impl Sized {
    [(1, 2), (2, 1)].map(|(own, peer)| forwarders(lab.machine(own), peer))
}

/// Switches two members from their `old` flags and transport to the launcher, which gets their
/// `new` flags.
fn switch(lab: &Lab, old: &[Vec<String>; 2], new: &[Vec<String>; 2], transport: impl Sized) {
    Alerts::watch_with(lab, 2, RESEND_INTERVAL, |alerts| {
        let start = |index: usize| {
            Alertmanager::start_with(lab.machine(index + 1), CONFIGURATION, &old[index])
        };
        let mut cluster = Cluster::form([start(0), start(1)], alerts);
        let overlay = Overlay::start(lab);
        cluster.stop(1);
        overlay.set_strict(true);
        drop(transport);
        cluster.stop(0);
        let capture = Capture::start(lab.machine(1), "eth0");
        cluster.start(&[0, 1].map(|index| overlay.tunnels[index].launcher(&[])), new);
        alerts.assert_notified_once();
        let captured = capture.stop();
        assert_eq!(captured.count(SIGNATURE), 0);
        assert!(captured.datagrams.iter().all(|datagram| datagram.destination_port == PORT));
        assert!(!captured.datagrams.is_empty(), "the capture sees nothing");
        for (member, tunnel) in cluster.members.iter().zip(&overlay.tunnels) {
            assert_eq!(member.cluster().1, members(2, Family::V4));
            assert_eq!(failures(&tunnel.hushwire("doctor", &[])), [""; 0]);
        }
    });
}

/// Switches two members from the overlay to their `old` flags and transport.
fn switch_back<T>(lab: &Lab, old: &[Vec<String>; 2], start_transport: impl FnOnce() -> T) {
    let overlay = Overlay::start(lab);
    overlay.set_strict(true);
    Alerts::watch_with(lab, 2, RESEND_INTERVAL, |alerts| {
        let mut cluster = Cluster::form([0, 1].map(|index| overlay.member(index, &[])), alerts);
        cluster.stop(1);
        overlay.set_strict(false);
        let _transport = start_transport();
        cluster.stop(0);
        cluster.start(&[vec![], vec![]], old);
        alerts.assert_notified_once();
    });
}

/// Two members, with all silences that were made on either.
struct Cluster<'test> {
    members: [Alertmanager<'test>; 2],
    silences: Vec<String>,
    alerts: &'test Alerts,
}

impl<'test> Cluster<'test> {
    /// Waits for the cluster, and lets alerts fire.
    fn form(members: [Alertmanager<'test>; 2], alerts: &'test Alerts) -> Self {
        wait_until_ready(&members);
        let mut cluster = Self { members, silences: Vec::new(), alerts };
        cluster.share_silences();
        alerts.fire();
        cluster
    }

    /// Stops a member. The last one has a silence that only its storage keeps.
    fn stop(&mut self, index: usize) {
        if index == 0 {
            self.silences.push(self.members[0].silence("while it runs alone"));
        }
        self.alerts.wait_for_notifications();
        self.members[index].process().terminate(seconds(30));
    }

    /// Starts the members one at a time.
    fn start(&mut self, launchers: &[Vec<String>; 2], flags: &[Vec<String>; 2]) {
        self.members[0].restart_through(&launchers[0], &flags[0]);
        self.members[1].restart_through(&launchers[1], &flags[1]);
        wait_until_ready(&self.members);
        assert_eq!(self.members[1].metric(MEMBERS), 2.0);
        self.share_silences();
    }

    /// Makes a silence on each member, and waits until both have all.
    fn share_silences(&mut self) {
        // A small silence travels by UDP, and a large one by TCP.
        for (member, len) in self.members.iter().zip([10, 2000]) {
            self.silences.push(member.silence(&random_text(len)));
        }
        for member in &self.members {
            for id in &self.silences {
                member.wait_for_silence(id, seconds(90));
            }
        }
    }
}

/// hushwire on both machines.
struct Overlay<'lab> {
    identities: Vec<Identity>,
    tunnels: Vec<Tunnel<'lab>>,
}

impl<'lab> Overlay<'lab> {
    /// Starts it without `strict`.
    fn start(lab: &'lab Lab) -> Self {
        let identities = Identity::all(2, Family::V4, &[Family::V4]);
        Self { tunnels: Tunnel::start_all(lab, &identities), identities }
    }

    fn set_strict(&self, is_on: bool) {
        let strict = if is_on { "strict = \"root\"" } else { "strict = false" };
        for tunnel in &self.tunnels {
            tunnel.write_config(&shared_file(&format!("{GOSSIP_ONLY}{strict}"), &self.identities));
            assert!(tunnel.hushwire("reload", &[]).status.success());
        }
    }

    fn member(&self, index: usize, flags: &[String]) -> Alertmanager<'lab> {
        let tunnel = &self.tunnels[index];
        Alertmanager::start_through(tunnel.machine(), &tunnel.launcher(&[]), CONFIGURATION, flags)
    }

    /// Asserts that both members notify, and that the member count shows it. `doctor` on the
    /// second machine must report only this cause, with these words.
    #[track_caller]
    fn assert_apart(&self, members: [&Alertmanager<'_>; 2], cause: &str, words: &str) {
        for member in members {
            wait_for("a notification", seconds(60), || {
                (member.metric("alertmanager_notifications_total") > 0.0).then_some(())
            });
            // With its gossip port closed, a member lacks the metric.
            assert!(member.try_metric(MEMBERS).is_none_or(|count| count < 2.0));
        }
        let output = self.tunnels[1].hushwire("doctor", &[]);
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(failures(&output), [format!("Alertmanager: {cause}")], "{text}");
        assert_says(&text, words);
    }
}
