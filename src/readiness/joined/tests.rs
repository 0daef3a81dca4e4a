//! The outcome of the check for each situation, as machine1 of three sees it.

use super::NotJoined;
use super::decision::{Judge, LocalFacts, MemberFacts, Purpose};
use super::obstacle::Obstacle;
use super::splits::Responder;
use crate::alertmanager::memberlist::Alive;
use crate::alertmanager::survey::Identity;
use crate::alertmanager::survey::own_member;
use crate::cli::commands::status::tests::{peer, status};
use crate::deployment::Deployment;
use crate::health::cluster::tests::{healthy, say};
use crate::health::cluster::{Cluster, GossipPort};
use crate::health::status::{PeerStatus, Status};
use crate::readiness::fixtures::{config, key, member, moved, not_moved};
use crate::tunnel::Trouble;

/// The facts of one poll. The default is a healthy cluster on the overlay.
struct Scene {
    status: Status,
    local: LocalFacts,
    members: MemberFacts,
}

impl Scene {
    fn healthy() -> Self {
        let tunnel = |n| PeerStatus { public_key: key(n), ..peer(&format!("machine{n}")) };
        let mut status = status(vec![tunnel(2), tunnel(3)]);
        (status.interface.public_key, status.interface.gossip_port) = (key(1), GossipPort::Open);

        let mut reports = healthy(&[1, 2, 3].map(key));
        for (machine, number) in reports.machines.iter_mut().zip(1..) {
            machine.name = Some(member(number).name);
        }

        let member = own_member(&config()).unwrap();
        let local = LocalFacts { member, has_tls: false, is_blocked: false, reports: Ok(reports) };
        let mut scene = Self { status, local, members: MemberFacts::default() };
        scene.answer(&[moved(1), moved(2), moved(3)]);
        scene
    }

    /// Lets these members answer as one cluster.
    fn answer(&mut self, cluster: &[Identity]) {
        let responder = |identity: &Identity| Responder {
            machine: member(identity.1[0]).name,
            identity: identity.clone(),
            listed: cluster.iter().cloned().collect(),
            suspects: Alive::new(),
        };
        self.members.responders = cluster.iter().map(responder).collect();
    }

    fn list_everywhere(&mut self, identity: &Identity) {
        for responder in &mut self.members.responders {
            responder.listed.insert(identity.clone());
        }
    }

    /// Adds a member that is listed and alive, but does not answer on the overlay.
    fn add_live(&mut self, identity: Identity) {
        self.list_everywhere(&identity);
        self.members.live_elsewhere.insert(identity);
    }

    fn reports(&mut self) -> &mut Cluster {
        self.local.reports.as_mut().unwrap()
    }

    fn stop_third_member(&mut self) {
        self.answer(&[moved(1), moved(2)]);
        self.members.closed_members.push(member(3));
    }

    /// Takes down the tunnel from here to machine3, while machine2 still reaches it.
    fn cut_third_machine(&mut self) {
        self.answer(&[moved(1), moved(2)]);
        let since = self.status.time - 20.0;
        let tunnel = &mut self.status.peers[1];
        (tunnel.up, tunnel.down_since) = (false, Some(since));
        self.reports().machines[2].report = None;
        say(self.reports(), 1, 3, Trouble::Silent);
    }

    fn switch_off_third_machine(&mut self) {
        self.cut_third_machine();
        say(self.reports(), 2, 3, Trouble::Silent);
    }

    /// Lets machine1 alone list an earlier instance of machine2, which sorts first.
    fn share_turn(&mut self) {
        self.members.responders[0].listed.insert((moved(2).0, vec![0]));
    }

    /// Returns the outcome in words, with `; ` between its lines.
    fn outcome(self, judge: &mut Judge) -> String {
        let (config, Self { status, local, members }) = (config(), self);
        let machines = judge.choose_machines(local, &config, &status);
        let joined = machines.and_then(|it| judge.decide(it, members, &config, &status));
        joined.map_or_else(words, |joined| joined.to_string().replace('\n', "; "))
    }
}

fn words(obstacle: Obstacle) -> String {
    match obstacle.describe(&config(), &Deployment::Host) {
        NotJoined::Yet(causes) => format!("not yet: {}", causes.join("; ")),
        NotJoined::Never(cause) => format!("never: {cause}"),
    }
}

type Change = fn(&mut Scene);

fn poll(judge: &mut Judge, change: Change) -> String {
    let mut scene = Scene::healthy();
    change(&mut scene);
    scene.outcome(judge)
}

const JOINED: &str = "joined: machine2 and machine3";

