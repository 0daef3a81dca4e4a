//! The public Rust items that version 0.4 (1a3d5b5) added, generated from its rustdoc JSON. This
//! file must compile unchanged.
//!
//! It imports every path and names every method without type parameters that `api_of_0_3.rs` lacks.
//! New structs are matched exhaustively, so that a new public field fails too. New enums may gain
//! variants.
#![allow(dead_code, unused_imports, reason = "compiling is the test")]
#![allow(unreachable_patterns, reason = "the wildcard arms are for later variants")]

fn alertmanager_memberlist() {
    use hushwire::alertmanager::memberlist::{Alive, Entry, Kind, Member, read_state};
    let _ = |Entry { kind: _, key: _, updated: _, expires: _ }| ();
    let _ = |it| match it {
        Kind::Silence | Kind::Notification => (),
        _ => (),
    };
}

fn cause() {
    use hushwire::cause::Cause;
    let _ = |it| match it {
        Cause::NotRunning
        | Cause::Unresponsive
        | Cause::Stopped
        | Cause::Killed
        | Cause::Paused
        | Cause::Unprotected
        | Cause::NoTunDevice
        | Cause::NoNetAdmin
        | Cause::NoNftables
        | Cause::InvalidFile
        | Cause::RolledBack
        | Cause::ReloadRefused
        | Cause::NotReloaded
        | Cause::Conflict
        | Cause::NoFallback
        | Cause::FilterBlocksGossip
        | Cause::DifferentFile
        | Cause::DisallowedSource
        | Cause::KeyNotReloaded
        | Cause::PresharedKeyNotReloaded
        | Cause::UnknownKey
        | Cause::PresharedKey
        | Cause::CopiedKey
        | Cause::ClockSetBack
        | Cause::NoInterface
        | Cause::NoFirewallTable
        | Cause::NoForwarding
        | Cause::Misrouted
        | Cause::Silent
        | Cause::Isolated
        | Cause::OneDirection
        | Cause::BothDirections
        | Cause::EndpointLoops
        | Cause::NoEndpoint
        | Cause::NoRoute
        | Cause::NeverConnected
        | Cause::EndpointInOverlay
        | Cause::Unresolved
        | Cause::StaleAddress
        | Cause::PortUnreachable
        | Cause::SpareUnreachable
        | Cause::TcpRefused
        | Cause::TcpSilent
        | Cause::NoTcpFallback
        | Cause::PacketLoss
        | Cause::LargeDatagrams
        | Cause::EgressFirewall
        | Cause::IngressFirewall
        | Cause::ConnectionsUnanswered
        | Cause::UnderlayFirewall
        | Cause::NoReply
        | Cause::ReceiveBufferFull
        | Cause::SendRefused
        | Cause::ReversePathFilter
        | Cause::ConntrackFull
        | Cause::IpsecPolicy
        | Cause::BadChecksums
        | Cause::DropRule
        | Cause::NoAlertmanager
        | Cause::PeerAddress
        | Cause::RunningAlone
        | Cause::Migration
        | Cause::OpenPort
        | Cause::AdvertisedAddress
        | Cause::StrayMember
        | Cause::UnconfinedUser
        | Cause::ProbeTimeout
        | Cause::MissingMember
        | Cause::NotAPeer
        | Cause::DifferentLabel
        | Cause::OneSidedTls
        | Cause::DuplicateName => (),
        _ => (),
    };
    let _ = Cause::is_silence;
}

fn cli() {
    use hushwire::cli::CommandLine;
    let _ = |CommandLine { arguments: _, .. }| ();
    let _ = CommandLine::read;
}

fn cli_commands() {
    use hushwire::cli::commands::{
        DeviceEnvironment, Environment, Failure, remark, run, run_device, run_line,
    };
}

fn commands() {
    use hushwire::commands::run_line;
}

fn container_driver() {
    use hushwire::container::driver::{
        Call, Driver, Endpoint, Request, SANDBOXES, Server, Step, listen, listen_for_manager,
        refuse,
    };
}

fn container_engine() {
    use hushwire::container::engine::{
        Absent, LIMIT, find, follow, has_ended, namespace, not_running,
    };
}

fn control_listener() {
    use hushwire::control::listener::serve;
}

fn control_metrics() {
    use hushwire::control::metrics::{listen, serve};
}

fn control_uapi() {
    use hushwire::control::uapi::{
        AllowedIpChange, BindError, Call, Change, ClientError, Errno, Listener, Parser, PeerChange,
        ReloadOutcome, Reply, Request, SOCKET_DIRECTORY, SocketFile, ZoneIndex, ask, fetch_cluster,
        fetch_outages, fetch_status, fetch_status_within, is_served_for, listen, listen_for,
        parse_request, render_get, render_set, request_reload, socket_path,
    };
}

fn doctor() {
    use hushwire::doctor::{Facts, Pod};
    let _ = |Pod { namespace: _ }| ();
}

fn file() {
    use hushwire::file::MAX_LEN;
}

