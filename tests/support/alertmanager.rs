//! A stock Alertmanager in a machine, and the questions that the tests ask it over HTTP.

use std::net::SocketAddr;
use std::ops::Add;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::lab::{Family, Lab, overlay, with_port};
use super::machine::Machine;
use super::process::Process;
use super::tunnel::Tunnel;
use super::{Scratch, http, seconds, wait_for};

/// The smallest configuration that Alertmanager accepts.
pub(crate) const CONFIGURATION: &str = "route: {receiver: nobody}\nreceivers: [{name: nobody}]\n";

/// The time within which a member exchanges its state: once a minute, after a random delay of up to
/// a minute.
///
/// Gossip goes to random members, and memberlist spends its few copies on probes too. So it can
/// miss a member even on a perfect network, and only this exchange is certain to reach it.
pub(crate) const NEXT_STATE_EXCHANGE: Duration = seconds(130);

/// Log messages that report damaged or lost gossip.
const COMPLAINTS: &[&str] = &["invalid checksum", "UDP probes failed", "Failed to decode"];

/// A running Alertmanager.
pub(crate) struct Alertmanager<'lab> {
    machine: &'lab Machine,
    web: SocketAddr,
    /// Dropped before `scratch`, its directory.
    process: Process,
    scratch: Scratch,
}

impl<'lab> Alertmanager<'lab> {
    /// Starts Alertmanager with the given cluster flags and waits until it answers.
    #[track_caller]
    pub(crate) fn start(machine: &'lab Machine, flags: &[String]) -> Self {
        Self::start_with(machine, CONFIGURATION, flags)
    }

    /// Starts Alertmanager with another configuration.
    #[track_caller]
    pub(crate) fn start_with(
        machine: &'lab Machine,
        configuration: &str,
        flags: &[String],
    ) -> Self {
        Self::start_through(machine, &[], configuration, flags)
    }

    /// Starts Alertmanager through another command, such as [`Tunnel::launcher`].
    #[track_caller]
    pub(crate) fn start_through(
        machine: &'lab Machine,
        before: &[String],
        configuration: &str,
        flags: &[String],
    ) -> Self {
        let scratch = Scratch::new("alertmanager");
        std::fs::write(scratch.path().join("alertmanager.yml"), configuration)
            .expect("cannot write a file");
        let process = launch(machine, before, &scratch, flags);
        let web = SocketAddr::from(([127, 0, 0, 1], 9093));
        let mut this = Self { machine, web, process, scratch };
        this.wait_until_it_answers();
        this
    }

    /// Ends Alertmanager and starts it with other cluster flags. It keeps its data.
    #[track_caller]
    pub(crate) fn restart(&mut self, flags: &[String]) {
        self.restart_through(&[], flags);
    }

    /// Does the same through another command.
    #[track_caller]
    pub(crate) fn restart_through(&mut self, before: &[String], flags: &[String]) {
        if self.process.ended().is_none() {
            self.process.terminate(seconds(20));
        }
        self.process = launch(self.machine, before, &self.scratch, flags);
        self.wait_until_it_answers();
    }

    /// Restarts Alertmanager with this snapshot of silences on its disk.
    #[track_caller]
    pub(crate) fn restart_with_silences(&mut self, snapshot: &[u8], flags: &[String]) {
        self.process.kill();
        std::fs::write(self.scratch.path().join("data/silences"), snapshot)
            .expect("cannot write a file");
        self.process = launch(self.machine, &[], &self.scratch, flags);
        self.wait_until_it_answers();
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        &mut self.process
    }

    pub(crate) fn config_path(&self) -> PathBuf {
        self.scratch.path().join("alertmanager.yml")
    }

    #[track_caller]
    pub(crate) fn wait_until_it_answers(&mut self) {
        wait_for(&format!("{}'s Alertmanager to answer", self.machine.name), seconds(20), || {
            assert!(self.process.ended().is_none(), "Alertmanager ended:\n{}", self.process.log());
            http::request(self.machine, self.web, "GET", "/-/ready", "").ok()
        });
    }