#[test]
fn each_situation_has_its_outcome() {
    let rows: &[(Change, &str)] = &[
        // Joined.
        (|_| {}, JOINED),
        (
            |it| it.answer(&[not_moved(1), moved(2), not_moved(3)]),
            "joined: machine2 and machine3; still to move: machine1 and machine3",
        ),
        (
            Scene::stop_third_member,
            "joined: machine2; no member: on machine3, nothing listens on 10.99.0.3:9094",
        ),
        (
            Scene::switch_off_third_machine,
            "joined: machine2; no member: the tunnel to machine3 is down for 20 s",
        ),
        (
            |it| {
                it.answer(&[moved(1), moved(2)]);
                it.reports().machines[2].report.as_mut().unwrap().attached = false;
            },
            "joined: machine2; no member: the overlay interface is not up on machine3",
        ),
        // A dead member that is still listed, and a daemon that cannot query its peers.
        (|it| it.list_everywhere(&not_moved(9)), JOINED),
        (|it| it.local.reports = Ok(Cluster::default()), JOINED),
        // This machine.
        (
            |it| it.local.has_tls = true,
            "never: Alertmanager has --cluster.tls-config, so only members with a certificate can \
             query it",
        ),
        (
            |it| it.local.is_blocked = true,
            "not yet: machine1: Alertmanager runs without the launcher, and strict blocks its \
             gossip. Deploy no other member yet. For a service, run `hushwire attach UNIT`. For a \
             container, restore the launcher in its file, and deploy it again; `hushwire doctor` \
             has the details",
        ),
        (|it| it.local.reports = Err("no reply".into()), "not yet: no reply"),
        (
            |it| it.status.interface.gossip_port = GossipPort::Dropped,
            "not yet: no connection from hush0 has reached the gossip port here yet",
        ),
        // The tunnels.
        (
            |it| say(it.reports(), 2, 3, Trouble::Silent),
            "not yet: the tunnel between machine2 and machine3 is down; `hushwire doctor` names \
             the fix",
        ),
        (
            |it| it.status.peers.truncate(1),
            "not yet: the running hushwire does not know machine3, which is in the file: run \
             `hushwire reload`; `hushwire doctor` names the fix",
        ),
        (
            Scene::cut_third_machine,
            "not yet: the tunnel to machine3 is down for 20 s, but machine2 reaches it; \
             `hushwire doctor` names the fix",
        ),
        (
            |it| {
                it.switch_off_third_machine();
                it.reports().machines[1].report = None;
            },
            "not yet: the tunnel to machine3 is down for 20 s; machine2 has not reported the \
             state of its tunnels; `hushwire doctor` names the fix",
        ),
        // The members.
        (
            |it| it.members.closed_members.push(member(1)),
            "not yet: machine1: nothing listens on 10.99.0.1:9094, so Alertmanager is stopped or \
             listens elsewhere; run `hushwire doctor`",
        ),
        (
            |it| it.members.query_errors.push("machine3 is frozen".into()),
            "not yet: machine3 is frozen",
        ),
        (
            |it| it.members.responders[0].listed = [moved(1)].into(),
            "not yet: machine1's Alertmanager runs alone",
        ),
        (
            |it| it.members.responders[2].listed = [moved(3), not_moved(9)].into(),
            "not yet: machine1 and machine3 are in separate clusters",
        ),
        (
            |it| it.add_live(not_moved(9)),
            "not yet: the live member 192.0.2.9:9094 is on no machine of a.toml: add its machine, \
             or stop it",
        ),
        (
            |it| {
                it.stop_third_member();
                it.add_live(not_moved(3));
            },
            "not yet: the live member 192.0.2.3:9094 does not answer on the overlay; on machine3, \
             nothing listens on 10.99.0.3:9094; a member that listens on one address needs the \
             quick restart; see \"All at once\" in /usr/share/doc/hushwire/docs/migration.md",
        ),
        (
            |it| {
                it.switch_off_third_machine();
                it.add_live((([192, 0, 2, 3], 9095).into(), vec![3]));
            },
            "not yet: the live member 192.0.2.3:9095 has another gossip port than the overlay; the \
             tunnel to machine3 is down for 20 s; `hushwire doctor` names the fix",
        ),
        (
            Scene::share_turn,
            "not yet: machine1 still lists the previous instance of machine2, and notifies \
             together with machine2 until that is dropped",
        ),
    ];

    let outcomes = rows.iter().map(|(change, _)| poll(&mut Judge::new(Purpose::Wait), *change));
    let wrong: Vec<_> = outcomes.zip(rows).filter(|(outcome, row)| outcome != row.1).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(words(Obstacle::NoMember), "never: this machine has no Alertmanager in a.toml");
}

#[test]
fn each_check_of_attach_tolerates_one_obstacle() {
    let changes: [Change; 2] = [|it| it.local.is_blocked = true, Scene::share_turn];
    let passes = |purpose| changes.map(|change| poll(&mut Judge::new(purpose), change) == JOINED);
    assert_eq!(passes(Purpose::BeforeMove), [true, false]);
    assert_eq!(passes(Purpose::BeforeRollback), [false, true]);
}

#[test]
fn live_member_that_misses_a_ping_counts_until_nobody_lists_it() {
    let judge = &mut Judge::new(Purpose::Wait);
    let first = poll(judge, |it| it.add_live(not_moved(9)));
    assert_ne!(first, JOINED);
    assert_eq!(poll(judge, |it| it.list_everywhere(&not_moved(9))), first);
    assert_eq!(poll(judge, |_| {}), JOINED);
}

#[test]
fn sign_of_life_also_fails_the_next_poll() {
    let judge = &mut Judge::new(Purpose::Wait);
    let first = poll(judge, Scene::cut_third_machine);
    assert_eq!(poll(judge, Scene::switch_off_third_machine), first);
    assert!(poll(judge, Scene::switch_off_third_machine).starts_with("joined: machine2;"));
}
