//! `strict` blocks an Alertmanager's gossip outside the tunnel, and nothing else. A capture or a bystander is the judge.
//!
//! Everything runs as root, which a user namespace allows. Where a test needs another user, `strict` names that one.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::thread::sleep;

use crate::migration::tls_flag;
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::capture::Capture;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, http, random_text, seconds, wait_for};

/// A key in every message that Alertmanager sends over TCP.
pub(crate) const SIGNATURE: &str = "Algo";

/// Makes a plaintext member retry each second, so that a short test sees many attempts.
const EAGER: [&str; 2] = ["--cluster.reconnect-interval=1s", "--cluster.pushpull-interval=1s"];

/// hushwire on machine1. The other machine of its file never starts.
struct Host<'lab> {
    tunnel: Tunnel<'lab>,
    identities: Vec<Identity>,
}

impl<'lab> Host<'lab> {
    fn start(lab: &'lab Lab, strict: &str) -> Self {
        let identities = [1, 9].map(|number| Identity::new(number, Family::V4, &[Family::V4]));
        let file = shared_file(&format!("{GOSSIP_ONLY}strict = {strict}"), &identities);
        let mut tunnel = Tunnel::start(lab.machine(1), &identities[0], &file);
        tunnel.wait_until_attached();
        Self { tunnel, identities: identities.into() }
    }

    fn write(&self, strict: &str) {
        let head = format!("{GOSSIP_ONLY}strict = {strict}");
        self.tunnel.write_config(&shared_file(&head, &self.identities));
    }

    fn reload(&self) {
        assert!(self.tunnel.hushwire("reload", &[]).status.success());
    }

    /// Starts its member on the overlay.
    fn member(&self, configuration: &str) -> Alertmanager<'lab> {
        let launcher = self.tunnel.launcher(&[]);
        let flags = ["--cluster.settle-timeout=1s".to_owned()];
        Alertmanager::start_through(self.tunnel.machine(), &launcher, configuration, &flags)
    }
}

/// Returns the flags of a plaintext member on machine `own`, whose peer is machine `peer`.
fn plaintext(own: usize, peer: usize, port: u16, more: &[&str]) -> Vec<String> {
    let mut flags = vec![
        format!("--cluster.listen-address=0.0.0.0:{port}"),
        format!("--cluster.advertise-address=192.0.2.{own}:{port}"),
        format!("--cluster.peer=192.0.2.{peer}:{port}"),
    ];
    flags.extend(EAGER.iter().chain(more).map(|flag| (*flag).to_owned()));
    flags
}

/// Starts a further Alertmanager on machine1, in a plaintext cluster with machine2.
fn second_alertmanager(lab: &Lab, scratch: &Scratch, port: u16) -> Process {
    let file = scratch.path().join("alertmanager.yml");
    std::fs::write(&file, CONFIGURATION).expect("cannot write a file");
    let flags = [
        format!("--config.file={}", file.display()),
        format!("--storage.path={}", scratch.path().display()),
        "--web.listen-address=127.0.0.1:9193".to_owned(),
        format!("--cluster.listen-address=192.0.2.1:{port}"),
        format!("--cluster.peer=192.0.2.2:{port}"),
    ];
    let flags: Vec<_> = flags.iter().map(String::as_str).chain(EAGER).collect();
    lab.machine(1).start("prometheus-alertmanager", &flags)
}

/// Asserts that no silence passes between two Alertmanagers that keep trying, and that none is on the wire.
#[track_caller]
fn assert_apart(lab: &Lab, inside: &Alertmanager<'_>, outside: &Alertmanager<'_>, what: &str) {
    let capture = Capture::start(lab.machine(2), "eth0");
    // A small silence travels by UDP, and a large one by TCP.
    let silences = |from: &Alertmanager<'_>| [10, 2000].map(|len| from.silence(&random_text(len)));
    let (secret, forged) = (silences(inside), silences(outside));
    sleep(seconds(5));
    assert!(secret.iter().all(|id| outside.comment(id).is_none()), "{what}: a silence has left");
    assert!(forged.iter().all(|id| inside.comment(id).is_none()), "{what}: a silence has entered");
    let captured = capture.stop();
    let is_ours = |packet: &&Vec<u8>| packet.get(12..16) == Some(&[192, 0, 2, 1]);
    let is_gossip = |packet: &&Vec<u8>| packet.windows(4).any(|it| it == SIGNATURE.as_bytes());
    assert_eq!(captured.raw().iter().filter(is_ours).filter(is_gossip).count(), 0, "{what}");
}

