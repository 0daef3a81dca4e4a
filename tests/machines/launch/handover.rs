//! The launcher in a StatefulSet's pod exchanges the state with the pods outside its cluster, and
//! with no other. The sidecar's startup probe waits for that state.
//!
//! Machine N is the pod `alertmanager-main-(N-1)`. scripts/kubernetes.sh tests whole rollouts.

use std::assert_matches;
use std::fs;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::support::alertmanager::{CONFIGURATION, SIGNATURE, labels};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab};
use crate::support::machine::{Machine, filter};
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, http, seconds, wait_for};

const CLUSTERED: &str = "--cluster.listen-address=0.0.0.0:9094";
/// The flags that the operator gives a single replica.
const SINGLE: [&str; 2] =
    ["--cluster.listen-address=", "--cluster.peer=alertmanager-main-0.pods:9094"];
const OPERATOR_LABEL: &str = "--cluster.label=alerting/main";
const NEW_LABEL: &str = "--cluster.label=hushwire";
const CLOSED_API: &str = "iifname eth0 tcp dport 9093 drop";
const EXPORT: &str = "Export and import the silences";
const NOTHING: &str = "no silences are exchanged";
const PASSWORD: &str =
    "basic_auth_users: {a: '$2y$10$X0h1gDsPszWURQaxFh.zoubFi6DXncSjhoQNJgRrnGs7EsimhC7zG'}";
const COMMENT: &str = "comment-of-the-silence";

/// An Alertmanager in a pod, without a volume.
struct Pod<'lab> {
    machine: &'lab Machine,
    process: Process,
    scratch: Scratch,
}

impl<'lab> Pod<'lab> {
    fn plain(lab: &'lab Lab, number: usize, flags: &[&str]) -> Self {
        let advertise = format!("--cluster.advertise-address=192.0.2.{number}:9094");
        Self::start(lab, number, &[], &[flags, &[&advertise]].concat())
    }

    fn launched(lab: &'lab Lab, number: usize, tunnel: &Tunnel<'_>, flags: &[&str]) -> Self {
        Self::start(lab, number, &tunnel.launcher(&["--wait=30"]), flags)
    }

    fn start(lab: &'lab Lab, number: usize, launcher: &[String], flags: &[&str]) -> Self {
        let (machine, scratch) = (lab.machine(number), Scratch::new("pod"));
        let host = |n| format!("192.0.2.{n} alertmanager-main-{}.pods.alerting\n", n - 1);
        let hosts: String = (1..=3).map(host).collect();
        for (name, text) in [("hosts", &*hosts), ("alertmanager.yml", CONFIGURATION), ("web", "")] {
            fs::write(scratch.path().join(name), text).expect("cannot write a file");
        }
        let script = format!(
            "cd {}; hostname alertmanager-main-{}; mount --bind hosts /etc/hosts
            export KUBERNETES_SERVICE_HOST=127.0.0.1; exec \"$@\"",
            scratch.path().display(),
            number - 1
        );
        let mut words = vec!["--uts", "--mount", "sh", "-ec", &script, "sh"];
        words.extend(launcher.iter().map(String::as_str));
        words.extend(["prometheus-alertmanager", "--config.file=alertmanager.yml"]);
        words.extend(["--storage.path=data"].iter().chain(flags));

        let mut pod = Self { machine, process: machine.start("unshare", &words), scratch };
        wait_for("Alertmanager to answer", seconds(60), || {
            assert_eq!(pod.process.ended(), None, "{}", pod.process.log());
            pod.request("GET", "/-/ready", "")
        });
        pod
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
        let api = SocketAddr::from(([127, 0, 0, 1], 9093));
        http::request(self.machine, api, method, path, body).ok()
    }

    /// Adds a silence with each kind of matcher.
    fn silence(&self) {
        self.silence_until("2100-01-01T00:00:00.123Z");
    }

    fn silence_until(&self, end: &str) {
        let matchers = [(false, true), (true, true), (false, false), (true, false)].map(
            |(regex, equal)| json!({"name": "a", "value": "ü|b", "isRegex": regex, "isEqual": equal}),
        );
        let silence = json!({
            "matchers": matchers,
            "startsAt": "2020-01-01T00:00:00Z",
            "endsAt": end,
            "createdBy": "test",
            "comment": COMMENT,
            "annotations": {"ticket": "7"},
        });
        let answer = self.request("POST", "/api/v2/silences", &silence.to_string());
        assert_matches!(answer, Some((200, _)));
    }

