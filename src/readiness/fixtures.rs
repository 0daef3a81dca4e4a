//! Members and replies for the table tests, as machine1 of three sees them.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use crate::alertmanager::flags::Flags;
use crate::alertmanager::local_member::{ApiState, LocalMember};
use crate::alertmanager::memberlist::{Alive, Error, Member};
use crate::alertmanager::survey::{Answer, Identity, Reply, Survey};
use crate::config::model::Config;
use crate::config::parser;
use crate::tunnel::PublicKey;

pub(super) fn key(number: u8) -> String {
    PublicKey::from_bytes([number * 8; 32]).to_string()
}

pub(super) fn config() -> Config {
    let block = |n| {
        let key = key(n);
        format!(
            "[[peer]]\nname = 'machine{n}'\npublic_key = '{key}'\nallowed_ips = ['10.99.0.{n}/32']\n"
        )
    };
    let shared_config = parser::parse_for_all(&[1, 2, 3].map(block).concat(), Path::new("a.toml"));
    shared_config.unwrap().for_addresses(&["10.99.0.1/32".parse().unwrap()])
}

pub(super) fn member(number: u8) -> Member {
    Member { name: format!("machine{number}"), address: moved(number).0 }
}

pub(super) fn moved(number: u8) -> Identity {
    (([10, 99, 0, number], 9094).into(), vec![number])
}

pub(super) fn not_moved(number: u8) -> Identity {
    (([192, 0, 2, number], 9094).into(), vec![number])
}

/// Returns the answer of the first of these members, which lists them all.
pub(super) fn answer(listed: &[Identity]) -> Result<Answer, Error> {
    let identity = listed.first().cloned();
    Ok(Answer { listed: listed.iter().cloned().collect(), suspects: Alive::new(), identity })
}

pub(super) fn refused() -> Result<Answer, Error> {
    Err(Error::Connect(ErrorKind::ConnectionRefused.into()))
}

pub(super) fn frozen() -> Result<Answer, Error> {
    Err(Error::Timeout(Duration::from_secs(3)))
}

/// Returns the replies of the machines with these numbers.
pub(super) fn survey(replies: impl IntoIterator<Item = (u8, Result<Answer, Error>)>) -> Survey {
    let reply = |(number, answer)| Reply { member: member(number), answer };
    Survey { replies: replies.into_iter().map(reply).collect(), ..Survey::default() }
}

pub(super) type Change = fn(&mut LocalMember);

/// Returns machine1's member after a change. Before it, that listens on all addresses, and is in a
/// cluster with machine2, outside the overlay.
pub(super) fn old_member(change: Change) -> LocalMember {
    let mut local = LocalMember {
        process: None,
        age: None,
        flags: None,
        label: None,
        gossip: "[::]:9094".parse().ok(),
        uid: None,
        api: ApiState::Ready,
        is_api_open: true,
        advertised: None,
        listed: Ok(Alive::new()),
        assigned: [not_moved(1).0, moved(1).0].into(),
        tls_clients: Vec::new(),
        is_covered_by_strict: false,
        is_address_gone: false,
        has_proxy_on_host: false,
    };
    set_flags(&mut local, "--cluster.peer=192.0.2.2:9094");
    list(&mut local, &[not_moved(1), not_moved(2)]);
    change(&mut local);
    local
}

/// Lets the member list these members, of which it is the first.
pub(super) fn list(local: &mut LocalMember, members: &[Identity]) {
    local.advertised = Some(members[0].0);
    local.listed = Ok(members.iter().cloned().collect());
}

pub(super) fn set_flags(local: &mut LocalMember, line: &str) {
    local.flags = Some(Flags::parse(&Vec::from_iter(line.split_whitespace().map(Into::into))));
}

pub(super) fn with_tls(local: &mut LocalMember) {
    set_flags(local, "--cluster.peer=192.0.2.2:9094 --cluster.tls-config=tls.yml");
}

pub(super) fn move_to_overlay(local: &mut LocalMember) {
    local.gossip = Some(moved(1).0);
    set_flags(local, "--cluster.peer=10.99.0.2:9094 --cluster.peer=10.99.0.3:9094");
    list(local, &[moved(1), moved(2)]);
}

/// Lets the member answer neither on its API nor on its gossip port.
pub(super) fn stall(local: &mut LocalMember) {
    (local.api, local.advertised) = (ApiState::Silent, None);
    local.listed = Err(Error::Timeout(Duration::from_secs(3)));
}
