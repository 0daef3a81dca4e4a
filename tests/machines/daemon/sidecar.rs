//! `hushwire up --sidecar`, with files that come late, change and break, and its commands as they
//! run in a pod.

use std::fs;
use std::path::Path;

use crate::network::hosts::{self, Hosts};
use crate::support::alertmanager::{Alertmanager, CONFIGURATION, members};
use crate::support::doctor::diagnosed;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::process::Process;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, in_musl_wording, seconds, wait_for};

const WEST: &str = "site = \"west\"\nservice_prefix = \"hushwire-\"\n";

/// Starts a sidecar in the pod with this ordinal. The directory has its ConfigMap and its Secret.
fn start_sidecar(machine: &Machine, ordinal: usize, directory: &Path) -> Process {
    let script = "hostname pod-$2; CREDENTIALS_DIRECTORY=$1 exec \"$0\" up --sidecar --config \"$1/hushwire.toml\"";
    let (directory, ordinal) = (directory.display().to_string(), ordinal.to_string());
    machine.start("unshare", &["--uts", "sh", "-c", script, HUSHWIRE, &directory, &ordinal])
}

/// Runs `doctor` as in pod-0 until its output has a text. Returns the output in one line.
#[track_caller]
fn doctor_in_pod(machine: &Machine, config: &Path, wanted: &str) -> String {
    let script = "hostname pod-0; KUBERNETES_SERVICE_HOST=127.0.0.1 POD_NAMESPACE=alerting \
        CREDENTIALS_DIRECTORY=${1%/*} setpriv --bounding-set=-net_raw,-sys_ptrace \"$0\" doctor --config \"$1\"";
    let config = config.display().to_string();
    let (said, _) = wait_for(wanted, seconds(60), || {
        let output = machine.attempt("unshare", &["--uts", "sh", "-c", script, HUSHWIRE, &config]);
        let said = String::from_utf8_lossy(&output.stdout);
        println!("{said}");
        Some(said.split_whitespace().collect::<Vec<_>>().join(" ")).filter(|it| it.contains(wanted))
    });
    said
}

/// Returns machines 1, 2 and so on with these names.
fn named(names: &[&str]) -> Vec<Identity> {
    let identity = |(number, name): (usize, &&str)| Identity {
        name: (*name).to_owned(),
        ..Identity::new(number, Family::V4, &[Family::V4])
    };
    (1..).zip(names).map(identity).collect()
}

#[test]
fn sidecar_waits_for_its_files_and_follows_their_changes() {
    let (machine, scratch) = (Machine::new("pod"), Scratch::new("volume"));
    let mut sidecar = start_sidecar(&machine, 0, scratch.path());
    let write = |name: &str, text: &str| {
        fs::write(scratch.path().join(name), text).expect("cannot write a file")
    };
    let mut logs = |text: &str| {
        wait_for(text, seconds(20), || {
            assert_eq!(sidecar.ended(), None);
            sidecar.log().contains(text).then_some(())
        });
    };
    let shows = |text: &str| {
        wait_for(text, seconds(20), || {
            let status =
                machine.attempt(HUSHWIRE, &["status", "--json", "--interface", "hush0"]).stdout;
            String::from_utf8_lossy(&status).replace(' ', "").contains(text).then_some(())
        });
    };
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    logs("cannot be read");
    write("hushwire.toml", &shared_file(GOSSIP_ONLY, &identities[..2]));
    logs("0.private.key");
    write("0.private.key", "not a key");
    logs("has no valid key");
    write("0.private.key", &identities[0].private_key.to_base64());
    shows("\"machine\":\"machine1\"");

    // The Secret arrives before the ConfigMap.
    write("0.private.key", &identities[2].private_key.to_base64());
    logs("reload refused");
    write("hushwire.toml", &shared_file(GOSSIP_ONLY, &identities));
    shows("\"machine\":\"machine3\"");
    write("hushwire.toml", "broken");
    shows("\"reload_successful\":false");
    assert_eq!(sidecar.log().matches("has changed").count(), 3);
}