    fn expire_first_silence(&self) {
        let id = self.silences()[0]["id"].as_str().expect("an id").to_owned();
        self.request("DELETE", &format!("/api/v2/silence/{id}"), "");
    }

    fn silences(&self) -> Vec<Value> {
        let (_, body) = self.request("GET", "/api/v2/silences", "").expect("an answer");
        let mut silences: Vec<Value> = serde_json::from_str(&body).expect(&body);
        silences.sort_by_key(|silence| silence["id"].to_string());
        silences
    }

    #[track_caller]
    fn wait_for_silences(&self, expected: &[Value]) {
        assert!(!expected.is_empty());
        wait_for("equal silences", seconds(60), || (self.silences() == expected).then_some(()));
    }

    /// Waits until the launcher has no other child than Alertmanager.
    fn wait_for_end_of_taking(&self) {
        let has_ended = || (self.process.with_children().len() == 2).then_some(());
        wait_for("the launcher's second child to exit", seconds(120), has_ended);
    }

    /// Kills the launcher's child that has this word in its command line.
    fn kill_child(&self, word: &str) {
        let has_word = |pid: &u32| {
            fs::read_to_string(format!("/proc/{pid}/cmdline")).is_ok_and(|it| it.contains(word))
        };
        let child = self.process.with_children().into_iter().skip(1).find(has_word).expect(word);
        kill(Pid::from_raw(child.cast_signed()), Signal::SIGKILL).expect("cannot kill");
    }

    /// Stops the pod, and returns its log.
    fn stop(&mut self) -> String {
        assert_eq!(self.process.terminate(seconds(60)).0.code(), Some(0));
        self.process.log()
    }

    /// Runs the sidecar's startup probe. Returns its message if it fails.
    fn probe(&self) -> Result<(), String> {
        let target = format!("--target={}", self.process.with_children()[0]);
        let words = [&target, "--uts", "--mount", HUSHWIRE, "has-all-silences"];
        let output = self.machine.attempt("nsenter", &words);
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(message.lines().all(|line| line.len() <= 80), "{message}");
        if output.status.success() { Ok(()) } else { Err(message) }
    }

    /// Gives the API a password. Alertmanager reads that file for each request.
    fn protect(&self) {
        fs::write(self.scratch.path().join("web"), PASSWORD).expect("cannot write a file");
    }
}

/// Starts hushwire on a machine, with `strict`, as the chart does. Its only peer never comes.
fn tunnel(lab: &Lab, number: usize) -> Tunnel<'_> {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file(&format!("{GOSSIP_ONLY}strict = 0\n"), &identities);
    let mut tunnel = Tunnel::start(lab.machine(number), &identities[number - 1], &file);
    tunnel.wait_until_attached();
    tunnel
}

/// Starts hushwire on both machines, with this value of `strict`.
fn tunnels<'lab>(lab: &'lab Lab, strict: &str) -> [Tunnel<'lab>; 2] {
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let file = shared_file(&format!("{GOSSIP_ONLY}strict = {strict}\n"), &identities);
    let mut tunnels = [1, 2].map(|n| Tunnel::start(lab.machine(n), &identities[n - 1], &file));
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    tunnels
}

/// Panics if a capture has a state of the gossip port, or a silence of the API.
#[track_caller]
fn assert_no_state(capture: Capture) {
    let captured = capture.stop();
    assert_eq!([SIGNATURE, "UserStateLen", COMMENT].map(|text| captured.count(text)), [0; 3]);
}

#[test]
fn state_is_taken_from_a_plain_pod_and_given_to_its_successor() {
    let lab = Lab::new(2);
    let tunnel = tunnel(&lab, 2);
    // The label changes in both rollouts, if Alertmanager knows labels.
    for label in labels(lab.machine(1)) {
        let flags = [&[CLUSTERED], label].concat();
        let mut old = Pod::plain(&lab, 1, &flags);
        old.silence();
        let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
        new.wait_for_silences(&old.silences());
        old.silence();
        new.wait_for_silences(&old.silences());
        old.stop();

        let successor = Pod::plain(&lab, 1, &flags);
        new.silence();
        let silences = new.silences();
        assert!(new.stop().contains("gave the state to alertmanager-main-0.pods"));
        successor.wait_for_silences(&silences);
    }
}