/// Returns the flags for no cluster label, and for one if this Alertmanager knows labels.
fn labels(machine: &Machine) -> Vec<&'static [&'static str]> {
    let help = machine.attempt("prometheus-alertmanager", &["--help"]);
    let help = String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).into_owned();
    let mut labels: Vec<&[&str]> = vec![&[]];
    // Alertmanager 0.25 has none. `scripts/unstable.sh` runs these tests with a newer one.
    labels.extend(help.contains("--cluster.label").then_some(&["--cluster.label=prod"][..]));
    labels
}

fn words(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).split_whitespace().collect::<Vec<_>>().join(" ")
}

#[test]
fn receiver_on_the_gossip_port_is_notified() {
    let lab = Lab::new(2);
    let head = format!("{GOSSIP_ONLY}strict = \"root\"");
    let tunnels = Tunnel::start_all_with(&lab, &head, &Identity::all(2, Family::V4, &[Family::V4]));
    // The second receiver has Alertmanager's user, on a machine with `strict`.
    let addresses = ["192.0.2.254:9094", "192.0.2.2:9094", "[2001:db8::2]:9094"];
    let receivers = [&lab.switch, lab.machine(2), lab.machine(2)].into_iter().zip(addresses);
    let receivers: Vec<_> = receivers.map(|(on, at)| on.listen(at).expect("a port")).collect();
    let hooks = addresses.map(|address| format!("{{url: 'http://{address}/'}}")).join(", ");
    let configuration = format!(
        "route: {{receiver: chat, group_wait: 0s}}\nreceivers: [{{name: chat, webhook_configs: [{hooks}]}}]"
    );
    let flags = ["--cluster.settle-timeout=1s".to_owned()];
    let launcher = tunnels[0].launcher(&[]);
    let member = Alertmanager::start_through(lab.machine(1), &launcher, &configuration, &flags);
    let alert = r#"[{"labels": {"alertname": "DiskFull"}}]"#;
    http::request(lab.machine(1), ([127, 0, 0, 1], 9093).into(), "POST", "/api/v2/alerts", alert)
        .expect("it answers");
    for receiver in receivers {
        receiver.set_nonblocking(true).expect("an option of sockets");
        let ((mut client, _), _) =
            wait_for("a notification", seconds(30), || receiver.accept().ok());
        client.set_read_timeout(Some(seconds(60))).expect("an option of sockets");
        let mut method = [0; 4];
        client.read_exact(&mut method).expect("the request passes");
        assert_eq!(&method, b"POST");
    }

    // The handshake of an HTTPS receiver passes too.
    drop(member);
    let receiver = lab.machine(2).listen("192.0.2.2:9094").expect("a port");
    sleep(seconds(1));
    let mut client =
        lab.machine(1).connect(([192, 0, 2, 2], 9094).into(), seconds(30)).expect("open");
    receiver.accept().and_then(|(mut it, _)| it.write_all(b"\x16\x03\x03")).expect("it is sent");
    client.set_read_timeout(Some(seconds(60))).expect("an option of sockets");
    client.read_exact(&mut [0; 3]).expect("the handshake passes");
}

/// The table alone must do this: at boot, the daemon may come later or not at all.
#[test]
fn member_without_its_flags_neither_joins_nor_is_joined() {
    for label in labels(&Machine::new("machine")) {
        let lab = Lab::new(2);
        let mut host = Host::start(&lab, "\"root\"");
        host.tunnel.terminate();
        lab.machine(1).sysctl("net/ipv4/tcp_syncookies", "2");
        let outside = Alertmanager::start(lab.machine(2), &plaintext(2, 1, 9094, label));
        let capture = Capture::start(lab.machine(2), "eth0");
        let stray = Alertmanager::start(lab.machine(1), &plaintext(1, 2, 9094, label));
        assert_apart(&lab, &stray, &outside, &format!("{label:?}"));
        assert!(capture.count(SIGNATURE) > 0, "the outside member has not tried");
        assert_eq!([stray.cluster().1.len(), outside.cluster().1.len()], [1, 1], "{label:?}");

        lab.machine(1).run(HUSHWIRE, &["firewall", "--remove"]);
        outside.wait_for_silence(&stray.silence("without the table"), seconds(30));
    }
}

