//! The records in `/etc/systemd/hushwire` start each unit as before. All versions since 0.4 write
//! the same ones.
//!
//! No systemd runs here: the test runs the generator, then the commands of its drop-in.

use crate::install;
use crate::support::lab::Family;
use crate::support::machine::Machine;
use crate::support::tunnel::{GOSSIP_ONLY, HUSHWIRE, Identity, Tunnel, shared_file};

const OWN: &str = "--cluster.listen-address=192.0.2.1:9094 --cluster.peer=192.0.2.2:9094";
const OVERLAY: &str = "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094";
const OTHER_PORT: &str = "--cluster.listen-address=10.99.0.1:9095 --cluster.peer=10.99.0.2:9095";
const LISTEN: &str = "--cluster.listen-address=0.0.0.0:9094 \
    --cluster.advertise-address=192.0.2.1:9094 --cluster.peer=192.0.2.2:9094";
const ADVERTISE: &str = "--cluster.listen-address=0.0.0.0:9094 \
    --cluster.advertise-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094";
const CLOSED: &str = "--cluster.listen-address=";

/// The unit, the file that has its `ExecStart`, the cluster flags there, and those that
/// Alertmanager must get.
const UNITS: [(&str, &str, &str, &str); 9] = [
    ("no-timers.service", "no-timers.service", OWN, OVERLAY),
    ("listen.service", "listen.service", OWN, LISTEN),
    ("advertise.service", "advertise.service", OWN, ADVERTISE),
    ("aliased.service", "alertmanager.service.d/override.conf", OWN, OTHER_PORT),
    ("instance@a.service", "instance@.service", OWN, OVERLAY),
    ("alone.service", "alone.service", OWN, CLOSED),
    ("closed-by-default.service", "closed-by-default.service", "", CLOSED),
    ("closed-by-default.service", "closed-by-default.service", OWN, OWN),
    ("unchanged.service", "unchanged.service", OWN, OWN),
];

/// An upgrade of the package replaces the generator and the launch script, and keeps the records.
#[test]
#[ignore = "needs namespaces and /dev/net/tun: scripts/test.sh runs it"]
fn records_of_version_0_4_start_their_units() {
    let machine = Machine::new("machine1");
    let identities = Identity::all(2, Family::V4, &[Family::V4]);
    let files = Tunnel::write_files(&identities[0], &shared_file(GOSSIP_ONLY, &identities));
    // The record of aliased.service names this file, which needs quotes.
    let other = shared_file("[gossip]\nport = 9095", &identities);
    std::fs::write(files.path().join("it's mine.toml"), other).expect("cannot write a file");
    install(&machine, files.path());
    let script = "cd /run/etc; rm -rf systemd; mkdir -p systemd/system
        cp -r \"$0/tests/compatibility/records_of_0_4\" systemd/hushwire
        install \"$0/src/alertmanager/systemd/launch.sh\" systemd/hushwire/launch
        install \"$0/src/alertmanager/systemd/generator.sh\" /run/generator
        install /bin/echo /run/bin/alertmanager";
    machine.run("sh", &["-ec", script, env!("CARGO_MANIFEST_DIR")]);
    let _hushwire = machine.start(HUSHWIRE, &["up"]);
    machine.run(HUSHWIRE, &["wait", "--timeout", "60"]);

    for (unit, file, own, expected) in UNITS {
        let arguments = start(&machine, unit, file, own);
        assert_eq!(arguments, format!("--config.file=a.yml {expected}\n"), "{unit}");
    }
    // Later versions may add other timers.
    let arguments = start(&machine, "overlay.service", "overlay.service", OWN);
    assert!(arguments.contains(OVERLAY) && !arguments.contains("192.0.2."), "{arguments}");
    assert!(arguments.contains("--cluster.probe-interval="), "no timers in {arguments}");
}

/// Writes the file of a unit, and starts it as systemd would. Returns Alertmanager's arguments.
fn start(machine: &Machine, unit: &str, file: &str, flags: &str) -> String {
    let text = format!("[Service]\nExecStart=/run/bin/alertmanager --config.file=a.yml {flags}");
    let script = r#"unit=$0 file=/run/etc/systemd/system/$1
        mkdir -p "${file%/*}"; echo "$2" >"$file"
        rm -rf /run/generated; mkdir /run/generated; /run/generator /run/generated
        commands() { sed -n "s/%n/$unit/g; s/^$1=[-+]*//p" "/run/generated/$unit.d"/*.conf; }
        commands ExecStart | sh"#;
    machine.run("sh", &["-ec", script, unit, file, &text])
}
