//! `hushwire up --sidecar`, with files that come late, change and break, and its commands as they run in a pod.

use std::fs;

use crate::support::alertmanager::Alertmanager;
use crate::support::lab::{Family, Lab};
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};
use crate::support::{Scratch, seconds, wait_for};

#[test]
fn sidecar_waits_for_its_files_and_follows_their_changes() {
    let (machine, scratch) = (Machine::new("pod"), Scratch::new("volume"));
    let directory = scratch.path().display().to_string();
    let script = "hostname pod-0; CREDENTIALS_DIRECTORY=$1 exec \"$0\" up --sidecar --config \"$1/hushwire.toml\"";
    let mut sidecar =
        machine.start("unshare", &["--uts", "sh", "-c", script, HUSHWIRE, &directory]);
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
    assert!(!said.contains("Address in use"), "{said}");
}