#[test]
fn first_join_is_blocked_on_any_port_even_if_the_reset_is_lost() {
    for label in labels(&Machine::new("machine")) {
        let lab = Lab::new(2);
        let _host = Host::start(&lab, "\"root\"");
        // Without timestamps, TCP has a shorter header.
        lab.machine(1).sysctl("net/ipv4/tcp_timestamps", "0");
        let lose_resets = "table inet host { chain in { type filter hook input priority 0; \
            iif lo tcp sport 9095 tcp flags & rst == rst drop; }; }";
        lab.machine(1).run("nft", &[lose_resets]);
        let mut flags = plaintext(2, 2, 9095, label);
        flags.retain(|flag| !flag.contains("peer="));
        let outside = Alertmanager::start(lab.machine(2), &flags);
        let capture = Capture::start(lab.machine(2), "eth0");
        // After its timeout, it closes the socket, which then has no owner.
        let hasty = [label, &["--cluster.tcp-timeout=500ms"]].concat();
        let stray = Alertmanager::start(lab.machine(1), &plaintext(1, 2, 9095, &hasty));
        assert_apart(&lab, &stray, &outside, &format!("{label:?}"));
        assert_eq!(capture.count(SIGNATURE), 0, "{label:?}");
        assert!(capture.stop().packets.iter().any(|packet| packet.2 == 6), "no TCP connection");
    }
}

#[test]
fn live_cluster_is_cut_in_both_directions_and_every_step_warns() {
    let lab = Lab::new(2);
    let outside = Alertmanager::start(lab.machine(2), &plaintext(2, 1, 9094, &[]));
    let inside = Alertmanager::start(lab.machine(1), &plaintext(1, 2, 9094, &[]));
    inside.wait_for_silence(&outside.silence("before"), seconds(30));
    let warning = ["an Alertmanager gossips on [::]:9094", "migration/README.md"];

    let init = "init --config /run/new/hushwire.toml --name a --address 10.99.0.1 --strict root";
    let init = lab.machine(1).attempt(HUSHWIRE, &init.split(' ').collect::<Vec<_>>());
    let mut host = Host::start(&lab, "\"root\"");
    for output in [init, host.tunnel.hushwire("check", &[])] {
        let said = words(&output.stderr);
        assert!(output.status.success() && warning.iter().all(|it| said.contains(it)), "{said}");
    }
    // The outside member still lists this one, and so sends it datagrams.
    assert_apart(&lab, &inside, &outside, "a live cluster");
    wait_for("a warning in the log", seconds(10), || {
        host.tunnel.process().log().contains(warning[1]).then_some(())
    });
    // The port is closed whatever a client would send.
    let connected = lab.machine(2).connect(([192, 0, 2, 1], 9094).into(), seconds(30));
    assert_eq!(connected.map(drop).map_err(|it| it.kind()), Err(ErrorKind::ConnectionRefused));
}

#[test]
fn member_with_tls_and_without_its_flags_cannot_be_joined() {
    let (lab, scratch) = (Lab::new(2), Scratch::new("tls"));
    let (host, tls) = (Host::start(&lab, "\"root\""), tls_flag(&scratch));
    let mut flags = plaintext(1, 2, 9094, &[&tls]);
    flags.retain(|flag| !flag.contains("peer="));
    let stray = Alertmanager::start(lab.machine(1), &flags);
    wait_for("hushwire to see the listener", seconds(10), || {
        let rules = lab.machine(1).run("nft", &["list table inet hushwire_hush0"]);
        rules.contains("jump tls").then_some(())
    });
    let outside = Alertmanager::start(lab.machine(2), &plaintext(2, 1, 9094, &[&tls]));
    assert_apart(&lab, &stray, &outside, "TLS");
    host.write("false");
    host.reload();
    stray.wait_for_silence(&outside.silence("without strict"), seconds(30));
}

#[test]
fn second_cluster_of_another_user_or_on_another_port_keeps_working() {
    for (strict, port) in [("54321", 9094), ("[\"nobody\", \"missing\"]", 9094), ("\"root\"", 9095)]
    {
        let (lab, scratch) = (Lab::new(2), Scratch::new("second"));
        let host = Host::start(&lab, strict);
        let _member = host.member(CONFIGURATION);
        let _second = second_alertmanager(&lab, &scratch, port);
        let other = Alertmanager::start(lab.machine(2), &plaintext(2, 1, port, &[]));
        let both = [1, 2].map(|number| format!("192.0.2.{number}:{port}"));
        other.wait_for_members(&both, seconds(30));
        let id = other.silence(&random_text(2000));
        wait_for("the silence", seconds(30), || {
            let (web, path) =
                (SocketAddr::from(([127, 0, 0, 1], 9193)), format!("/api/v2/silence/{id}"));
            http::request(lab.machine(1), web, "GET", &path, "")
                .ok()
                .filter(|(code, _)| *code == 200)
        });
        // Its probes by UDP are answered.
        let pings = || other.metric("alertmanager_cluster_pings_seconds_count");
        let before = pings();
        wait_for("an answered probe", seconds(30), || (pings() > before).then_some(()));
        let said = words(&host.tunnel.hushwire("check", &[]).stderr);
        assert!(!said.contains("live cluster"), "{strict}: {said}");
    }
}

