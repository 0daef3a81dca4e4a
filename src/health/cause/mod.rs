//! The table of causes: every reason for failed gossip that hushwire can name, with its wording,
//! fix and rank.
//!
//! The status, the log, the metrics, `doctor` and the outage log all take their labels, wording and
//! precedence from here. A message states what was observed, or says "may" if the evidence is
//! inconclusive. Possible explanations go into the fix.
//!
//! To add a cause, add a row to the table and the code that detects it. If the row names a new
//! section, add that paragraph to hushwire(8).

mod trouble;

use std::cmp::Reverse;

use crate::deployment::{Advice, NOT_ROOT_FIX};
use crate::pages::OPERATIONS_PAGE;

/// How much a cause explains. Of two causes for the same failure, the higher one is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Nothing arrives, and nothing else is known.
    Silence,
    /// The direction in which nothing arrives is known.
    Direction,
    /// The tunnel is up, and some packets get no reply.
    Symptom,
    /// A probe or a counter shows where packets are dropped, but not which setting causes that.
    Located,
    /// A wrong key, address or setting is identified.
    Identified,
    /// The interface is down, which explains the symptoms of all peers.
    Interface,
    /// hushwire does not run, which explains everything else.
    Process,
}

/// The values for the placeholders of a message or fix.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Context<'a> {
    /// The machine that has the cause.
    pub(crate) machine: &'a str,
    /// The other machine that the cause affects, or several of them as one text.
    pub(crate) peer: &'a str,
    /// A key, an address or a measurement. Empty if there is none.
    pub(crate) detail: &'a str,
}

impl<'a> Context<'a> {
    /// Returns the context for a cause on `machine` that affects `peer`.
    pub(crate) fn between(machine: &'a str, peer: &'a str) -> Self {
        Self { machine, peer, detail: "" }
    }
}

/// Defines [`Cause`] from rows of `Variant = label, rank, manual section, advice { message, fix,
/// trouble }`.
///
/// The fix is written for a host. A row names an [`Advice`] if another deployment needs a different
/// fix.
///
/// The texts are format strings, so the compiler checks their placeholders. If there is a detail,
/// the text after `+` is appended to the message, or `with_detail` replaces the message.
///
/// Only causes that the tunnel observes have `trouble`. It lists each [`Side`] that can have the
/// cause, with the label for `hushwire_peer_trouble`, `status --json` and the outage log.
macro_rules! causes {
    (
        ($machine:ident, $peer:ident, $detail:ident)
        $($name:ident = $label:literal, $rank:ident, $section:literal $(, $advice:ident)? {
            message: $message:literal $(+ $suffix:literal)?,
            $(with_detail: $detailed:literal,)?
            fix: $fix:literal,
            $(trouble: $($side:ident $trouble:literal),+;)?
        })+
    ) => {
        /// A reason why gossip fails, or is at risk.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Cause {
            $($name,)+
        }

        impl Cause {
            pub(crate) const ALL: &[Self] = &[$(Self::$name,)+];

            /// The causes that the tunnel observes, each with its side and its trouble label.
            pub(crate) const TROUBLES: &[(Self, Side, &str)] = &[
                $($($((Self::$name, Side::$side, $trouble),)+)?)+
            ];

            /// Returns the identifier in the log and in the outage log.
            pub(crate) const fn label(self) -> &'static str {
                match self { $(Self::$name => $label,)+ }
            }

            /// Returns the label of the metric `hushwire_peer_trouble` for a side; `None` if the
            /// tunnel does not observe this cause there.
            pub(crate) const fn peer_trouble_label(self, side: Side) -> Option<&'static str> {
                match (self, side) {
                    $($($((Self::$name, Side::$side) => Some($trouble),)+)?)+
                    _ => None,
                }
            }

            pub(crate) fn rank(self) -> Rank {
                match self { $(Self::$name => Rank::$rank,)+ }
            }

            /// Returns the title of this cause's paragraph under DIAGNOSIS in hushwire(8).
            ///
            /// `doctor --json` prints the title, so it must never change.
            pub(crate) fn section(self) -> &'static str {
                match self { $(Self::$name => $section,)+ }
            }

            /// Returns the kind of this cause's fix; `None` if the fix holds in every deployment.
            pub(crate) fn advice(self) -> Option<Advice<'static>> {
                match self {
                    $($(Self::$name => Some(Advice::$advice),)?)+
                    _ => None,
                }
            }

            /// Returns what was observed, as a clause.
            pub(crate) fn message(self, context: Context<'_>) -> String {
                let Context { machine: $machine, peer: $peer, detail: $detail } = context;
                match self {
                    $(
                        $(Self::$name if !$detail.is_empty() => {
                            format!($message) + &format!($suffix)
                        })?
                        $(Self::$name if !$detail.is_empty() => format!($detailed),)?
                        Self::$name => format!($message),
                    )+
                }
            }

            /// Returns the fix: what the operator should do, and on which machine.
            pub(crate) fn fix(self, context: Context<'_>) -> String {
                let Context { machine: $machine, peer: $peer, detail: $detail } = context;
                match self { $(Self::$name => format!($fix),)+ }
            }
        }
    };
}

