//! `hushwire doctor --at` names an earlier outage, also after all machines were restarted.

use std::process::Output;

use crate::support::lab::{Family, Lab};
use crate::support::tunnel::{Identity, Tunnel};
use crate::support::{seconds, wait_for};

/// Returns the exit code and the output of `hushwire doctor --at TIME`.
pub(crate) fn ask(tunnel: &Tunnel<'_>, at: u64) -> (Option<i32>, String) {
    let Output { status, stdout, stderr } = tunnel.hushwire("doctor", &["--at", &at.to_string()]);
    (status.code(), String::from_utf8_lossy(&[stdout, stderr].concat()).replace("\n  ", " "))
}

pub(crate) fn now() -> u64 {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    now.expect("it is after 1970").as_secs()
}

/// Makes the record of a stopped hushwire begin a day ago.
fn make_older(tunnel: &Tunnel<'_>) {
    let since = (now() - 86_400).to_string();
    let hash = |hash: u32, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    let checksum = since.bytes().fold(0x811c_9dc5, hash);
    let write = format!(
        "printf '%-246s %08x\\n' {since} {checksum} | dd conv=notrunc of=$(ls /run/state/*.record)"
    );
    tunnel.machine().run("sh", &["-c", &write]);
}

#[test]
fn doctor_names_an_earlier_outage_also_after_all_machines_were_restarted() {
    let lab = Lab::new(3);
    let mut tunnels = Tunnel::start_all(&lab, &Identity::all(3, Family::V4, &[Family::V4]));
    let wait_until = |is_up: bool, tunnels: &[Tunnel<'_>]| {
        wait_for(&format!("both ends to notice: {is_up}"), seconds(30), || {
            let is_noticed =
                tunnels[0].peer("machine2").up == is_up && tunnels[1].peer("machine1").up == is_up;
            is_noticed.then_some(())
        });
    };
    wait_until(true, &tunnels);
    let cut = "table inet cut { chain in { type filter hook input priority 0; \
               ip saddr 192.0.2.1 udp dport 51820 drop; }; }";
    lab.machine(2).run("nft", &[cut]);
    wait_until(false, &tunnels);
    let at = now();
    // The reason of most of the outage counts.
    std::thread::sleep(seconds(15));
    lab.machine(2).run("nft", &["delete table inet cut"]);
    wait_until(true, &tunnels);
    // From each machine: the others tell what they have recorded, as soon as they are heard.
    let expect = |tunnels: &[Tunnel<'_>], at: u64, code: i32, sentences: [&str; 2]| {
        for tunnel in tunnels {
            let what = format!("{sentences:?} on {}", tunnel.machine().name);
            wait_for(&what, seconds(30), || {
                let (found, text) = ask(tunnel, at);
                let is_right = found == Some(code)
                    && text.starts_with(sentences[0])
                    && text.contains(sentences[1])
                    && !text.contains("did not answer");
                println!("{}: {text}", tunnel.machine().name);
                is_right.then_some(())
            });
        }
    };
    let outage = [
        "machine1 and machine2 did not hear each other from ",
        ": machine1 cannot reach machine2\n",
    ];
    expect(&tunnels, at, 1, outage);
    for tunnel in &mut tunnels {
        tunnel.terminate();
        make_older(tunnel);
    }
    tunnels.iter_mut().for_each(Tunnel::restart);
    tunnels.iter_mut().for_each(Tunnel::wait_until_attached);
    expect(&tunnels, at, 1, outage);
    expect(&tunnels, at - 3600, 0, ["the network was whole from ", ""]);
}