    /// Starts an Alertmanager beside each tunnel, with the flags from
    /// `hushwire alertmanager-flags`.
    #[track_caller]
    pub(crate) fn start_all(lab: &'lab Lab, tunnels: &[Tunnel<'_>]) -> Vec<Self> {
        let pairs = (1..).zip(tunnels);
        pairs.map(|(n, tunnel)| Self::start(lab.machine(n), &tunnel.alertmanager_flags())).collect()
    }

    /// Returns the cluster status ("settling", "ready") and the sorted addresses of the members.
    pub(crate) fn cluster(&self) -> (String, Vec<String>) {
        let status = self.get("/api/v2/status").expect("there is always a status");
        let cluster = &status["cluster"];
        let peers = cluster["peers"].as_array().cloned().unwrap_or_default();
        let mut peers: Vec<_> = peers.iter().map(|peer| text(&peer["address"])).collect();
        peers.sort();
        (text(&cluster["status"]), peers)
    }

    /// Waits until this Alertmanager sees exactly these members; returns how long that took.
    #[track_caller]
    pub(crate) fn wait_for_members(&self, addresses: &[String], limit: Duration) -> Duration {
        let what = format!("{} to see the members {addresses:?}", self.machine.name);
        wait_for(&what, limit, || (self.cluster().1 == addresses).then_some(())).1
    }

    /// Waits until the cluster is "ready" with exactly these members. Alertmanager takes about 10 s
    /// to settle, however fast the network is.
    #[track_caller]
    pub(crate) fn wait_until_ready(&self, addresses: &[String]) -> Duration {
        let what = format!("{} to be ready with {addresses:?}", self.machine.name);
        let ready = ("ready".to_owned(), addresses.to_vec());
        wait_for(&what, seconds(40), || (self.cluster() == ready).then_some(())).1
    }

    /// Returns the sum of a metric over all its labels. Panics if the metric is absent.
    #[track_caller]
    pub(crate) fn metric(&self, name: &str) -> f64 {
        self.try_metric(name)
            .unwrap_or_else(|| panic!("{} has no metric {name}", self.machine.name))
    }

    /// Does the same for a metric that may be absent.
    pub(crate) fn try_metric(&self, name: &str) -> Option<f64> {
        let (_, text) = self.request("GET", "/metrics", "");
        let samples = text.lines().filter(|line| {
            line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{']))
        });
        samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).reduce(f64::add)
    }

    /// Waits until another member answers a new probe by UDP.
    #[track_caller]
    pub(crate) fn wait_for_answered_probe(&self) {
        // The metric appears with the first answer.
        let answers = || self.try_metric("alertmanager_cluster_pings_seconds_count");
        let before = answers();
        let what = format!("an answer to a probe of {}", self.machine.name);
        wait_for(&what, seconds(30), || (answers() > before).then_some(()));
    }

    /// Fires an alert with these labels.
    #[track_caller]
    pub(crate) fn alert(&self, labels: &Value) {
        let alerts = json!([{"labels": labels, "endsAt": "2100-01-01T00:00:00Z"}]);
        let (code, answer) = self.request("POST", "/api/v2/alerts", &alerts.to_string());
        assert_eq!(code, 200, "{answer}");
    }

    /// Creates a silence and returns its id.
    #[track_caller]
    pub(crate) fn silence(&self, comment: &str) -> String {
        let silence = json!({
            "matchers": [{"name": "a", "value": "b", "isRegex": false}],
            "startsAt": "2020-01-01T00:00:00Z",
            "endsAt": "2100-01-01T00:00:00Z",
            "createdBy": "t",
            "comment": comment,
        });
        let (code, answer) = self.request("POST", "/api/v2/silences", &silence.to_string());
        assert_eq!(code, 200, "{answer}");
        let answer: Value = serde_json::from_str(&answer).expect("the answer is JSON");
        text(&answer["silenceID"])
    }

    /// Returns the comment of a silence if this Alertmanager has it.
    pub(crate) fn comment(&self, id: &str) -> Option<String> {
        Some(text(&self.get(&format!("/api/v2/silence/{id}"))?["comment"]))
    }

    /// Returns the ids of all silences of this Alertmanager.
    pub(crate) fn silences(&self) -> Vec<String> {
        let list = self.get("/api/v2/silences").unwrap_or_default();
        list.as_array().into_iter().flatten().map(|silence| text(&silence["id"])).collect()
    }

    /// Waits until a silence arrives; returns its comment and how long that took.
    #[track_caller]
    pub(crate) fn wait_for_silence(&self, id: &str, limit: Duration) -> (String, Duration) {
        let what = format!("silence {id} to reach {}", self.machine.name);
        wait_for(&what, limit, || self.comment(id))
    }

    /// Panics if this Alertmanager ever lost a member or logged an error about gossip.
    #[track_caller]
    pub(crate) fn assert_calm(&self) {
        let log = self.process.log();
        let complaints: Vec<_> =
            log.lines().filter(|line| COMPLAINTS.iter().any(|what| line.contains(what))).collect();
        assert!(complaints.is_empty(), "{} complains: {complaints:#?}", self.machine.name);
        for metric in ["alertmanager_cluster_peers_left_total", "alertmanager_cluster_failed_peers"]
        {
            assert_eq!(self.metric(metric), 0.0, "{metric} on {}", self.machine.name);
        }
    }

    fn get(&self, path: &str) -> Option<Value> {
        let (code, body) = self.request("GET", path, "");
        (code == 200).then(|| serde_json::from_str(&body).expect("Alertmanager answers in JSON"))
    }

    #[track_caller]
    fn request(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        http::request(self.machine, self.web, method, path, body)
            .unwrap_or_else(|error| panic!("{method} {path} on {}: {error}", self.machine.name))
    }
}

fn launch(machine: &Machine, before: &[String], scratch: &Scratch, flags: &[String]) -> Process {
    let path = |name: &str| scratch.path().join(name).display().to_string();
    let mut arguments = vec![
        "prometheus-alertmanager".to_owned(),
        format!("--config.file={}", path("alertmanager.yml")),
        format!("--storage.path={}", path("data")),
        "--web.listen-address=127.0.0.1:9093".to_owned(),
        "--log.level=debug".to_owned(),
    ];
    arguments.extend_from_slice(flags);
    let arguments: Vec<_> = before.iter().chain(&arguments).map(String::as_str).collect();
    machine.start(arguments[0], &arguments[1..])
}

/// Returns the gossip addresses of machines 1 to `count`, as Alertmanager shows them.
pub(crate) fn members(count: usize, family: Family) -> Vec<String> {
    (1..=count).map(|number| with_port(&overlay(number, family), 9094)).collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// A key in every message that Alertmanager sends over TCP.
pub(crate) const SIGNATURE: &str = "Algo";

/// Returns the flags for no cluster label, and for one if this Alertmanager knows labels.
pub(crate) fn labels(machine: &Machine) -> Vec<&'static [&'static str]> {
    let help = machine.attempt("prometheus-alertmanager", &["--help"]);
    let help = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).into_owned();
    let mut labels: Vec<&[&str]> = vec![&[]];
    // Alertmanager 0.25 has none. `scripts/unstable.sh` runs these tests with a newer one.
    labels.extend(help.contains("--cluster.label").then_some(&["--cluster.label=prod"][..]));
    labels
}
