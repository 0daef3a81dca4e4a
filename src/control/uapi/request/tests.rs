//! Valid and invalid requests, then mutated and very long ones.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::*;
use crate::control::uapi::render_set;

const KEY: &str = "0101010101010101010101010101010101010101010101010101010101010101";
const ZERO: &str = "0000000000000000000000000000000000000000000000000000000000000000";

fn parse(text: &str) -> Result<Request, Errno> {
    parse_request(text, |name| (name == "eth0").then_some(7))
}

fn set(lines: &str) -> Result<Vec<Change>, Errno> {
    match parse(&format!("set=1\n{lines}\n\n"))? {
        Request::Set(changes) => Ok(changes),
        other => panic!("{other:?}"),
    }
}

/// Parses lines that follow a `public_key`, and returns the change of that peer.
fn peer(lines: &str) -> Result<PeerChange, Errno> {
    match set(&format!("public_key={KEY}\n{lines}"))?.as_slice() {
        [Change::Peer(change)] => Ok(change.clone()),
        other => panic!("{other:?}"),
    }
}

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

#[test]
fn six_operations_are_known_and_end_with_an_empty_line() {
    assert_eq!(parse("get=1\n\n"), Ok(Request::Get));
    assert_eq!(parse("status=1\n\n"), Ok(Request::Status));
    assert_eq!(parse("cluster=1\n\n"), Ok(Request::Cluster));
    assert_eq!(parse("set=1\n\n"), Ok(Request::Set(vec![])));
    assert_eq!(parse("outages=7-9\n\n"), Ok(Request::Outages(7, 9)));
    assert_eq!(parse("outages=7--9\n\n"), Err(Errno::Invalid));
    assert_eq!(parse("reload=1\n\n"), Ok(Request::Reload));
    for bad in ["", "\n", "get=1\n", "get=2\n\n", "get\n\n", "GET=1\n\n", "show=1\n\n", "=\n\n"] {
        assert_eq!(parse(bad), Err(Errno::Protocol), "{bad:?}");
    }
    assert_eq!(parse("get=1\nset=1\n\n"), Err(Errno::Invalid));
    assert_eq!(parse("status=1\nx=1\n\n"), Err(Errno::Invalid));
}

#[test]
fn device_changes_keep_their_order() {
    let upper = KEY.replace("01", "AB");
    let changes = set(&format!(
        "private_key={upper}\nlisten_port=51820\nfwmark=4294967295\nreplace_peers=true"
    ));
    assert_eq!(
        changes.unwrap(),
        [
            Change::PrivateKey(Some(PrivateKey::from_bytes([0xab; KEY_LEN]))),
            Change::ListenPort(51820),
            Change::Fwmark(u32::MAX),
            Change::RemoveAllPeers,
        ]
    );
    assert_eq!(set(&format!("private_key={ZERO}")).unwrap(), [Change::PrivateKey(None)]);
    assert_eq!(set("fwmark=0").unwrap(), [Change::Fwmark(0)]);
}

#[test]
fn keys_of_one_peer_become_one_change() {
    let change = peer(&format!(
        "update_only=true\nprotocol_version=1\npreshared_key={KEY}\nendpoint=192.0.2.2:51820\n\
         persistent_keepalive_interval=25\nreplace_allowed_ips=true\n\
         allowed_ip=10.99.0.2/32\nallowed_ip=fd00::2/64\nallowed_ip=-10.0.0.9/8"
    ));
    assert_eq!(
        change.unwrap(),
        PeerChange {
            update_only: true,
            preshared_key: Some(Some(PresharedKey::from_bytes([1; KEY_LEN]))),
            endpoint: Some("192.0.2.2:51820".parse().unwrap()),
            persistent_keepalive: Some(25),
            replace_allowed_ips: true,
            allowed_ips: vec![
                AllowedIpChange::Add(net("10.99.0.2/32")),
                AllowedIpChange::Add(net("fd00::/64")),
                AllowedIpChange::Remove(net("10.0.0.0/8")),
            ],
            ..PeerChange::new(PublicKey::from_bytes([1; KEY_LEN]))
        }
    );
    assert_eq!(peer(&format!("preshared_key={ZERO}")).unwrap().preshared_key, Some(None));
    let untouched = peer("protocol_version=1").unwrap();
    assert_eq!(untouched, PeerChange::new(PublicKey::from_bytes([1; KEY_LEN])));
}