causes! {
    (machine, peer, detail)

    // The process.
    NotRunning = "not_running", Process, "Not running", StartTunnel {
        message: "hushwire does not run for the interface {detail}",
        fix: "start it",
    }
    Unresponsive = "unresponsive", Process, "Not running", ReadLog {
        message: "{detail}",
        fix: "the log of hushwire may have the reason",
    }
    Stopped = "stopped", Process, "Not running", ReadLog {
        message: "hushwire was stopped on {machine}",
        fix: "start it",
    }
    Killed = "killed", Process, "Not running", ReadLog {
        message: "hushwire was killed on {machine}, or the machine failed",
        fix: "the log of {machine} may have the reason",
    }
    Paused = "paused", Process, "Not running" {
        message: "{machine} was paused, or its clock was set ahead",
        fix: "the log of {machine} may have the reason",
    }
    Unprotected = "unprotected", Process, "No firewall table", StartTunnel {
        message: "hushwire does not run, and its firewall table is missing: gossip may leave unencrypted",
        fix: "start it, or run `hushwire firewall`",
    }
    LeftoverStrict = "leftover_strict", Identified, "Not running" {
        message: "its firewall table, inet {detail}, still blocks Alertmanager's gossip outside the tunnel, so \
            Alertmanager notifies on its own",
        fix: "to let it gossip in plaintext again, run `hushwire firewall --remove` on each machine",
    }
    NoTunDevice = "no_tun_device", Process, "No TUN device", GrantPrivileges {
        message: "cannot open /dev/net/tun: {detail}",
        fix: "give {machine} the device",
    }
    NoNetAdmin = "no_net_admin", Process, "No right to change the network", GrantPrivileges {
        message: "cannot read the firewall table without CAP_NET_ADMIN",
        fix: "give {machine} the capability",
    }
    NoNftables = "no_nftables", Process, "No nf_tables" {
        message: "the kernel refuses nf_tables, which keeps gossip from leaving unencrypted: {detail}",
        fix: "run `modprobe nf_tables` (for a container, on its host). This needs Linux 4.20 or later with \
            CONFIG_NF_TABLES_INET",
    }

    // The configuration.
    InvalidFile = "invalid_file", Identified, "Configuration", EditFile {
        message: "{detail}",
        fix: "`hushwire check` shows all errors",
    }
    RolledBack = "rolled_back", Identified, "Configuration", EditFile {
        message: "hushwire runs with an earlier configuration",
        fix: "run `hushwire reload`",
    }
    ReloadRefused = "reload_refused", Identified, "Configuration", EditFile {
        message: "the last reload was refused: {detail}",
        fix: "fix that, then run `hushwire reload` again",
    }
    NotReloaded = "not_reloaded", Identified, "Configuration", ReadLog {
        message: "the configuration file has changed since hushwire loaded it"
            + ", and {detail} can still connect",
        fix: "run `hushwire reload`",
    }
    Conflict = "conflict", Identified, "Configuration" {
        // The message includes the fix.
        message: "{detail}",
        fix: "",
    }
    NoFallback = "no_fallback", Identified, "Configuration", ReadLog {
        message: "{detail}",
        fix: "until then, hushwire has no valid copy to start with",
    }
    FilterBlocksGossip = "filter_blocks_gossip", Identified, "Filter", EditFile {
        message: "[filter] does not allow all gossip",
        fix: "allow the TCP and the UDP port of Alertmanager's cluster in your copy of the file, and roll that out",
    }
    DifferentFile = "different_file", Identified, "Different files", SharePeerBlocks {
        message: "{machine} runs with a different configuration file than {peer}",
        // Say only that the texts differ: dropped packets do not prove that the settings differ.
        with_detail: "{detail}, and the texts of their configuration files differ",
        fix: "copy the right file to all machines, then run `hushwire reload` on them",
    }
    DifferentSettings = "different_settings", Identified, "Different files", SharePeerBlocks {
        message: "it is up, but runs with different settings than {peer}",
        fix: "compare their configuration files, above all `strict`. Copy the right one to all machines, then run \
            `hushwire reload` on them",
    }
    DisallowedSource = "disallowed_source", Identified, "Different files", SharePeerBlocks {
        message: "{machine} sends packets to {peer} from outside its allowed_ips" + ": {detail}",
        fix: "add the address to its allowed_ips in your copy of the file, and roll that out. Or stop the program on \
            {machine} that uses it",
        trouble: Peer "disallowed_source";
    }

    // Keys and handshakes.
    KeyNotReloaded = "key_not_reloaded", Identified, "Old key", SharePeerBlocks {
        message: "hushwire runs with a different private key than its key file has",
        fix: "run `hushwire reload`",
    }
    PresharedKeyNotReloaded = "preshared_not_reloaded", Identified, "Preshared key", SharePeerBlocks {
        message: "hushwire uses a different preshared key for {peer} than its files have",
        fix: "give all machines the same key, then run `hushwire reload` on them",
    }
    UnknownKey = "unknown_key", Identified, "Old key", SharePeerBlocks {
        message: "{machine} uses a public key that is not in the file of {peer}" + ": {detail}",
        fix: "run `hushwire reload` on {machine}, which applies the key in its private.key. If that key is right, and \
            not one that you have revoked, write it into the [[peer]] block of {machine} in your copy of the file, and \
            roll that out",
        trouble: Observer "our_key_changed", Peer "their_key_changed";
    }
    PresharedKey = "preshared_key", Identified, "Preshared key", SharePeerBlocks {
        message: "{machine} has a different preshared key than {peer}",
        fix: "give all machines the same preshared key, in [interface] or in the [[peer]] blocks of both ends, then \
            run `hushwire reload` on them",
        trouble: Peer "preshared_key";
    }
    CopiedKey = "copied_key", Identified, "Copied key", SharePeerBlocks {
        // Only a peer that receives authenticated datagrams from both machines knows an address.
        // The key's owner sees just datagrams that it cannot decrypt, which prove nothing.
        message: "another machine may have the private key of {machine}",
        with_detail: "another machine has the private key of {machine}, at {detail}",
        fix: "look for a clone of {machine}. If there is one, remove private.key on the clone, and run `hushwire init \
            HOST --address ADDRESS --block-only` there. Put the block that it prints into your copy of the file, in \
            place of any old one, and roll that out",
        trouble: Observer "our_key_in_use", Peer "key_in_use_at";
    }
    ClockSetBack = "clock_set_back", Identified, "Clock" {
        message: "the clock of {machine} was set back" + " by {detail}",
        fix: "correct the clock of {machine}. Once it is correct, run `hushwire reload` on the other machines, which \
            then accept its handshakes",
        trouble: Peer "clock_set_back";
    }

    // The interface and its routes.
    NoInterface = "no_interface", Interface, "Interface", ReadLog {
        message: "the overlay interface is not up on {machine}" + ": {detail}",
        fix: "if Alertmanager runs in a container on {machine}, start that container. Otherwise, hushwire's log \
            there has the reason, and `hushwire doctor` there names the fix",
    }
    NoFirewallTable = "no_firewall_table", Identified, "No firewall table", ReadLog {
        message: "the firewall table is missing",
        fix: "read the log of hushwire, which installs it again",
    }
    NoForwarding = "no_forwarding", Identified, "Forwarding", CheckNetwork {
        message: "{machine} does not forward packets to the networks behind it",
        fix: "run `sysctl {detail}=1`",
    }
    Misrouted = "misrouted", Identified, "Overlay address", CheckNetwork {
        message: "{machine} routes the overlay address of {peer} outside the tunnel" + ": {detail}",
        fix: "`ip rule` and `ip route get` on {machine} show the matching route",
    }

    // The underlay.
    Silent = "silent", Silence, "No answer", CheckEndpoints {
        message: "{machine} does not answer" + ", and {detail}",
        fix: "check that {machine} and its hushwire run, and that UDP passes. If it runs, `hushwire doctor` there \
            tells more",
        trouble: Peer "silent";
    }
    Isolated = "isolated", Silence, "No answer", CheckEndpoints {
        message: "{machine} receives nothing from any other machine",
        fix: "check the network and the firewall of {machine}, and that the others run",
    }
    OneDirection = "one_direction", Direction, "One direction", CheckEndpoints {
        message: "{machine} cannot reach {peer}" + ", but reaches {detail}",
        fix: "let UDP from {machine} to {peer} pass: check firewalls and routes on both, and between them",
        trouble: Observer "deaf";
    }
    BothDirections = "both_directions", Direction, "No answer", CheckEndpoints {
        message: "{machine} and {peer} cannot reach each other" + ", but both reach {detail}",
        fix: "let UDP between {machine} and {peer} pass, or TCP to a tcp: endpoint: check firewalls and routes on both, \
            and between them",
    }
    EndpointLoops = "leads_here", Identified, "Name of a peer", CheckEndpoints {
        message: "the endpoint of {peer} leads to {machine} itself" + ": {detail}",
        fix: "correct the endpoint, or its name in /etc/hosts on {machine}. If {machine} has the private key of \
            another machine, give each its own",
        trouble: Observer "leads_here";
    }
    NoEndpoint = "no_endpoint", Identified, "Behind NAT" {
        message: "neither machine has an endpoint, so {machine} and {peer} cannot connect",
        fix: "give one of the two an endpoint in your copy of the file, and roll that out. Use a port that its router \
            forwards, or an IPv6 address",
        trouble: Observer "no_endpoint";
    }
    NoRoute = "no_route", Identified, "No route", CheckNetwork {
        message: "{machine} has no route to {peer}",
        fix: "connect {machine} to its network, or add the route; `ip route` there lists its routes",
        trouble: Observer "no_route";
    }
    NeverConnected = "never_connected", Located, "Behind NAT" {
        message: "{machine} has no endpoint, so only it can connect, and it does not",
        fix: "check that hushwire runs there; `hushwire doctor` there tells more",
    }
    EndpointInOverlay = "endpoint_in_overlay", Identified, "Name of a peer", CheckEndpoints {
        message: "{detail}, an address of the overlay",
        fix: "give {machine} an endpoint that can be reached without the overlay",
    }
    Unresolved = "unresolved", Identified, "Name of a peer", CheckEndpoints {
        message: "cannot resolve {detail}",
        fix: "correct the name, or the DNS servers of {peer}",
    }
    StaleAddress = "stale_address", Identified, "Name of a peer", CheckEndpoints {
        message: "{detail}",
        fix: "run `hushwire reload`",
    }
    PortUnreachable = "port_unreachable", Located, "Nobody listens", CheckEndpoints {
        message: "UDP {detail} answers with \"port unreachable\"",
        fix: "start hushwire on {machine}, with this port. If it runs, a firewall rejects the port, or a router \
            forwards it elsewhere",
    }
    SpareUnreachable = "spare_unreachable", Located, "Nobody listens", CheckEndpoints {
        message: "UDP {detail} answers with \"port unreachable\", so this endpoint cannot take over in a failover",
        fix: "correct it, or the port that a router forwards",
    }
    TcpRefused = "tcp_refused", Located, "No answer", CheckEndpoints {
        message: "TCP {detail}, which could replace UDP, refuses connections",
        fix: "start hushwire on {machine}, or open this port there",
    }
    TcpSilent = "tcp_silent", Silence, "No answer", CheckEndpoints {
        message: "TCP {detail}, which could replace UDP, does not answer",
        fix: "open this port on {machine}, and in all firewalls on the path, including this machine's outbound rules",
    }
    NoTcpFallback = "no_tcp_fallback", Located, "TCP fallback", CheckEndpoints {
        message: "the TCP fallback has no connection" + ": {detail}",
        fix: "let this TCP port reach hushwire on {machine}; `hushwire status` there shows if another program has it",
    }
    PacketLoss = "packet_loss", Symptom, "Packet loss" {
        message: "packets between {machine} and {peer} are lost: {detail}",
        fix: "find the lossy link or the overloaded machine, with mtr for example",
    }
    LargeDatagrams = "large_datagrams", Located, "Large datagrams" {
        message: "small packets pass, but not the largest gossip datagram",
        fix: "correct the MTU of the path, or set mtu = 1200 in [interface] in your copy of the file, and roll that out",
    }

    // Host firewalls. The doctor replaces the first three fixes with the rule for the firewall in
    // use. `EgressFirewall` comes first so that it takes precedence: an outbound firewall also
    // drops the responses to incoming SYNs, and so looks like an inbound firewall too.
    EgressFirewall = "firewall_out", Located, "Host firewall", AllowGossip {
        message: "a firewall on {machine} drops outbound packets to the tunnel",
        fix: "allow the overlay interface on {machine}",
        trouble: Observer "firewall_out";
    }
    IngressFirewall = "firewall_in", Located, "Host firewall", AllowGossip {
        message: "a firewall on {machine} drops inbound packets from the tunnel",
        fix: "allow the overlay interface on {machine}",
        trouble: Observer "firewall_in";
    }
    ConnectionsUnanswered = "connections_unanswered", Symptom, "Host firewall", AllowGossip {
        message: "{machine} does not answer connections to its gossip port",
        fix: "`hushwire doctor` on {machine} checks its firewall and its routes",
        trouble: Peer "firewall_there";
    }
    Redirect = "redirect", Identified, "Redirect" {
        message: "connections from the tunnel do not reach the gossip port {detail}, and [filter] refuses packets: a NAT \
            rule seems to redirect them to another port, as a service mesh does",
        fix: "exempt TCP port {detail} from the redirect",
    }
    UnderlayFirewall = "underlay_firewall", Located, "One direction", CheckEndpoints {
        message: "a firewall on {peer} drops UDP to {detail}",
        fix: "allow it",
    }
    NoReply = "no_reply", Symptom, "No reply in the tunnel", CheckEndpoints {
        message: "the tunnel is up, but {machine} answers nothing that is sent through it",
        fix: "run `hushwire doctor` on {machine}, which sees whether its allowed_ips or its firewall drop the packets",
    }

    // Drops that a counter on this machine shows.
    ReceiveBufferFull = "receive_buffer_full", Located, "Local drops" {
        message: "the kernel of {machine} drops datagrams at the UDP socket of hushwire: {detail}",
        fix: "give hushwire more CPU time, or stop the flood to its port",
    }
    SendRefused = "send_refused", Located, "Local drops", CheckNetwork {
        message: "the kernel of {machine} refuses to send datagrams: {detail}",
        fix: "check the output firewall, the routing rules and `tc -s qdisc` on {machine}",
    }
    ReversePathFilter = "reverse_path_filter", Located, "Local drops", CheckNetwork {
        message: "the reverse path filter of {machine} drops packets: {detail}",
        fix: "route {peer} through the interface on which its datagrams arrive",
    }
    ConntrackFull = "conntrack_full", Located, "Local drops" {
        message: "the connection tracking of {machine} drops packets: {detail}",
        fix: "raise net.netfilter.nf_conntrack_max",
    }
    IpsecPolicy = "ipsec_policy", Located, "Local drops", CheckNetwork {
        message: "an IPsec policy on {machine} drops packets: {detail}",
        fix: "exempt the UDP port of hushwire; `ip xfrm policy` shows the policies",
    }
    BadChecksums = "bad_checksums", Located, "Local drops", CheckNetwork {
        message: "the kernel of {machine} drops datagrams with a wrong checksum: {detail}",
        fix: "turn checksum offload off with `ethtool -K`, on {peer} or the router that rewrites them",
    }
    DropRule = "drop_rule", Located, "Local drops" {
        message: "a firewall rule on {machine} drops packets: {detail}",
        fix: "let the datagrams of {peer} pass before this rule",
    }

    // Alertmanager.
    NoAlertmanager = "no_alertmanager", Identified, "Gossip port", InspectMember {
        message: "no Alertmanager listens on the gossip port of {machine}" + ", {detail}",
        fix: "start it on {machine}. If it runs, `hushwire doctor` on that machine has the fix",
    }
    ContainerSetup = "container_setup", Identified, "Container", AddLauncher {
        message: "{detail}",
        fix: "`hushwire attach docker:NAME` prepares the host, and prints the lines that the container lacks",
    }
    Hung = "hung", Identified, "Gossip port" {
        message: "it responds neither on its API nor on its gossip port",
        fix: "first read its log: it may be out of file descriptors (\"too many open files\"). \
            Otherwise, restart it if it is frozen, or give it more CPU time and memory",
    }
    PeerAddress = "peer_address", Identified, "Gossip port", InspectMember {
        message: "{detail}, the address of {peer}",
        fix: "if this is {peer}, it has the private key of another machine: give each its own",
    }
    OutdatedAddress = "outdated_address", Identified, "Gossip port", InspectMember {
        message: "it listens on {detail}, an address that this machine no longer has",
        fix: "restart it, and the launcher gives it the present one",
    }
    RunningAlone = "running_alone", Identified, "Running alone", InspectMember {
        message: "it runs alone, with its gossip port closed",
        fix: "its log has the reason, in the line that begins with \"hushwire:\"",
    }
    Migration = "migration", Identified, "Migration" {
        message: "it runs with --migrate {detail}, so its gossip port accepts plaintext on all addresses",
        fix: "once all members have taken this step, take the next one: see MIGRATION in `man hushwire`",
    }
    OpenPort = "open_port", Identified, "Open port", InspectMember {
        message: "{detail}",
        fix: "if that is a proxy, remove the sections for gossip from it once all members have moved. Stop it only if it \
            serves nothing else. For any other program, close this port to other hosts, or set \
            `[gossip] port` to another one",
    }
    AdvertisedAddress = "advertised_address", Identified, "Advertised address", InspectMember {
        message: "it advertises {detail}",
        fix: "start it without --cluster.advertise-address",
    }
    StrayMember = "stray_member", Identified, "Member outside the overlay", AddLauncher {
        message: "member {detail} is outside the overlay",
        fix: "on {machine}, run `hushwire attach UNIT` for a service, or `hushwire doctor` for a container",
    }
    UnconfinedUser = "unconfined_user", Identified, "Member outside the overlay", EditFile {
        message: "it runs as {detail}, which strict does not name",
        fix: "add that user to strict in [filter] in your copy of the file, and roll that out",
    }
    BlockedNeighbour = "blocked_neighbour", Identified, "Member outside the overlay" {
        message: "in the last minute, strict has blocked gossip to port {detail} outside the tunnel. It may be that \
            of a second cluster with Alertmanager's user: {peer}",
        fix: "give that cluster its own user, or move it out of Alertmanager's container. Or set \
            `strict = false` below [filter] in your copy of the file, and roll that out",
    }
    ProbeTimeout = "probe_timeout", Identified, "Long distance" {
        message: "a round trip to {peer} takes {detail}",
        fix: "start all Alertmanagers with a longer --cluster.probe-timeout",
    }
    MissingMember = "missing_member", Symptom, "Missing member" {
        message: "its cluster lacks {peer}" + ": {detail}",
        fix: "Alertmanager retries by itself. If this persists, start both with --log.level=debug, so that they log \
            the reason",
    }
    NotAPeer = "not_a_peer", Identified, "Missing member", PassAllPeers {
        message: "its cluster lacks {peer}, and it has no --cluster.peer={detail}",
        fix: "restart it through `hushwire attach UNIT` or `hushwire exec`, which pass all peers",
    }
    DifferentLabel = "different_label", Identified, "Missing member" {
        message: "its cluster lacks {peer}, which has a different cluster label" + ": {detail}",
        fix: "give all Alertmanagers the same --cluster.label",
    }
    OneSidedTls = "one_sided_tls", Identified, "Missing member" {
        message: "its cluster lacks {peer}: only the Alertmanager of {detail} gossips over TLS",
        fix: "remove --cluster.tls-config on {detail}, since hushwire encrypts the gossip, or set it everywhere",
    }
    DuplicateName = "duplicate_name", Identified, "Missing member" {
        message: "its cluster lacks {peer}, which has the same peer name as {detail}",
        fix: "give each Alertmanager its own --cluster.peer-name, or use `hushwire exec --replace-peer-name`",
    }
    StaleMember = "stale_member", Identified, "Stale member" {
        message: "it still lists a previous instance of {detail}, so later members notify late",
        fix: "wait until Alertmanager drops it, and find out why that member was killed",
    }
    UnknownMember = "unknown_member", Identified, "Stale member" {
        message: "it lists the member {detail}, which is not in the configuration file",
        fix: "if that machine was removed, stop its Alertmanager. Otherwise, copy the new file here, and reload",
    }
    PortNotJoined = "port_not_joined", Identified, "Further gossip port" {
        message: "the cluster at {detail} lacks {peer}, where this port is open too",
        fix: "give each member the overlay addresses of the others as peers, and let it advertise its own; in \
            Grafana, these are ha_peers and ha_advertise_address",
    }

    // Warnings about duplicate or late notifications in a complete cluster.
    FailedPeers = "failed_peers", Identified, "Stale member" {
        message: "it counts {detail} as failed, although no member is missing there",
        fix: "this ends by itself: within 10 minutes with the launcher's timers, else after --cluster.reconnect-timeout, \
            which is 6 hours by default",
    }
    WrongPassword = "wrong_password", Identified, "Wrong password" {
        message: "{detail}",
        fix: "correct that file. It has one line, USER:PASSWORD, with the password and not its hash",
    }
    NoOtherMember = "no_other_member", Identified, "Running alone" {
        message: "it runs alone, and lists no other member",
        fix: "until one joins, it notifies of every alert that it receives",
    }
    NotEnabled = "not_enabled", Identified, "Not running", StartTunnel {
        message: "the unit {detail} is not enabled, so after a reboot this machine pages on its own",
        fix: "run `systemctl enable {detail}`",
    }
    NoSocketList = "no_socket_list", Identified, "No inet_diag" {
        message: "the kernel does not list sockets (inet_diag), so no leave message is sent when Alertmanager dies",
        fix: "run `modprobe -a tcp_diag udp_diag` (for a container, on its host), or pages can be late after a crash",
    }
    ShortGroupInterval = "short_group_interval", Identified, "Group interval" {
        message: "a route has a group_interval of {detail}",
        fix: "make group_interval longer than that wait, or a resolved alert can be notified as firing again",
    }
    FailingReceiver = "failing_receiver", Identified, "Failing receiver" {
        message: "pages through {peer} are not being delivered, unless that receiver has recovered: notification \
            requests have failed {detail}",
        fix: "Alertmanager's log names the receiver and the error: fix that, and send a test alert. Meanwhile all \
            members retry, so each may page once it works again",
    }
    SlowReceiver = "slow_receiver", Identified, "Slow receiver" {
        message: "notification requests have taken over {detail}, and then pages too",
        fix: "make that receiver answer sooner, or raise --cluster.peer-timeout on all members",
    }
    ReplicaLabel = "replica_label", Identified, "Replica label" {
        message: "two alerts {detail}",
        fix: "if that label names the sender, drop it there with alert_relabel_configs, or both alerts are notified",
    }
    StartDelay = "start_delay", Identified, "Start delay" {
        message: "it notifies nothing for another {detail}, because of --dispatch.start-delay",
        fix: "restart no other member until then; `hushwire wait --cluster` waits for it",
    }

    // The fix is written for `hushwire run`, which changes Alertmanager's user. In other
    // deployments, this cause is only a warning.
    UnwritableStorage = "unwritable_storage", Identified, "Storage" {
        message: "it cannot write its storage, {detail}, so a restart can lose its silences",
        fix: "give --user the user and group that Alertmanager had before, or give that directory \
            to its present user. It must not be mounted read-only",
    }

    // A warning for `hushwire run`, the only deployment that keeps the key beside Alertmanager.
    ReadableKey = "readable_key", Identified, "Readable key" {
        message: "its user can read the key {detail}",
        fix: "give that file the owner root and the mode 0600, and run Alertmanager as another user. If \
            Alertmanager may have been compromised, rotate the key",
    }

    // A conflict with another program.
    PortInUse = "port_in_use", Identified, "Gossip port" {
        message: "{detail}, so the gossip port is not free for the overlay",
        fix: "set `[gossip] port` to a port that is free on all machines, allow it in [filter] \
            instead of the old one, and roll the file out",
    }

    // A warning: each member judges alerts and silences by its own clock.
    ClocksDiffer = "clocks_differ", Identified, "Clock" {
        message: "the clock of {machine} is {detail} {peer}'s",
        fix: "run a time service on both, or silenced alerts can page, and firing ones can resolve and page again",
    }

    NoUdpGossip = "no_udp_gossip", Located, "Host firewall", AllowUdpGossip {
        message: "gossip reaches {peer} over TCP, but not over UDP, so alerts can page twice",
        fix: "allow the overlay interface on both machines, for UDP too",
    }

    // Warnings about Alertmanager's own setup.
    DefaultTimer = "default_timer", Identified, "Timers", RemoveTimerFlag {
        message: "{detail} repeats Alertmanager's default, and so overrides hushwire's timer: an outage or an alert \
            storm then causes duplicate pages",
        fix: "remove that flag on all members, one at a time. Deploy a container again, because a restart keeps its \
            old flags; for a service, run `systemctl daemon-reload`, and restart it",
    }
    ReplacedConfiguration = "replaced_configuration", Identified, "Container", ChangeConfiguration {
        message: "the file mounted at {detail} was replaced on the host, and Alertmanager still sees the old one",
        fix: "a reload, or a command in the running container, still reads the old file. Run `amtool check-config` on \
            the new one, because a typo would keep it from starting, and then restart its container; see \"A single mounted file\" in \
            {OPERATIONS_PAGE}",
    }

    // Special cases of the causes above. They have their own rows so that the precedence table of
    // `doctor` can tell them from the general causes.
    NoDropIn = "no_drop_in", Identified, "Container", AddLauncher {
        message: "{detail}",
        fix: "`hushwire attach docker:NAME` installs it",
    }
    NoContainer = "no_container", Identified, "Configuration" {
        // The message includes the fix.
        message: "{detail}",
        fix: "",
    }
    ReloadDelayed = "reload_delayed", Identified, "Configuration" {
        message: "{detail}",
        fix: "repair that disk; until then, the old configuration stays in service",
    }
    NotRoot = "not_root", Process, "No right to change the network" {
        message: "the tunnel cannot start, because `hushwire run` is not root",
        fix: "{NOT_ROOT_FIX}",
    }
    AwaitingTunnel = "awaiting_tunnel", Identified, "Running alone", StartTunnel {
        message: "it runs alone, with its gossip port closed",
        fix: "its log has the reason",
    }
    NotMigrated = "not_migrated", Identified, "Member outside the overlay", AddLauncher {
        message: "{detail}",
        fix: "on {machine}, run `hushwire attach UNIT` for a service, or `hushwire doctor` for a container",
    }
    FirstDeploy = "first_deploy", Identified, "Migration" {
        message: "{detail}",
        fix: "once all members have a tunnel, take the next step",
    }
    ProxiedFirstDeploy = "proxied_first_deploy", Identified, "Migration" {
        message: "{detail}",
        fix: "once all members have a tunnel, take the next step",
    }
    // A sidecar sees only the open port, and not the launcher's options.
    OpenForFirstDeploy = "open_for_first_deploy", Identified, "Open port" {
        message: "{detail}",
        fix: "once all members have a tunnel, take the next step",
    }

    // Warnings about what happens at Alertmanager's next start.
    RefusedConfiguration = "refused_configuration", Identified, "Next start" {
        message: "it refused its configuration at the last reload, so it will not start again with that file",
        fix: "correct the file and reload it before you restart this or any other member; Alertmanager's log has \
            the error",
    }
    NotRestarted = "not_restarted", Identified, "Next start" {
        message: "{detail}",
        fix: "give it the restart policy always, and a stop signal",
    }
    MemberNotEnabled = "member_not_enabled", Identified, "Next start" {
        message: "its unit {detail} is not enabled, and no other unit starts it, so it stays down after a reboot",
        fix: "enable that unit",
    }

    // Warnings about gossip that still works, but is degraded.
    UsingFallback = "using_fallback", Identified, "TCP fallback" {
        message: "up by TCP, because {detail}",
        fix: "let UDP pass",
    }
    LauncherTimersMissing = "launcher_timers_missing", Identified, "Timers", UseTimers {
        message: "it has the default cluster timers because it lacks the launcher, so an outage of 6 s causes \
            duplicate pages",
        fix: "start it through `hushwire attach UNIT` or `hushwire exec`",
    }
}