fn health_cluster() {
    use hushwire::health::cluster::{Cluster, GossipPort, Machine, PeerReport, Report};
}

fn health_correlate() {
    use hushwire::health::correlate::{Diagnosis, diagnose};
    let _ = |Diagnosis { kind: _, at: _, others: _, detail: _ }| ();
    let _ = (Diagnosis::new, Diagnosis::is_between);
}

fn health_history_outages() {
    use hushwire::health::history::outages::{
        KILLED, MachineRecord, Outage, PAUSED, Record, STOPPED, read_record, write_record,
    };
}

fn health_status() {
    use hushwire::health::status::{
        ConfigurationStatus, InterfaceStatus, ParentStatus, PeerStatus, Refused, Status,
    };
}

fn health_wire() {
    use hushwire::health::wire::{Request, SHORT, max_report_len, read_report, write_report};
}

fn members() {
    use hushwire::members::Version;
    let _ = |Version { changed: _, expires: _, .. }| ();
}

fn net_datagram() {
    use hushwire::net::datagram::{Endpoint, Source, Stream, Transmit};
}

fn net_ip() {
    use hushwire::net::ip::{Ecn, Headers, TCP, UDP, checksum};
}

fn net_offload() {
    use hushwire::net::offload::{
        DATA_VALID, GSO_ECN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, GSO_UDP, GSO_UDP_L4, Joined, Joiner,
        MAX_PACKETS, NEEDS_CSUM, Offload, Segments, Unusable, VnetHeader,
    };
}

fn net_tcp() {
    use hushwire::net::tcp::{ACK, RST, SYN, Segment};
}

fn net_vnet() {
    use hushwire::net::vnet::{
        DATA_VALID, GSO_ECN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, GSO_UDP, GSO_UDP_L4, NEEDS_CSUM,
        Offload, VnetHeader,
    };
}

fn overlay() {
    use hushwire::overlay::{NetnsTarget, Reconciler};
    let _ = Reconciler::misrouted;
}

fn overlay_foreign() {
    use hushwire::overlay::foreign::{
        addresses_of_others, astray, have_network, have_route, is_carried, is_hushwires, misrouted,
        owner,
    };
}

fn overlay_others() {
    use hushwire::overlay::others::misrouted;
}

fn packets_egress_probe() {
    use hushwire::packets::egress_probe::{INTERVAL, send};
}

fn packets_tcp_transport() {
    use hushwire::packets::tcp_transport::{TcpConnection, accepted, dialed, is_connected};
    let _ = TcpConnection::run;
}

fn packets_way_out() {
    use hushwire::packets::way_out::send;
}

fn process() {
    use hushwire::process::{LastKnownGood, blocked_while_stopped, netns_capabilities};
}

fn process_resolver() {
    use hushwire::process::resolver::{LIMIT, MAX_OUTPUT_LEN, MOST, Question, addresses, print};
}

fn process_resolver_dns() {
    use hushwire::process::resolver::dns::parse_response;
}

fn resolve() {
    use hushwire::resolve::MAX_OUTPUT_LEN;
}

fn resolve_dns() {
    use hushwire::resolve::dns::parse_response;
}

fn stream() {
    use hushwire::stream::{Carrier, answer, call, is_connected};
}

fn sys_fd_passing() {
    use hushwire::sys::fd_passing::{receive, send};
}

fn sys_file() {
    use hushwire::sys::file::{MAX_LEN, MOST, read, read_stream};
}

fn sys_log() {
    use hushwire::sys::log::{Writer, finish, keep_writing, start};
}

fn sys_namespace() {
    use hushwire::sys::namespace::{Namespace, OWN, Process};
}

fn sys_netlink() {
    use hushwire::sys::netlink::{
        ChangeMonitor, Link, LinkMonitor, Netlink, TableMonitor, attribute, bytes_at, message,
        number, octets, text, value,
    };
}

fn sys_tun() {
    use hushwire::sys::tun::MAX_PARTS;
}

fn text_wrap() {
    use hushwire::text::wrap::{WIDTH, duration, flow, lines, words};
}

fn tunnel() {
    use hushwire::tunnel::{Candidate, Device, Drops, Origin, PendingGossip};
    let _ = |Candidate { address: _, origin: _ }| ();
    let _ = (
        Device::handle_burst,
        Device::add_preshared_key,
        Device::set_candidates,
        Device::set_no_endpoint,
        Device::stream_dialed,
        Device::stream_accepted,
        Device::send_request,
        Device::send_response,
        Device::pending_gossip,
        Device::restore_gossip,
        Device::begin_egress_probe,
        Device::cancel_egress_probe,
        Device::retransmit_lost_syns,
    );
    let _ = Drops::gossip_expired;
    let _ = |it| match it {
        Origin::Configured | Origin::Resolved { entry: _ } | Origin::Learned => (),
        _ => (),
    };
    let _ = |PendingGossip { peer: _, age: _, packet: _ }| ();
}