#[test]
fn each_public_key_starts_a_peer_and_remove_overrides_its_other_keys() {
    let other = KEY.replace("01", "02");
    let changes = set(&format!(
        "public_key={KEY}\nremove=true\nallowed_ip=10.0.0.0/8\npublic_key={other}\n\
         persistent_keepalive_interval=0\npublic_key={KEY}"
    ))
    .unwrap();
    let [Change::RemovePeer(removed), Change::Peer(second), Change::Peer(third)] =
        changes.as_slice()
    else {
        panic!("{changes:?}")
    };
    assert_eq!(removed, &third.public_key);
    assert_eq!(second.public_key.to_hex(), other);
    assert_eq!(second.persistent_keepalive, Some(0));
}

#[test]
fn replace_allowed_ips_also_replaces_earlier_lines() {
    let lines = "allowed_ip=10.0.0.0/8\nreplace_allowed_ips=true\nallowed_ip=10.1.0.0/16";
    let change = peer(lines).unwrap();
    assert_eq!(change.allowed_ips, [AllowedIpChange::Add(net("10.1.0.0/16"))]);
}

#[test]
fn endpoint_is_an_address_with_a_port() {
    let read = |text: &str| {
        let endpoint = peer(&format!("endpoint={text}"))?.endpoint.unwrap();
        Ok::<_, Errno>(endpoint.to_string())
    };
    assert_eq!(read("[2001:db8::2]:51820").unwrap(), "[2001:db8::2]:51820");
    assert_eq!(read("[::ffff:192.0.2.2]:51820").unwrap(), "192.0.2.2:51820");
    assert_eq!(read("[fe80::1%3]:51820").unwrap(), "[fe80::1%3]:51820");
    assert_eq!(read("[fe80::1%eth0]:51820").unwrap(), "[fe80::1%7]:51820");
    for bad in [
        "",
        ":",
        "192.0.2.2",
        "192.0.2.2:",
        "192.0.2.2:0",
        "192.0.2.2:65536",
        "192.0.2.2:+1",
        "2001:db8::2:51820",
        "[2001:db8::2]",
        "[fe80::1%eth9]:51820",
        "[fe80::1%]:51820",
        "[192.0.2.2%eth0]:51820",
        "machine2.example.org:51820",
    ] {
        assert_eq!(read(bad), Err(Errno::Invalid), "{bad:?}");
    }
}

#[test]
fn one_wrong_line_makes_the_request_invalid() {
    let short = &KEY[1..];
    for bad in [
        &format!("private_key={short}"),
        "private_key=",
        "listen_port=65536",
        "listen_port=-1",
        "listen_port=+1",
        "listen_port=",
        "listen_port= 1",
        "fwmark=4294967296",
        "fwmark=0x1",
        "replace_peers=false",
        "replace_peers=",
        "no_such_key=1",
        "endpoint=192.0.2.2:51820",
        "preshared_key=",
        "errno=0",
        "set=1",
        &format!("public_key={short}"),
    ] {
        assert_eq!(set(&format!("fwmark=1\n{bad}\nfwmark=2")), Err(Errno::Invalid), "{bad}");
    }
    for bad in [
        "remove=false",
        "remove=1",
        "update_only=",
        "preshared_key=00",
        "protocol_version=2",
        "persistent_keepalive_interval=65536",
        "persistent_keepalive_interval=off",
        "replace_allowed_ips=no",
        "allowed_ip=10.0.0.0",
        "allowed_ip=10.0.0.0/33",
        "allowed_ip=/8",
        "allowed_ip=--10.0.0.0/8",
        "allowed_ip=fd00::/129",
        "allowed_ip=10.0.0/8",
        "allowed_ip=",
        "allowed_ip=10.0.0.0/+8",
        "listen_port=1",
        "private_key=00",
        "fwmark=1",
        "last_handshake_time_sec=1",
    ] {
        assert_eq!(peer(bad), Err(Errno::Invalid), "{bad}");
    }
    assert_eq!(set("fwmark=1\nwhat"), Err(Errno::Protocol));
    assert_eq!(parse("set=1\nfwmark=1\n"), Err(Errno::Protocol));
}