#[test]
fn silences_of_a_single_replica_come_from_its_api_with_their_ids() {
    let lab = Lab::new(2);
    let old = Pod::plain(&lab, 1, &SINGLE);
    old.silence();
    old.silence();
    old.expire_first_silence();
    let (tunnel, capture) = (tunnel(&lab, 2), Capture::start(lab.machine(2), "eth0"));
    Pod::launched(&lab, 2, &tunnel, &[]).wait_for_silences(&old.silences());
    // The other tests rely on this.
    assert_ne!(capture.stop().count(COMMENT), 0);
}

#[test]
fn gossip_port_suffices_if_a_network_policy_closes_the_api_of_the_plain_pod() {
    let lab = Lab::new(2);
    filter(lab.machine(1), "input", CLOSED_API);
    let old = Pod::plain(&lab, 1, &[CLUSTERED]);
    old.silence();
    let tunnel = tunnel(&lab, 2);
    let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
    new.wait_for_silences(&old.silences());
    new.silence();
    let silences = new.silences();
    new.stop();
    old.wait_for_silences(&silences);
}

#[test]
#[ignore = "needs Alertmanager 0.26 or later: scripts/unstable.sh runs it"]
fn plain_pod_with_the_operators_label_is_found_behind_a_network_policy() {
    let lab = Lab::new(2);
    filter(lab.machine(1), "input", CLOSED_API);
    let old = Pod::plain(&lab, 1, &[CLUSTERED, OPERATOR_LABEL]);
    old.silence();
    let tunnel = tunnel(&lab, 2);
    let mut new = Pod::launched(&lab, 2, &tunnel, &[NEW_LABEL]);
    new.wait_for_silences(&old.silences());
    new.silence();
    let silences = new.silences();
    new.stop();
    old.wait_for_silences(&silences);
}

#[test]
#[ignore = "needs Alertmanager 0.26 or later: scripts/unstable.sh runs it"]
fn state_of_a_pod_with_another_label_passes_through_the_tunnel() {
    let lab = Lab::new(2);
    let tunnels = tunnels(&lab, "0");
    let capture = Capture::start(lab.machine(2), "eth0");
    for (label, rule) in [("--cluster.label=own", "accept"), (OPERATOR_LABEL, CLOSED_API)] {
        lab.machine(1).run("nft", &["add table inet host; delete table inet host"]);
        filter(lab.machine(1), "input", rule);
        let mut old = Pod::launched(&lab, 1, &tunnels[0], &[label]);
        // The old pod has long ceased to ask for the state of the new one.
        old.kill_child("hand-over-gossip");
        old.silence();
        let mut new = Pod::launched(&lab, 2, &tunnels[1], &[NEW_LABEL]);
        new.wait_for_silences(&old.silences());
        assert_eq!(new.probe(), Ok(()));
        new.silence();
        let silences = new.silences();
        let log = new.stop();
        old.wait_for_silences(&silences);
        old.stop();
        assert_eq!(log.matches("another cluster label, through the tunnel").count(), 2, "{log}");
        assert!(!log.contains("plaintext"), "{log}");
    }
    assert_no_state(capture);
}

#[test]
fn member_behind_a_network_policy_is_no_reason_to_warn() {
    let lab = Lab::new(2);
    filter(lab.machine(1), "input", CLOSED_API);
    let tunnels = tunnels(&lab, "0");
    let old = Pod::launched(&lab, 1, &tunnels[0], &[]);
    old.silence();
    let mut new = Pod::launched(&lab, 2, &tunnels[1], &[]);
    new.wait_for_silences(&old.silences());
    new.wait_for_end_of_taking();
    let log = new.stop();
    assert!(!log.contains("silences of alertmanager-main-0"), "{log}");
    assert!(!log.contains("silences to alertmanager-main-0"), "{log}");
}

#[test]
fn failed_handover_is_logged_once_and_names_the_export() {
    let lab = Lab::new(2);
    filter(lab.machine(1), "input", "iifname eth0 tcp dport { 9093, 9094 } reject with tcp reset");
    let tunnel = tunnel(&lab, 2);
    let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
    new.wait_for_end_of_taking();
    new.silence();
    let log = new.stop();
    for failure in ["take the silences of", "give the silences to"] {
        let text = format!("cannot {failure} alertmanager-main-0");
        let lines: Vec<_> = log.lines().filter(|line| line.contains(&text)).collect();
        assert_matches!(lines[..], [line] if line.contains(EXPORT), "{log}");
    }
}

