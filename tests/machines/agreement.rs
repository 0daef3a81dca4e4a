//! Each machine answers for the whole cluster: `hushwire status` shows the same on all of them, and `hushwire doctor`
//! names the same cause and cure.

use hushwire::tunnel::PrivateKey;

use crate::doctor::{all_healthy, diagnosed, failures, healthy, restart_with};
use crate::history;
use crate::support::lab::{Family, Lab};
use crate::support::stopwatch::Stopwatch;
use crate::support::tunnel::{GOSSIP_ONLY, Identity, Tunnel, shared_file};
use crate::support::{random_bytes, seconds};

/// Drops the datagrams of a tunnel from one machine to another, on the switch.
fn cut(lab: &Lab, from: usize, to: usize) {
    let rule = format!("ip saddr 192.0.2.{from} ip daddr 192.0.2.{to} udp dport 51820 drop");
    let hook = format!("type filter hook ingress device port{from} priority 0;");
    let table = format!("table netdev cut {{\nchain from{from} {{\n{hook}\n{rule}\n}}\n}}");
    lab.switch.run("nft", &[&table]);
}

/// Waits until all machines say this of the cluster, in `status` and `doctor`, and `doctor` has no other failure.
#[track_caller]
fn agree(tunnels: &[Tunnel<'_>], found: &str, cure: &str) {
    let watch = Stopwatch::start();
    let is_right = |tunnel: &Tunnel<'_>| {
        let doctor = tunnel.hushwire("doctor", &[]);
        let failures = failures(&doctor);
        let doctor = String::from_utf8_lossy(&doctor.stdout).into_owned();
        let words = doctor.split_whitespace().collect::<Vec<_>>().join(" ");
        let status = tunnel.said("status");
        let is_right = failures.len() == 1
            && words.contains(found)
            && words.contains(cure)
            && status.contains(found);
        if is_right { Ok(doctor) } else { Err(format!("{doctor}\n{status}")) }
    };
    loop {
        let said: Vec<_> = tunnels.iter().map(is_right).collect();
        if said.iter().all(Result::is_ok) {
            println!("== {found}, after {:.1?}", watch.elapsed());
            said.iter().flatten().for_each(|doctor| println!("{doctor}"));
            return;
        }
        let wrong: Vec<_> = said.into_iter().filter_map(Result::err).collect();
        assert!(!watch.is_over(seconds(120)), "not everywhere: {found}\n{}", wrong.join("\n"));
    }
}

#[test]
fn all_machines_name_the_same_cause_and_cure() {
    let lab = Lab::new(3);
    let identities = Identity::all(3, Family::V4, &[Family::V4]);
    let (mut tunnels, mut alertmanagers) = healthy(&lab, &identities);
    for tunnel in &tunnels {
        let status = tunnel.said("status");
        assert!(status.ends_with("cluster: all 3 machines reach each other"), "{status}");
    }

    cut(&lab, 2, 1);
    let found = "machine2 cannot reach machine1, but reaches machine3";
    agree(&tunnels, found, "let UDP from machine2 to machine1 pass");
    cut(&lab, 1, 2);
    let found = "machine1 and machine2 cannot reach each other, but both reach machine3";
    agree(&tunnels, found, "let UDP between machine1 and machine2 pass");
    lab.switch.run("nft", &["delete table netdev cut"]);
    all_healthy(&tunnels);

    let host = "table inet host { chain input { type filter hook input priority filter; policy drop; \
                ct state established,related accept; iifname lo accept; udp dport 51820 accept; \
                meta l4proto { icmp, ipv6-icmp } accept; }; }";
    lab.machine(2).run("nft", &[host]);
    let found = "a firewall on machine2 drops what comes out of the tunnel";
    agree(&tunnels, found, "iifname \"hush0\" accept");
    lab.machine(2).run("nft", &["delete table inet host"]);
    all_healthy(&tunnels);

    let mut other = identities.clone();
    other[0].allowed_ips = vec!["10.99.0.11/32".to_owned()];
    restart_with(&mut tunnels[1], "", &other);
    let found = "machine2 runs with a different configuration file than machine1";
    agree(&tunnels, found, "copy the right file to all machines");

    other = identities.clone();
    other[1].private_key = PrivateKey::from_random(random_bytes());
    tunnels[1].write_secret("private.key", &other[1].private_key.to_base64());
    restart_with(&mut tunnels[1], "", &other);
    let key = other[1].public_key();
    let found = format!(
        "machine2 uses a public key that is not in the file of machine1 and machine3: {key}"
    );
    agree(&tunnels, &found, "run `hushwire reload` on machine2");
    tunnels[1].write_secret("private.key", &identities[1].private_key.to_base64());
    restart_with(&mut tunnels[1], "", &identities);
    all_healthy(&tunnels);

    drop(alertmanagers.pop());
    for tunnel in &tunnels[..2] {
        let text = diagnosed(tunnel, "no Alertmanager there", &["machine3: Gossip port"]);
        assert!(text.contains("no Alertmanager listens on the gossip port of machine3"), "{text}");
    }
    diagnosed(&tunnels[2], "no Alertmanager here", &["Alertmanager: Gossip port"]);
}

/// The file lists both keys of machine1 while that gets a new one.
#[test]
fn machine_with_the_second_of_its_keys_is_known_as_before() {
    let lab = Lab::new(3);
    let mut identities = Identity::all(3, Family::V4, &[Family::V4]);
    identities.iter_mut().for_each(|it| it.extra = "alertmanager = false".to_owned());
    let (file, old) = (shared_file(GOSSIP_ONLY, &identities), identities[0].public_key());
    identities[0].private_key = PrivateKey::from_random(random_bytes());
    let both = format!("[\"{old}\", \"{}\"]", identities[0].public_key());
    let file = file.replace(&format!("\"{old}\""), &both);
    let start = |(number, own)| Tunnel::start(lab.machine(number), own, &file);
    let mut tunnels: Vec<_> = (1..).zip(&identities).map(start).collect();
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    all_healthy(&tunnels);
    cut(&lab, 1, 2);
    cut(&lab, 2, 1);
    let found = "machine1 and machine2 cannot reach each other, but both reach machine3";
    agree(&tunnels, found, "let UDP between machine1 and machine2 pass");
    lab.switch.run("nft", &["delete table netdev cut"]);
    all_healthy(&tunnels);
    for tunnel in &tunnels {
        let (_, text) = history::ask(tunnel, history::now());
        let outages: Vec<_> = text.lines().filter(|line| line.starts_with("outage ")).collect();
        let [outage] = outages[..] else { panic!("{text}") };
        assert!(outage.starts_with("outage between machine1 and machine2 from "), "{text}");
    }
}

#[test]
fn two_machines_say_that_they_cannot_know_more() {
    let lab = Lab::new(2);
    let mut identities = Identity::all(2, Family::V4, &[Family::V4]);
    identities.iter_mut().for_each(|it| it.extra = "alertmanager = false".to_owned());
    let tunnels = Tunnel::start_all(&lab, &identities);
    all_healthy(&tunnels);
    cut(&lab, 1, 2);
    cut(&lab, 2, 1);
    for (tunnel, other) in tunnels.iter().zip(["machine2", "machine1"]) {
        let found = format!("{other} does not answer, and no third machine can tell why");
        agree(std::slice::from_ref(tunnel), &format!("{other} does not answer"), "UDP passes");
        assert!(tunnel.said("doctor").contains(&found));
    }
}