#[test]
fn next_request_after_an_invalid_one_is_parsed() {
    let mut parser = Parser::new(|_| None);
    assert_eq!(parser.line(b"set=1"), None);
    assert_eq!(parser.line(b"\xff\xfe"), None);
    assert_eq!(parser.line(b"get=1"), None);
    assert!(parser.is_in_request());
    assert_eq!(parser.line(b""), Some(Err(Errno::Protocol)));
    assert!(!parser.is_in_request());
    assert_eq!(parser.line(b"get=1"), None);
    assert_eq!(parser.line(b""), Some(Ok(Request::Get)));
}

#[test]
fn mutated_requests_never_panic_and_always_have_a_result() {
    let seed_text = format!(
        "set=1\nprivate_key={KEY}\nlisten_port=51820\nfwmark=1\nreplace_peers=true\n\
         public_key={KEY}\nupdate_only=true\npreshared_key={ZERO}\nprotocol_version=1\n\
         endpoint=[fe80::1%eth0]:51820\npersistent_keepalive_interval=25\n\
         replace_allowed_ips=true\nallowed_ip=-fd00::/64\nallowed_ip=10.0.0.0/8\nremove=true\n\n"
    );
    let seed = fastrand::u64(..);
    println!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    for _ in 0..20_000 {
        let mut bytes = seed_text.clone().into_bytes();
        for _ in 0..random.usize(1..6) {
            let at = random.usize(..=bytes.len());
            match random.u8(..4) {
                0 if at < bytes.len() => bytes[at] = random.u8(..),
                1 if at < bytes.len() => drop(bytes.remove(at)),
                2 => bytes.insert(at, b"\n=-/:%[]0f"[random.usize(..10)]),
                _ => bytes.truncate(at),
            }
        }
        let mut parser = Parser::new(|_| Some(1));
        let answer = bytes.split(|&byte| byte == b'\n').find_map(|line| parser.line(line));
        // An unfinished request always ends with the next empty line.
        if answer.is_none() {
            assert!(parser.line(b"").is_some());
        }
    }
}

/// Both measurements parse the same number of lines. If parsing took quadratic time, the single
/// request would take 255 times as long as all the short requests together.
#[test]
fn peer_with_130_560_allowed_ips_is_parsed_in_linear_time() {
    let in_parts: Duration = (0..255).map(|_| cpu_time_to_parse(512)).sum();
    let at_once = cpu_time_to_parse(130_560);
    assert!(at_once < 4 * in_parts, "{at_once:?} for one request, {in_parts:?} for 255 short ones");
}

/// Returns the CPU time for a peer with this many allowed IPs. Waiting for a busy machine does not
/// count.
fn cpu_time_to_parse(count: usize) -> Duration {
    let mut text = format!("public_key={KEY}");
    for n in 0..count / 2 {
        text += &format!("\nallowed_ip=10.0.{}.{}/32\nallowed_ip=fd00::{n:x}/128", n >> 8, n & 255);
    }

    let start = clock_gettime(ClockId::ThreadCPUTime);
    let changes = set(&text).unwrap();
    let time = clock_gettime(ClockId::ThreadCPUTime) - start;

    let [Change::Peer(change)] = changes.as_slice() else { panic!("one peer") };
    assert_eq!(change.allowed_ips.len(), count);
    time.try_into().unwrap()
}

#[test]
fn errno_numbers_are_those_that_wg_expects() {
    let all = [Errno::Invalid, Errno::Protocol, Errno::PortInUse, Errno::NotPermitted, Errno::Io];
    assert_eq!(all.map(Errno::code), [-22, -71, -98, -1, -5]);
}

#[test]
fn rendered_changes_are_parsed_as_the_same() {
    let text = format!(
        "set=1\nprivate_key={KEY}\nlisten_port=4242\nfwmark=7\nreplace_peers=true\n\
         public_key={KEY}\nupdate_only=true\npreshared_key={KEY}\nendpoint=[fe80::1%2]:51820\n\
         persistent_keepalive_interval=25\nreplace_allowed_ips=true\nallowed_ip=10.99.0.2/32\n\
         allowed_ip=-fd00::/8\npublic_key={KEY}\nremove=true\npublic_key={KEY}\npreshared_key={ZERO}\n\n"
    );
    let Ok(Request::Set(mut changes)) = parse(&text) else { panic!("refused") };
    assert_eq!(*render_set(&changes), text);
    // Changes of the device come first: after the first peer, they would be for that peer.
    changes.reverse();
    assert!(render_set(&changes).starts_with("set=1\nreplace_peers=true\nfwmark=7\n"));
}