#[test]
fn gossip_with_tls_takes_nothing_and_says_so() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("tls"));
    create_certificate(&lab, &scratch);
    let file = scratch.path().join("tls.yml");
    let text =
        "tls_server_config: {cert_file: cert, key_file: key}\ntls_client_config: {ca_file: cert}";
    fs::write(&file, text).expect("cannot write a file");
    let (_old, tunnel) = (Pod::plain(&lab, 1, &[CLUSTERED]), tunnel(&lab, 2));
    let flag = format!("--cluster.tls-config={}", file.display());
    let mut new = Pod::launched(&lab, 2, &tunnel, &[&flag]);
    new.wait_for_end_of_taking();
    let log = new.stop();
    let warning = "alertmanager-main-0.pods.alerting: this Alertmanager has --cluster.tls-config";
    assert_eq!(log.matches(warning).count(), 1, "{log}");
}

/// Writes the files `cert` and `key`.
fn create_certificate(lab: &Lab, scratch: &Scratch) {
    let script =
        "cd \"$0\"; openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=am -keyout key -out cert";
    lab.machine(2).run("sh", &["-ec", script, &scratch.path().display().to_string()]);
}

#[test]
fn silence_that_never_ends_is_taken() {
    let lab = Lab::new(2);
    // Alertmanager 0.25 refuses a silence that it would keep beyond the year 9999.
    let old = Pod::plain(&lab, 1, &[SINGLE[0], SINGLE[1], "--data.retention=1h"]);
    old.silence_until("9999-12-31T12:00:00Z");
    let mut expected = old.silences();
    expected[0]["endsAt"] = "9999-12-30T22:00:00.999Z".into();
    Pod::launched(&lab, 2, &tunnel(&lab, 2), &[]).wait_for_silences(&expected);
}

#[test]
fn probe_fails_only_while_the_next_lower_pod_shows_more_silences() {
    let lab = Lab::new(2);
    let capture = Capture::start(lab.machine(2), "eth0");
    let start =
        |number| Pod::start(&lab, number, &launcher_without_overlay(), &["--web.config.file=web"]);
    let (mut lower, higher) = (start(1), start(2));
    assert_eq!(higher.probe(), Ok(()));
    lower.silence();
    lower.silence();
    lower.expire_first_silence();
    let message = higher.probe().expect_err("a failure");
    assert!(message.contains("It has 0, and replica 0 has 1."), "{message}");
    assert!(message.contains("After a change of values, delete this pod"), "{message}");

    higher.silence();
    assert_eq!(higher.probe(), Ok(()));
    higher.silence();
    assert_eq!(lower.probe(), Ok(()), "pod 0 never waits");

    lower.silence();
    lower.silence();
    assert!(higher.probe().is_err());
    lower.protect();
    assert_eq!(higher.probe(), Ok(()), "the other API is protected");
    lower.stop();
    assert_eq!(higher.probe(), Ok(()), "the other pod is down");
    assert_no_state(capture);
}

#[test]
fn probe_waits_for_its_own_api_unless_that_is_protected() {
    let lab = Lab::new(2);
    let lower = Pod::plain(&lab, 1, &SINGLE);
    lower.silence();
    let higher = Pod::start(&lab, 2, &launcher_without_overlay(), &["--web.config.file=web"]);
    higher.protect();
    assert_eq!(higher.probe(), Ok(()));
    filter(lab.machine(2), "input", "tcp dport 9093 reject with tcp reset");
    let message = higher.probe().expect_err("a failure");
    assert!(message.contains("does not answer on port 9093"), "{message}");
    assert!(message.contains("After a change of values, delete this pod"), "{message}");
}

#[test]
fn pod_that_runs_alone_gives_the_silences_of_its_api() {
    let lab = Lab::new(2);
    let mut alone = Pod::start(&lab, 2, &launcher_without_overlay(), &[]);
    alone.silence();
    let (plain, silences) = (Pod::plain(&lab, 1, &[CLUSTERED]), alone.silences());
    alone.stop();
    plain.wait_for_silences(&silences);
}

fn launcher_without_overlay() -> Vec<String> {
    [HUSHWIRE, "exec", "--wait=0", "--config=missing", "--"].map(String::from).into()
}