#[test]
fn sidecar_exits_with_its_container_beside_an_idle_tunnel_device() {
    let lab = Lab::new(1);
    let (machine, scratch) = (lab.machine(1), Scratch::new("volume"));
    // This stands for the sit0 of a host that has loaded that module.
    machine.ip("link add idle0 type bridge");
    let identities = named(&["west-0"]);
    for (name, text) in [
        ("0.private.key", identities[0].private_key.to_base64().as_str()),
        ("hushwire.toml", &shared_file(GOSSIP_ONLY, &identities)),
        ("hushwire-site.toml", WEST),
    ] {
        fs::write(scratch.path().join(name), text).expect("cannot write a file");
    }
    let mut sidecar = start_sidecar(machine, 0, scratch.path());
    machine.run(HUSHWIRE, &["wait", "--interface", "hush0", "--timeout", "30"]);

    machine.ip("link set eth0 down");
    machine.ip("link delete eth0");
    wait_for("the sidecar's exit", seconds(20), || sidecar.ended());
    assert!(sidecar.log().contains("eth0, the last interface"), "{}", sidecar.log());
}

#[test]
fn pod_without_its_key_is_sent_to_init_site() {
    let (pod, volume) = (Machine::new("pod"), Scratch::new("volume"));
    let config = volume.path().join("hushwire.toml");
    fs::write(&config, shared_file(GOSSIP_ONLY, &named(&["west-0", "east-0"]))).unwrap();
    let line = ["KUBERNETES_SERVICE_HOST=127.0.0.1", HUSHWIRE, "up", "--sidecar", "--config"];
    let sidecar = pod.start("env", &[&line[..], &[&config.display().to_string()]].concat());

    let (log, _) = wait_for("the log to name the fix", seconds(20), || {
        let log = sidecar.log().split_whitespace().collect::<Vec<_>>().join(" ");
        log.contains("Secret").then_some(log)
    });
    let fix = "run `hushwire init-site` with one more endpoint";
    for said in [log, doctor_in_pod(&pod, &config, fix)] {
        assert!(said.contains(fix) && !said.contains("`hushwire init`"), "{said}");
    }
}