impl Cause {
    /// Returns a sort key: of several causes, the one with the greatest key is reported.
    ///
    /// The higher rank wins, and within a rank the earlier row of the table.
    pub(crate) fn precedence(self) -> impl Ord {
        (self.rank(), Reverse(self))
    }

    /// Returns true if missing datagrams are the only evidence for this cause.
    pub(crate) fn is_silence(self) -> bool {
        self.rank() <= Rank::Direction
    }
}

/// The end of a tunnel at which a fault lies: the machine that observes it, or its peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Observer,
    Peer,
}

/// A cause as one end of a tunnel has observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Observation {
    pub(crate) cause: Cause,
    pub(crate) side: Side,
    pub(crate) detail: Option<String>,
}

impl Observation {
    /// Parses the stored reason of an outage. The reason is a trouble label, which implies a side,
    /// or the label of a cause, which is attributed to the observer.
    pub(crate) fn from_label(label: &str) -> Option<Self> {
        let own = Cause::ALL.iter().map(|cause| (*cause, Side::Observer, cause.label()));
        let (cause, side, _) =
            Cause::TROUBLES.iter().copied().chain(own).find(|(.., known)| *known == label)?;
        Some(Self { cause, side, detail: None })
    }

    /// Returns the message, with the names of both ends.
    pub(crate) fn message(&self, observer: &str, peer: &str) -> String {
        let ends = match self.side {
            Side::Observer => Context::between(observer, peer),
            Side::Peer => Context::between(peer, observer),
        };
        self.cause.message(Context { detail: self.detail.as_deref().unwrap_or_default(), ..ends })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::deployment::{Deployment, Machine};

    #[test]
    fn manual_has_exactly_the_sections_of_the_table() {
        let manual = include_str!("../../../config/man/hushwire.8.md");
        let (_, diagnosis) = manual.split_once("\n## DIAGNOSIS\n").unwrap();
        let (diagnosis, _) = diagnosis.split_once("\n## ").unwrap();
        let paragraphs = diagnosis.lines().filter_map(|line| line.strip_prefix("### "));
        let sections: BTreeSet<_> = Cause::ALL.iter().map(|it| it.section()).collect();
        assert_eq!(paragraphs.collect::<BTreeSet<_>>(), sections);
    }

    #[test]
    fn advice_outside_a_host_needs_no_tool_of_the_package() {
        for deployment in Deployment::all_but_hosts() {
            let mut tools = vec!["hushwire attach", "systemctl"];
            if matches!(deployment, Deployment::Pod(_)) {
                tools.extend([
                    "sysctl",
                    "ethtool",
                    "`ip ",
                    "`tc ",
                    "hushwire init ",
                    "allow the overlay",
                ]);
            }

            for cause in Cause::ALL {
                for machine in [Machine::This, Machine::Other] {
                    let words = cause.advice().and_then(|it| it.words(&deployment, machine));
                    let fix = words.unwrap_or_else(|| cause.fix(Context::default()));
                    let tool = tools.iter().find(|tool| fix.contains(*tool));
                    assert_eq!(tool, None, "{cause:?}, {deployment:?}: {fix}");
                }
            }
        }
    }

    /// Peers reject an outage record whose label is longer, or has other characters.
    #[test]
    fn label_is_short_and_leads_back_to_its_cause() {
        for cause in Cause::ALL {
            let label = cause.label();
            assert!(label.len() <= 24, "{label}");
            assert!(label.bytes().all(|it| it.is_ascii_lowercase() || it == b'_'), "{label}");
            assert_eq!(Observation::from_label(label).map(|it| it.cause), Some(*cause));
        }
        assert_eq!(Observation::from_label("of_a_later_version"), None);
    }

    #[test]
    fn stored_trouble_keeps_its_side_and_has_no_detail() {
        let message = |label| Observation::from_label(label).unwrap().message("a", "b");
        assert_eq!(
            message("their_key_changed"),
            "b uses a public key that is not in the file of a"
        );
        assert_eq!(message("our_key_changed"), "a uses a public key that is not in the file of b");
        assert_eq!(message("clock_set_back"), "the clock of b was set back");
    }

    #[test]
    fn copied_key_is_a_guess_without_the_address_of_the_copy() {
        let message =
            |detail| Cause::CopiedKey.message(Context { machine: "a", peer: "b", detail });
        assert_eq!(message(""), "another machine may have the private key of a");
        assert_eq!(message("[::1]:1"), "another machine has the private key of a, at [::1]:1");
    }
}