#[test]
fn nothing_is_handed_over_unless_the_api_is_open_at_the_address_of_the_pod() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("web"));
    let plain = Pod::plain(&lab, 1, &[CLUSTERED]);
    plain.silence();
    let (tunnel, capture) = (tunnel(&lab, 2), Capture::start(lab.machine(2), "eth0"));

    let file = |name: &str, text: &str| {
        fs::write(scratch.path().join(name), text).expect("cannot write a file");
        format!("--web.config.file={}", scratch.path().join(name).display())
    };
    create_certificate(&lab, &scratch);
    for (flag, reason) in [
        (file("password", PASSWORD), "requires a password"),
        (file("tls", "tls_server_config: {cert_file: cert, key_file: key}"), "requires TLS"),
        ("--web.listen-address=127.0.0.1:9093".to_owned(), "does not answer"),
    ] {
        let mut new = Pod::launched(&lab, 2, &tunnel, &[&flag]);
        new.wait_for_end_of_taking();
        let log = new.stop();
        assert_eq!(log.matches(NOTHING).count(), 1, "{log}");
        assert!(log.contains(&format!("the API at 192.0.2.2:9093 {reason}")), "{log}");
    }
    assert_no_state(capture);
}

#[test]
fn pod_whose_api_has_got_a_password_gives_nothing() {
    let lab = Lab::new(2);
    let tunnel = tunnel(&lab, 2);
    let mut new = Pod::launched(&lab, 2, &tunnel, &["--web.config.file=web"]);
    new.silence();
    new.protect();
    let capture = Capture::start(lab.machine(2), "eth0");
    let plain = Pod::plain(&lab, 1, &[CLUSTERED]);
    assert!(new.stop().contains("requires a password"));
    assert!(plain.silences().is_empty());
    assert_no_state(capture);
}

#[test]
fn no_state_leaves_the_tunnel_between_pods_with_hushwire() {
    let lab = Lab::new(2);
    // A migration needs this setting.
    let tunnels = tunnels(&lab, "false");
    let capture = Capture::start(lab.machine(2), "eth0");
    for launcher in [
        launcher_without_overlay(),
        tunnels[0].launcher(&[]),
        tunnels[0].launcher(&["--migrate=advertise"]),
    ] {
        let mut other = Pod::start(&lab, 1, &launcher, &SINGLE[1..]);
        other.silence();
        let mut new = Pod::launched(&lab, 2, &tunnels[1], &[]);
        new.silence();
        new.wait_for_end_of_taking();
        let log = new.stop() + &other.stop();
        assert!(!log.contains("which has no hushwire"), "{log}");
    }
    assert_no_state(capture);
}

#[test]
fn sibling_that_hangs_or_answers_junk_neither_ends_nor_holds_alertmanager() {
    let lab = Lab::new(3);
    // Pod 0 answers with a silence that claims to be a terabyte long, and pod 2 drops every packet.
    filter(lab.machine(3), "input", "drop");
    let junk = b"\x06\x82\xa5Nodes\x00\xacUserStateLen\x0f\x0a\x0d\x0a\x03sil\x12\x06\x80\x80\x80\x80\x80\x20";
    let listener = lab.machine(1).listen("0.0.0.0:9094").expect("cannot listen");
    let (answered, answers) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            // The pings that precede a push/pull get no answer, as from a member of another name.
            let mut request = [0; 100];
            if client.read(&mut request).is_ok() && request[0] == 6 {
                let _ = client.write_all(junk);
                let _ = answered.send(());
            }
        }
    });

    let tunnel = tunnel(&lab, 2);
    let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
    for _ in 0..2 {
        answers.recv_timeout(seconds(60)).expect("a request for the state");
    }
    new.silence();
    let log = new.stop();
    assert!(!log.contains("which has no hushwire"), "{log}");
}

#[test]
fn launcher_outlives_its_second_child_and_ends_as_alertmanager_does() {
    let lab = Lab::new(2);
    let plain = Pod::plain(&lab, 1, &[CLUSTERED]);
    let tunnel = tunnel(&lab, 2);
    let status = |pod: &mut Pod<'_>| wait_for("the end", seconds(60), || pod.process.ended()).0;

    let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
    new.kill_child("hand-over-gossip");
    new.wait_for_end_of_taking();
    new.silence();
    let silences = new.silences();
    new.stop();
    plain.wait_for_silences(&silences);

    // As when the container runs out of memory.
    let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
    new.kill_child("alertmanager.yml");
    assert_eq!(status(&mut new).signal(), Some(9));

    // Go prints its stacks, and exits with 2.
    for signal in [Signal::SIGQUIT, Signal::SIGABRT] {
        let mut new = Pod::launched(&lab, 2, &tunnel, &[]);
        new.process.signal(signal);
        assert_eq!(status(&mut new).code(), Some(2), "{signal}");
    }
}