#[test]
fn status_and_log_of_a_sidecar_need_nothing_of_a_host() {
    let (lab, volume) = (Lab::new(2), Scratch::new("volume"));
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let config = volume.path().join("hushwire.toml");
    fs::write(&config, shared_file(GOSSIP_ONLY, &identities)).unwrap();
    let config = config.display().to_string();
    // As by `docker exec`, in a container whose first process has the option.
    let status = |number| {
        let script = "\"$0\" status --config \"$1\" 2>&1; exit";
        let container = ["--pid", "--fork", "--mount-proc", "sh", "-c", script, HUSHWIRE];
        let line = [&container[..], &[&config, "--sidecar"]].concat();
        let said = lab.machine(number).attempt("unshare", &line).stdout;
        String::from_utf8_lossy(&said).split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let stopped = status(1);
    assert!(stopped.ends_with("or the sidecar's log has the reason"), "{stopped}");

    // The second member has not moved to the overlay.
    let flags = ["--cluster.advertise-address=192.0.2.2:9094".to_owned()];
    let _second = Alertmanager::start(lab.machine(2), &flags);
    let sidecars = [1, 2].map(|number| {
        let key = identities[number - 1].private_key.to_base64();
        fs::write(volume.path().join(format!("{number}.private.key")), key).unwrap();
        start_sidecar(lab.machine(number), number, volume.path())
    });
    let (outside, _) = wait_for("a warning in the status", seconds(30), || {
        Some(status(2)).filter(|it| it.contains("gossips in plaintext"))
    });
    assert!(outside.contains("gossips in plaintext; run `hushwire doctor`"), "{outside}");

    let flags = ["--cluster.listen-address=10.99.0.1:9094", "--cluster.peer=10.99.0.2:9094"];
    wait_for("the overlay", seconds(20), || status(1).contains("10.99.0.1/").then_some(()));
    let _first = Alertmanager::start(lab.machine(1), &flags.map(String::from));
    let advice = "still in plaintext: machine2; on machine2, run `hushwire doctor`";
    wait_for(advice, seconds(60), || sidecars[0].log().contains(advice).then_some(()));

    for said in [outside, sidecars[0].log(), sidecars[1].log()] {
        assert!(!said.contains("hushwire attach") && !said.contains("systemctl"), "{said}");
    }
}

#[test]
fn pod_refuses_the_key_of_another_site_and_joins_when_the_secret_is_repaired() {
    let (lab, volume) = (Lab::new(2), Scratch::new("volume"));
    let identities = named(&["west-0", "east-0"]);
    let (pod, file) = (lab.machine(1), shared_file(GOSSIP_ONLY, &identities));
    let mut east = Tunnel::start(lab.machine(2), &identities[1], &file);
    east.wait_until_attached();
    let peer = Alertmanager::start(lab.machine(2), &east.alertmanager_flags());
    let write = |name: &str, text: &str| {
        fs::write(volume.path().join(name), text).expect("cannot write a file")
    };
    let use_key = |index: usize| write("0.private.key", &identities[index].private_key.to_base64());
    write("hushwire.toml", &file);
    write("hushwire-site.toml", WEST);
    use_key(1);
    let sidecar = start_sidecar(pod, 0, volume.path());
    let logs = |text| wait_for(text, seconds(20), || sidecar.log().contains(text).then_some(()));
    let refusal = "this is the key of east-0, but this pod is west-0";
    logs(refusal);
    assert!(!pod.has_interface("hush0"));
    let config = volume.path().join("hushwire.toml");
    doctor_in_pod(pod, &config, refusal);
    let launcher = [HUSHWIRE, "exec", "--config", &config.display().to_string(), "--"];
    let own = Alertmanager::start_through(pod, &launcher.map(String::from), CONFIGURATION, &[]);
    assert_eq!(own.cluster().0, "disabled");

    use_key(0);
    peer.wait_for_members(&members(2, Family::V4), seconds(60));

    use_key(1);
    logs("reload refused");
    assert!(pod.ip("address show hush0").contains("10.99.0.1/"));
}

#[test]
fn replicas_reach_each_other_through_their_services() {
    let (lab, volume) = (Lab::new(2), Scratch::new("volume"));
    let write = |name: &str, text: &str| {
        fs::write(volume.path().join(name), text).expect("cannot write a file")
    };
    let mut identities = named(&["west-0", "west-1"]);
    for (ordinal, identity) in identities.iter_mut().enumerate() {
        // The node of these ports is gone.
        identity.endpoint = Some(format!("node.test:3182{ordinal}"));
        write(&format!("{ordinal}.private.key"), &identity.private_key.to_base64());
    }
    write("hushwire.toml", &shared_file(GOSSIP_ONLY, &identities));
    write("hosts", "192.0.2.77 node.test\n192.0.2.1 hushwire-west-0\n192.0.2.2 hushwire-west-1\n");
    let hosts = volume.path().join("hosts").display().to_string();
    let _sidecars = [0, 1].map(|ordinal| {
        let pod = lab.machine(ordinal + 1);
        pod.run("mount", &["--bind", &hosts, "/etc/hosts"]);
        start_sidecar(pod, ordinal, volume.path())
    });
    let config = volume.path().join("hushwire.toml");
    doctor_in_pod(lab.machine(1), &config, "west-1 does not answer");

    // The chart is upgraded after the sidecars.
    write("hushwire-site.toml", WEST);
    let wait = ["wait", "--interface", "hush0", "--peers", "1", "--timeout", "60"];
    lab.machine(1).run(HUSHWIRE, &wait);
    lab.machine(1).wait_for_echo("10.99.0.2");
}

#[test]
fn doctor_names_the_redirect_of_a_service_mesh() {
    let lab = Lab::new(2);
    let tunnels = Tunnel::start_all(&lab, &Identity::all(2, Family::V4, &[Family::V4]));
    let _alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    let (pod, config) = (lab.machine(1), tunnels[0].config_path());
    let chain =
        "add table ip mesh; add chain ip mesh in { type nat hook prerouting priority -100; }";
    pod.run("nft", &[chain]);
    pod.run("nft", &["add rule ip mesh in ip protocol tcp redirect to 15006"]);
    diagnosed(&tunnels[0], "a redirect", &["this machine: Redirect"]);
    let said = doctor_in_pod(pod, &config, "traffic.sidecar.istio.io/excludeInboundPorts");
    assert!(!said.contains("nftables"), "{said}");
    let said = doctor_in_pod(lab.machine(2), &tunnels[1].config_path(), "a service mesh");
    assert!(!said.contains("ufw"), "{said}");

    // The packets that the filter has refused before are no evidence against a firewall.
    let chain = "add table ip host; add chain ip host in { type filter hook input priority 0; }";
    pod.run("nft", &[chain]);
    pod.run("nft", &["add rule ip host in tcp dport 9094 drop; delete table ip mesh"]);
    diagnosed(&tunnels[0], "a firewall", &["this machine: Host firewall"]);
}

/// As the container's process 1, the sidecar inherits each process that `doctor` leaves behind.
#[test]
fn doctor_leaves_no_zombie_in_the_container() {
    let lab = Lab::new(2);
    let (pod, identities) = (lab.machine(1), hosts::identities());
    let hosts = Hosts::new(pod);
    hosts.set(&["192.0.2.2"]);
    let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
    let config = files.path().join("hushwire.toml").display().to_string();
    let container = ["--pid", "--kill-child", "--mount-proc", HUSHWIRE, "up", "--sidecar"];
    let unshare = pod.start("unshare", &[&container[..], &["--config", &config]].concat());
    pod.run(HUSHWIRE, &["wait", "--config", &config, "--timeout", "60"]);
    let sidecar = unshare.with_children()[1].to_string();

    let doctor =
        ["--target", &sidecar, "--pid", "--mount", HUSHWIRE, "doctor", "--config", &config];
    let said = pod.attempt("nsenter", &doctor).stdout;
    let said = String::from_utf8_lossy(&said);
    assert!(said.contains("192.0.2.2"), "it has not resolved the name: {said}");

    // The sidecar's own lookups are zombies for a moment.
    let is_zombie = |pid: &str| {
        fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|it| it.contains("(zombie)"))
    };
    wait_for("the container to have no zombie", seconds(10), || {
        let children = fs::read_to_string(format!("/proc/{sidecar}/task/{sidecar}/children"));
        let children = children.expect("the sidecar runs");
        (!children.split_whitespace().any(is_zombie)).then_some(())
    });
}