#[test]
fn user_that_does_not_exist_yet_is_confined_from_its_first_packet() {
    let lab = Lab::new(2);
    let passwd = "echo other:x:1:1::/:/bin/sh >/run/passwd; mount --bind /run/passwd /etc/passwd";
    lab.machine(1).run("sh", &["-ec", passwd]);
    let mut host = Host::start(&lab, "\"late\"");
    // No daemon can react in time.
    host.tunnel.terminate();
    lab.machine(1).run("sh", &["-ec", "echo late:x:0:0::/:/bin/sh >>/run/passwd"]);
    let outside = Alertmanager::start(lab.machine(2), &plaintext(2, 1, 9094, &[]));
    let stray = Alertmanager::start(lab.machine(1), &plaintext(1, 2, 9094, &[]));
    assert_apart(&lab, &stray, &outside, "a new user");
}

#[test]
fn last_good_copy_that_is_copied_back_keeps_strict() {
    let lab = Lab::new(2);
    let host = Host::start(&lab, "\"root\"");
    let (machine, path) = (lab.machine(1), host.tunnel.config_path());
    let original = std::fs::read_to_string(&path).expect("it exists");
    host.tunnel.write_config("[broken");
    let (named, _) = wait_for("check to name the copy", seconds(10), || {
        let said = words(&host.tunnel.hushwire("check", &[]).stderr);
        Some(said.split_once("last good configuration, ")?.1.split(' ').next()?.to_owned())
    });
    assert_eq!(machine.run("cat", &[&named]), original);
    // This is the copy that version 0.4 names, and with which 0.3 can start.
    let hidden = machine.run("sh", &["-c", "cat /run/state/*.toml"]);
    assert!(hidden.contains("\n#since-0.4# strict"), "{hidden}");
    host.tunnel.write_config(&hidden);
    host.reload();
    let outside = Alertmanager::start(lab.machine(2), &plaintext(2, 1, 9094, &[]));
    let stray = Alertmanager::start(machine, &plaintext(1, 2, 9094, &[]));
    assert_apart(&lab, &stray, &outside, "the copy");
}

#[test]
fn doctor_claims_protection_only_while_no_plaintext_flows() {
    let lab = Lab::new(2);
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let tunnels = Tunnel::start_all(&lab, &identities);
    let flags = [tunnels[0].alertmanager_flags(), EAGER.map(String::from).into()].concat();
    let member = Alertmanager::start(lab.machine(1), &flags);
    let mut flags = plaintext(2, 1, 9095, &[]);
    flags[2] = format!("--cluster.peer={}", members(1, Family::V4)[0]);
    let mut head = GOSSIP_ONLY.to_owned();
    // This lets a member on another port join through the overlay.
    head = head.replace("\"icmp\"", "\"icmp\", \"udp/9095\"");
    for (strict, is_reloaded, is_blocked) in [
        ("false", true, false),
        ("\"root\"", false, false),
        ("54321", true, false),
        ("\"root\"", true, true),
    ] {
        tunnels[0].write_config(&shared_file(&format!("{head}strict = {strict}"), &identities));
        assert!(!is_reloaded || tunnels[0].hushwire("reload", &[]).status.success());
        let capture = Capture::start(lab.machine(1), "eth0");
        // It stays listed only for seconds, because its probes fail.
        let (said, _) = wait_for("doctor to name the member", seconds(60), || {
            let _stray = Alertmanager::start(lab.machine(2), &flags);
            member.silence(&random_text(2000));
            sleep(seconds(1));
            Some(tunnels[0].said("doctor")).filter(|said| said.contains("member 192.0.2.2:9095"))
        });
        assert_eq!(capture.count(SIGNATURE) == 0, is_blocked, "{strict}");
        assert_eq!(said.contains("strict blocks"), is_blocked, "{strict}: {said}");
    }
}