#[test]
fn doctor_takes_source_nat_for_no_stale_name() {
    let lab = Lab::new(2);
    let hosts = Hosts::new(lab.machine(1));
    hosts.set(&["192.0.2.77"]);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    // Its datagrams come from another address than its name has, as from a node.
    identities[1].endpoint = Some("machine2.test:51820".to_owned());
    let mut tunnels = Tunnel::start_all(&lab, &identities);
    lab.machine(1).wait_for_echo("10.99.0.2");
    tunnels[1].kill();
    let (pod, config) = (lab.machine(1), tunnels[0].config_path());
    let said = doctor_in_pod(pod, &config, "✗ machine2 does not answer");
    assert!(!said.contains("but hushwire uses") && !said.contains("port unreachable"), "{said}");
}

#[test]
fn doctor_accepts_the_own_settings_of_a_site_also_during_a_key_rotation() {
    let lab = Lab::new(2);
    let identities = named(&["west-0", "east-0", "east-1"]);
    let mut shared = shared_file("", &identities[..2]);
    // Both machines use the second of their keys.
    for new in identities[..2].iter().map(|it| format!("{:?}", it.public_key())) {
        let old = Identity::new(9, Family::V4, &[]).public_key();
        shared = shared.replace(&new, &format!("[{old:?}, {new}]"));
    }
    let metrics = "[metrics]\nlisten = \":9586\"\n";
    let mut tunnels = [(1, ""), (2, metrics)].map(|(number, own)| {
        let file = format!("{GOSSIP_ONLY}{own}{shared}");
        Tunnel::start(lab.machine(number), &identities[number - 1], &file)
    });
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    let _alertmanagers = Alertmanager::start_all(&lab, &tunnels);
    let (pod, config) = (lab.machine(1), tunnels[0].config_path());
    let said = doctor_in_pod(pod, &config, "its cluster has every healthy peer: east-0");
    assert!(!said.contains('✗') && !said.contains("different"), "{said}");

    let more = shared_file("", &identities[2..]);
    tunnels[0].write_config(&format!("{GOSSIP_ONLY}{shared}{more}"));
    tunnels[0].reload();
    doctor_in_pod(pod, &config, "it has different peer blocks");
}

#[test]
fn doctor_needs_no_extra_capability_and_prints_kubectl_commands() {
    let lab = Lab::new(2);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities[0].endpoint = Some("192.0.2.1:51820, tcp:192.0.2.1:51820".to_owned());
    let tunnels = Tunnel::start_all(&lab, &identities);
    let _peer = Alertmanager::start(lab.machine(2), &tunnels[1].alertmanager_flags());
    lab.machine(1).sysctl("net/ipv4/ping_group_range", "0 0");
    let script = "hostname pod-0; KUBERNETES_SERVICE_HOST=127.0.0.1 POD_NAMESPACE=alerting \
        setpriv --bounding-set=-net_raw,-sys_ptrace \"$0\" doctor --config \"$1\"";
    let config = tunnels[0].config_path().display().to_string();
    let (said, _) = wait_for("the size to be checked", seconds(30), || {
        let output =
            lab.machine(1).attempt("unshare", &["--uts", "sh", "-c", script, HUSHWIRE, &config]);
        String::from_utf8(output.stdout)
            .ok()
            .filter(|said| said.contains("✓ the largest gossip datagram"))
    });
    assert!(said.contains("\n      kubectl -n alerting logs pod-0 -c alertmanager\n"), "{said}");
    assert!(!in_musl_wording(&said).contains("Address in use"), "{said}");
}
