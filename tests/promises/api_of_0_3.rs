//! The public Rust items of version 0.3 (2c05149), generated from its rustdoc JSON. This file must
//! compile unchanged.
//!
//! It imports every path, names every method without type parameters, and matches structs and enums
//! exhaustively, so that a new public field or variant fails too.
#![allow(dead_code, unused_imports, reason = "compiling is the test")]

fn cli() {
    use hushwire::cli::{
        AlertmanagerFlags, Arguments, Command, ConfigFile, Container, DEFAULT_CONFIG, Doctor,
        Firewall, Init, KeyOutput, LogLevel, Resolve, Running, Status, Up, Wait,
    };
    let _ = |Arguments { command: _, name: _, foreground: _ }| ();
    let _ = Arguments::read;
    let _ = |it| match it {
        Command::Up(_)
        | Command::DockerPlugin(_)
        | Command::Worker(_)
        | Command::Resolve(_)
        | Command::Container(_)
        | Command::Firewall(_)
        | Command::Check(_)
        | Command::Reload(_)
        | Command::Status(_)
        | Command::Wait(_)
        | Command::Doctor(_)
        | Command::Init(_)
        | Command::AlertmanagerFlags(_)
        | Command::Genkey(_)
        | Command::Pubkey
        | Command::Genpsk(_) => (),
    };
    let _ = |KeyOutput { out: _ }| ();
    let _ = |ConfigFile { config: _ }| ();
    let _ = ConfigFile::path;
    let _ = |Up { file: _, log_level: _ }| ();
    let _ = |Resolve { name: _ }| ();
    let _ = |Container { socket: _, netns: _ }| ();
    let _ = |Firewall { remove: _, file: _ }| ();
    let _ = |it| match it {
        LogLevel::Silent
        | LogLevel::Error
        | LogLevel::Warn
        | LogLevel::Info
        | LogLevel::Debug
        | LogLevel::Trace => (),
    };
    let _ = |Running { interface: _, file: _ }| ();
    let _ = |Status { json: _, cluster: _, watch: _, running: _ }| ();
    let _ = |Doctor { json: _, at: _, running: _ }| ();
    let _ = |Wait { peers: _, cluster: _, timeout: _, running: _ }| ();
    let _ = |Init { name: _, address: _, endpoint: _, block_only: _, file: _ }| ();
    let _ = |AlertmanagerFlags { peer_name: _, one_per_line: _, remove_from: _, file: _ }| ();
}

fn cluster() {
    use hushwire::cluster::{Cluster, GossipPort, Machine, PeerReport, Report};
    let _ = |it| match it {
        GossipPort::Unknown | GossipPort::Dropped | GossipPort::Closed | GossipPort::Open => (),
    };
    let _ = |Cluster { machines: _ }| ();
    let _ = |Machine { name: _, public_key: _, through: _, report: _ }| ();
    let _ = (Machine::hears, Machine::label, Machine::view_of, Machine::lacks);
    let _ = |Report { version: _, configuration: _, attached: _, gossip_port: _, peers: _ }| ();
    let _ = |PeerReport { public_key: _, down_for: _, trouble: _ }| ();
}

fn cluster_text() {
    use hushwire::cluster::text::{Question, SHORT, read_report, room, write_report};
    let _ = |it| match it {
        Question::Report | Question::Outages(_, _) => (),
    };
    let _ = (Question::read, Question::write);
}

fn commands() {
    use hushwire::commands::{DeviceEnvironment, Environment, Failure, remark, run, run_device};
    let _ = |DeviceEnvironment {
                 tun: _,
                 control: _,
                 foreground: _,
                 by_wg_quick: _,
                 keep_output: _,
             }| ();
    let _ = DeviceEnvironment::is_given;
    let _ = |Environment { config: _, device: _, service: _, state_directory: _ }| ();
    let _ = |it| match it {
        Failure::Failed(_)
        | Failure::Configuration(_)
        | Failure::Worker(_, _)
        | Failure::OutputClosed => (),
    };
}

fn config() {
    use hushwire::config::{
        Config, DEFAULT_GOSSIP_PORT, DEFAULT_NAME, Environment, Errors, Host, Interface, Keys, Mtu,
        Netns, Peer, PeerEndpoint, Protocol, Revoked, Rule, ServiceUser, UsedAddress, ValueError,
        interface_name, load, parse, parse_for_all, plain, read,
    };
    let _ = |it| match it {
        Host::Address(_) | Host::Name(_) => (),
    };
    let _ = |PeerEndpoint { protocol: _, host: _, port: _ }| ();
    let _ = PeerEndpoint::address;
    let _ = |it| match it {
        Protocol::Udp | Protocol::Tcp => (),
    };
    let _ = |it| match it {
        Netns::At(_) | Netns::Process(_) | Netns::Container(_) => (),
    };
    let _ = (Netns::parse, Netns::is_of_process);
    let _ = |ServiceUser { name: _, is_dynamic: _, credentials: _ }| ();
    let _ = |it| match it {
        Rule::All | Rule::Icmp | Rule::Tcp(_) | Rule::Udp(_) => (),
    };
    let _ = |Environment { credentials_directory: _, service: _ }| ();
    let _ = |Config {
                 path: _,
                 interface: _,
                 peers: _,
                 has_new_endpoints: _,
                 gossip: _,
                 filter: _,
                 network: _,
                 docker_plugin: _,
                 metrics: _,
                 warnings: _,
             }| ();
    let _ = (
        Config::own_address,
        Config::address_of,
        Config::gossips_with,
        Config::proposal,
        Config::single_addresses,
        Config::keys_missing_in,
        Config::revoke,
        Config::for_block,
        Config::overlap,
        Config::gossip_port,
        Config::rules_for,
        Config::allows_gossip,
        Config::gossip_refused_by,
    );
    let _ = |Keys { private: _, preshared: _ }| ();
    let _ = |Interface {
                 name: _,
                 block: _,
                 machine: _,
                 has_alertmanager: _,
                 public_key: _,
                 is_key_changing: _,
                 has_endpoint: _,
                 tcp_ports: _,
                 address: _,
                 behind: _,
                 listen_port: _,
                 mtu: _,
                 fwmark: _,
                 netns: _,
             }| ();
    let _ = Interface::is_unreachable;
    let _ = |it| match it {
        Mtu::Auto | Mtu::Fixed(_) => (),
    };
    let _ = (Mtu::MIN_IPV4, Mtu::MIN_IPV6, Mtu::MAX);
    let _ = |Peer {
                 name: _,
                 public_key: _,
                 other_key: _,
                 endpoints: _,
                 allowed_ips: _,
                 has_alertmanager: _,
                 allow: _,
             }| ();
    let _ = (
        Peer::has_key,
        Peer::udp_endpoints,
        Peer::tcp_endpoints,
        Peer::single_addresses,
        Peer::networks,
    );
}

fn config_netns() {
    use hushwire::config::netns::{Container, DOCKER_SOCKET, Netns, Selector};
    let _ = |Container { which: _, socket: _ }| ();
    let _ = |it| match it {
        Selector::Name(_) | Selector::Label(_) => (),
    };
}

fn config_network() {
    use hushwire::config::network::{around, is_specific, line};
}

fn config_values() {
    use hushwire::config::values::{
        Rule, allowed_ip, interface_name, key_file, listen_address, machine_name, network,
        overlay_address, public_key, resend, rule, socket,
    };
}

fn containers() {
    use hushwire::containers::{Absent, LIMIT, find, follow, has_ended, namespace, not_running};
    let _ = |it| match it {
        Absent::NotRunning(_) | Absent::Unknown(_) | Absent::Denied(_) => (),
    };
}

fn datagram() {
    use hushwire::datagram::{Endpoint, Source, Stream, Transmit};
    let _ = |Endpoint { address: _, source: _, stream: _ }| ();
    let _ = |Stream(_)| ();
    let _ = |Source { address: _, interface: _ }| ();
    let _ = |Transmit { to: _, ecn: _, contents: _, segment_size: _ }| ();
    let _ = Transmit::datagrams;
}

fn docker() {
    use hushwire::docker::{
        Call, Driver, Endpoint, Request, SANDBOXES, Server, Step, listen, listen_for_manager,
        refuse,
    };
    let _ = Driver::handle;
    let _ = |it| match it {
        Step::Answer(_) | Step::Attach(_, _) | Step::Detach(_) => (),
    };
    let _ = |it| match it {
        Request::Activate
        | Request::Capabilities
        | Request::AddressSpaces
        | Request::Pool { subnet: _, has_range: _, is_ipv6: _ }
        | Request::Address { wanted: _, is_ipv6: _ }
        | Request::CreateNetwork { option: _ }
        | Request::CreateEndpoint(_)
        | Request::Join { network: _, endpoint: _, sandbox: _ }
        | Request::Leave { endpoint: _ }
        | Request::DeleteEndpoint { endpoint: _ }
        | Request::Notification
        | Request::Lost => (),
    };
    let _ = Request::read;
    let _ = |Call { request: _, reply: _ }| ();
    let _ = (Server::new, Server::serve);
    let _ = |Endpoint { id: _, network: _, sandbox: _, has_ipv6: _ }| ();
}

fn doctor() {
    use hushwire::doctor::{
        Finding, Outcome, Past, PastOutage, Seen, causes, conflicts, examine, found,
        missing_forwarding,
    };
    let _ = |Past { from: _, to: _, whole: _, outages: _, missing: _, more: _, begins: _ }| ();
    let _ = Past::join;
    let _ = |PastOutage { machines: _, from: _, to: _, times: _, reason: _ }| ();
    let _ = |Finding { about: _, result: _, found: _, cure: _, manual: _ }| ();
    let _ = |it| match it {
        Outcome::Good | Outcome::Failed | Outcome::NotChecked => (),
    };
    let _ = |Seen {
                 interface: _,
                 status: _,
                 cluster: _,
                 errors: _,
                 config: _,
                 public_key: _,
                 conflicts: _,
                 kept: _,
                 flags: _,
             }| ();
}

fn file() {
    use hushwire::file::{MOST, read, read_stream};
}

fn ip() {
    use hushwire::ip::{Ecn, Headers, TCP, UDP, checksum};
    let _ = |Headers {
                 source: _,
                 destination: _,
                 ecn: _,
                 protocol: _,
                 transport: _,
                 length: _,
                 is_fragment: _,
                 ports: _,
             }| ();
    let _ = (Headers::of, Headers::may_be_udp_to, Headers::may_share_flow);
    let _ = |it| match it {
        Ecn::NotCapable | Ecn::Capable1 | Ecn::Capable0 | Ecn::Congested => (),
    };
    let _ = (Ecn::from_bits, Ecn::of, Ecn::after_tunnel, Ecn::write);
}

fn listener() {
    use hushwire::listener::serve;
}

fn log() {
    use hushwire::log::{Writer, finish, keep_writing, start};
}

fn members() {
    use hushwire::members::{LIMIT, Member, Refusal, State, ask, differences};
    let _ = |State { alive: _, entries: _ }| ();
    let _ = |Member { name: _, address: _ }| ();
    let _ = |it| match it {
        Refusal::NoAnswer | Refusal::Unreadable | Refusal::Unreachable(_) => (),
    };
}

fn metrics() {
    use hushwire::metrics::{listen, serve};
}

fn moment() {
    use hushwire::moment::{Moment, local};
}

fn offload() {
    use hushwire::offload::{
        DATA_VALID, GSO_ECN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, GSO_UDP, GSO_UDP_L4, Joined, Joiner,
        MAX_PACKETS, NEEDS_CSUM, Offload, Segments, Unusable, VnetHeader,
    };
    let _ = |Joined { header: _, .. }| ();
    let _ = (Joined::packets, Joined::parts);
    let _ = (Joiner::set_offload, Joiner::reserve, Joiner::push, Joiner::poll);
    let _ = (Segments::new, Segments::next);
    let _ = |it| match it {
        Offload::None | Offload::Tcp | Offload::TcpAndUdp => (),
    };
    let _ = |VnetHeader {
                 flags: _,
                 gso_type: _,
                 hdr_len: _,
                 gso_size: _,
                 csum_start: _,
                 csum_offset: _,
             }| ();
    let _ = (
        VnetHeader::LEN,
        VnetHeader::from_bytes,
        VnetHeader::split,
        VnetHeader::to_bytes,
        VnetHeader::is_large,
    );
}

fn outages() {
    use hushwire::outages::{
        KILLED, MachineRecord, Outage, PAUSED, Record, STOPPED, read_record, write_record,
    };
    let _ = |Outage { peer: _, name: _, from: _, to: _, times: _, reason: _ }| ();
    let _ = Outage::overlaps;
    let _ = |Record { since: _, outages: _, more: _ }| ();
    let _ = Record::between;
    let _ = |MachineRecord { name: _, public_key: _, record: _ }| ();
}

fn overlay() {
    use hushwire::overlay::{
        ALL_TABLES, Error, InterfaceState, Overlay, Place, Reconciler, State, addresses_of_others,
        close_addresses, has_firewall, install_firewall, interface_state, is_hushwires, make_bare,
        name_conflict, remove_firewall, remove_firewalls, remove_legacy, table_name,
    };
    let _ = |InterfaceState { name: _, mtu: _, up: _, addresses: _, here: _ }| ();
    let _ = |it| match it {
        Error::NoTunDevice(_)
        | Error::NotPermitted { interface: _, action: _ }
        | Error::Busy { interface: _, owner: _ }
        | Error::Tun { interface: _, error: _ }
        | Error::Namespace { path: _, error: _ }
        | Error::Firewall(_)
        | Error::Gone(_)
        | Error::Interface { interface: _, action: _, error: _ }
        | Error::Ipv6Disabled { interface: _, network: _ } => (),
    };
    let _ = Error::is_lasting;
    let _ = (
        Reconciler::new,
        Reconciler::declare,
        Reconciler::close,
        Reconciler::set_mtu,
        Reconciler::set_place,
        Reconciler::overlay,
        Reconciler::place,
        Reconciler::tun,
        Reconciler::has_new_tun,
        Reconciler::remove,
        Reconciler::remove_rules,
        Reconciler::corrected,
        Reconciler::apply,
        Reconciler::astray,
        Reconciler::missing_addresses,
        Reconciler::refused,
    );
    let _ = |Overlay {
                 interface: _,
                 mtu: _,
                 addresses: _,
                 routes: _,
                 closed: _,
                 behind: _,
                 networks: _,
                 gossip_ports: _,
                 allow: _,
                 exceptions: _,
             }| ();
    let _ = |it| match it {
        Place::Own
        | Place::At(_)
        | Place::Docker { sandbox: _, routes: _ }
        | Place::Of(_, _)
        | Place::Nowhere
        | Place::Absent(_)
        | Place::Unknown(_) => (),
    };
    let _ = |it| match it {
        State::Up | State::WithDocker | State::NoContainer | State::Waiting(_) | State::Down(_) => {
        }
    };
}

fn overlay_namespace() {
    use hushwire::overlay::namespace::{Namespace, OWN, Process};
    let _ = (Namespace::open, Namespace::is);
    let _ = (
        Process::find,
        Process::new,
        Process::number,
        Process::has_ended,
        Process::wait_for_end,
        Process::path,
        Process::namespace,
    );
}

fn overlay_netlink() {
    use hushwire::overlay::netlink::{
        ChangeMonitor, Link, LinkMonitor, Netlink, TableMonitor, attribute, bytes_at, message,
        number, octets, text, value,
    };
    let _ = (Netlink::route, Netlink::netfilter, Netlink::ipsec, Netlink::request);
    let _ = (TableMonitor::subscribe, TableMonitor::has_changed);
    let _ = |Link { index: _, name: _, kind: _, is_gone: _ }| ();
    let _ = (LinkMonitor::subscribe, LinkMonitor::read);
    let _ = (ChangeMonitor::subscribe, ChangeMonitor::has_changed);
}

fn overlay_others() {
    use hushwire::overlay::others::{
        addresses_of_others, astray, have_network, have_route, is_carried, is_hushwires, owner,
    };
}

fn packets() {
    use hushwire::packets::{Commands, Ended, Handle, Notice, start};
    let _ = |it| match it {
        Notice::Peer(_) | Notice::TunGone => (),
    };
    let _ = (
        Handle::test_way_out,
        Handle::snapshot,
        Handle::set_tun,
        Handle::set_udp,
        Handle::commands,
    );
}

fn packets_stream() {
    use hushwire::packets::stream::{Carrier, answer, call, is_connected};
    let _ = Carrier::carry;
}

fn packets_way_out() {
    use hushwire::packets::way_out::INTERVAL;
}

fn process() {
    use hushwire::process::{
        BareOptions, Error, Kept, Options, Removed, Service, ServiceEnvironment,
        closed_without_hushwire, declared_for_all, open_networks, rights_elsewhere, run, run_bare,
        run_worker, without_metrics, without_tcp,
    };
    let _ = |BareOptions { name: _, tun: _, control: _ }| ();
    let _ = |it| match it {
        Error::Configuration(_)
        | Error::Refused(_)
        | Error::Taken(_)
        | Error::Worker(_)
        | Error::Silent(_)
        | Error::Control(_)
        | Error::Underlay(_)
        | Error::Metrics(_)
        | Error::Driver(_)
        | Error::Overlay(_)
        | Error::NoRightToEnter
        | Error::NoRightForDocker
        | Error::Sandbox(_)
        | Error::Adopt(_, _)
        | Error::Start(_, _)
        | Error::Stranded(_)
        | Error::PacketLoop => (),
    };
    let _ = (Error::is_of_file, Error::is_in_use, Error::takes_right, Error::exit_code);
    let _ = (Kept::of, Kept::path, Kept::read, Kept::write);
    let _ = |Options { config: _, docker_plugin: _, log_level: _, state_directory: _ }| ();
    let _ = (Removed::path_beside, Removed::listed);
    let _ = (
        Service::connect,
        Service::take_stored,
        Service::copy_stored,
        Service::remove_stored,
        Service::ready,
        Service::has_started,
        Service::reloading,
        Service::reloaded,
        Service::stopping,
        Service::status,
        Service::alive,
    );
    let _ = |ServiceEnvironment {
                 notify_socket: _,
                 watchdog_usec: _,
                 watchdog_pid: _,
                 listen_fds: _,
                 listen_pid: _,
                 listen_fdnames: _,
             }| ();
}

fn resolve() {
    use hushwire::resolve::{LIMIT, MOST, Question, addresses, print};
    let _ = (Question::has_ended, Question::kill);
}

fn status() {
    use hushwire::status::{
        ConfigurationStatus, InterfaceStatus, ParentStatus, PeerStatus, Refused, Status,
    };
    let _ = |Status {
                 version: _,
                 pid: _,
                 worker_pid: _,
                 time: _,
                 started: _,
                 interface: _,
                 configuration: _,
                 rights: _,
                 parent: _,
                 peers: _,
                 drops: _,
             }| ();
    let _ = |Refused { incoming: _, outgoing: _ }| ();
    let _ = |InterfaceStatus {
                 name: _,
                 machine: _,
                 public_key: _,
                 address: _,
                 missing: _,
                 listen_port: _,
                 other_port: _,
                 mtu: _,
                 filter: _,
                 refused: _,
                 gossip_port: _,
                 netns: _,
                 attached: _,
                 detail: _,
             }| ();
    let _ = |ConfigurationStatus {
                 path: _,
                 problem: _,
                 hash: _,
                 reload_successful: _,
                 refusal: _,
                 unsaved: _,
                 conflicts: _,
                 loaded: _,
             }| ();
    let _ = |ParentStatus { pid: _, capabilities: _, worker_restarts: _, corrections: _ }| ();
    let _ = |PeerStatus {
                 name: _,
                 public_key: _,
                 configured_endpoint: _,
                 configured_endpoints: _,
                 endpoint: _,
                 silent_endpoints: _,
                 allowed_ips: _,
                 allow: _,
                 up: _,
                 down_since: _,
                 trouble: _,
                 session: _,
                 unanswered_initiations: _,
                 last_handshake: _,
                 round_trip_seconds: _,
                 last_heard: _,
                 tcp: _,
                 counters: _,
                 drops: _,
             }| ();
    let _ = (PeerStatus::label, PeerStatus::udp_endpoints, PeerStatus::describe);
}

fn sys_background() {
    use hushwire::sys::background::{Background, Fork, Starter, fork};
    let _ = |it| match it {
        Fork::Starter(_) | Fork::Background(_) => (),
    };
    let _ = Starter::wait;
    let _ = (Background::ready, Background::failed);
}

fn sys_inherit() {
    use hushwire::sys::inherit::{listener, take_descriptor, take_listen_descriptors};
}

fn sys_locked() {
    use hushwire::sys::locked::{Locked, refusal, wipe_stack};
}

fn sys_notify() {
    use hushwire::sys::notify::Notifier;
    let _ = (Notifier::connect, Notifier::send, Notifier::store, Notifier::remove);
}

fn sys_rights() {
    use hushwire::sys::rights::{receive, send};
}

fn sys_sandbox() {
    use hushwire::sys::sandbox::{
        Files, Landlock, Rights, SandboxError, capabilities, confine, drop_rights, only_read,
        refuse_calls,
    };
    let _ = |Files { sockets: _ }| ();
    let _ = |Rights { capabilities: _, bounding: _, landlock: _, seccomp: _ }| ();
    let _ = Rights::read;
    let _ = |it| match it {
        Landlock::InForce | Landlock::InPart | Landlock::NotInForce => (),
    };
}

fn sys_scheduler() {
    use hushwire::sys::scheduler::take_short_slices;
}

fn sys_tcp() {
    use hushwire::sys::tcp::{change_fwmark, listen, open, prepare};
}

fn sys_tun() {
    use hushwire::sys::tun::{CreateError, HEADROOM, MOST_PARTS, Owner, Tun, owner};
    let _ = |it| match it {
        CreateError::Device(_) | CreateError::Interface(_) => (),
    };
    let _ = (
        Tun::create,
        Tun::try_clone,
        Tun::present_name,
        Tun::namespace,
        Tun::from_fd,
        Tun::offload,
        Tun::name,
        Tun::recv,
    );
    let _ = |Owner { pid: _, command: _, here: _ }| ();
}

fn sys_udp() {
    use hushwire::sys::udp::{Family, Paths, Received, SOCKETS, Sent, Udp};
    let _ = |Received { from: _, ecn: _, .. }| ();
    let _ = (Received::len, Received::is_joined, Received::is_empty, Received::datagrams);
    let _ = |it| match it {
        Family::V4 | Family::V6 => (),
    };
    let _ = Family::of;
    let _ = |it| match it {
        Sent::AsAsked | Sent::WithoutSource => (),
    };
    let _ = (
        Udp::adopt,
        Udp::bind,
        Udp::from_sockets,
        Udp::port,
        Udp::set_fwmark,
        Udp::fds,
        Udp::sockets,
        Udp::fd,
        Udp::recv,
        Udp::send,
    );
    let _ = (Paths::open, Paths::from_sockets, Paths::fds, Paths::mtu);
}

fn sys_vnet() {
    use hushwire::sys::vnet::{
        DATA_VALID, GSO_ECN, GSO_NONE, GSO_TCPV4, GSO_TCPV6, GSO_UDP, GSO_UDP_L4, NEEDS_CSUM,
        Offload, VnetHeader,
    };
}

fn sys_zone() {
    use hushwire::sys::zone::utc_offset;
}

fn tcp() {
    use hushwire::tcp::{ACK, RST, SYN, Segment};
    let _ = |Segment { from: _, to: _, sequence: _, acknowledged: _, flags: _ }| ();
    let _ = (Segment::of, Segment::to_packet);
}

fn tunnel() {
    use hushwire::tunnel::{
        Counters, Device, DropReason, Drops, Endpoint, Event, Gossip, GossipPort, Health,
        KEY_BASE64_LEN, KEY_LEN, KeyError, PeerId, PeerSnapshot, PresharedKey, PrivateKey,
        PublicKey, SessionState, Snapshot, Source, Stream, Tcp, Transmit, Trouble,
    };
    let _ = (
        Device::set_own_addresses,
        Device::ignore_connections,
        Device::begin_test,
        Device::repeat_lost_requests,
        Device::cancel_test,
        Device::set_members,
        Device::gossip_port_state,
        Device::ask,
        Device::answer,
        Device::endpoints,
        Device::health,
        Device::snapshot,
        Device::set_private_key,
        Device::set_peer,
        Device::add_key,
        Device::set_key_changing,
        Device::has_peer,
        Device::remove_peer,
        Device::remove_peers,
        Device::set_endpoints,
        Device::set_persistent_keepalive,
        Device::add_allowed_ip,
        Device::remove_allowed_ip,
        Device::clear_allowed_ips,
        Device::set_mtu,
        Device::set_offload,
        Device::set_online,
        Device::set_underlay,
        Device::call_on,
        Device::answer_on,
        Device::has_stream,
        Device::close_stream,
        Device::new,
        Device::handle_tun,
        Device::handle_queued,
        Device::handle_udp,
        Device::handle_clock,
        Device::handle_timeout,
        Device::next_timeout,
        Device::poll_transmit,
        Device::poll_packet,
        Device::poll_event,
        Device::send_failed,
        Device::no_route,
        Device::source_gone,
        Device::change_source,
        Device::set_no_way,
        Device::dropped,
    );
    let _ = |Gossip { ports: _, resend: _ }| ();
    let _ = |it| match it {
        DropReason::MalformedPacket
        | DropReason::NoPeer
        | DropReason::RoutingLoop
        | DropReason::NoEndpoint
        | DropReason::StagedOverflow
        | DropReason::StagedExpired
        | DropReason::Backlog
        | DropReason::SendFailed
        | DropReason::TunWriteFailed
        | DropReason::MalformedMessage
        | DropReason::InvalidMac
        | DropReason::UnderLoad
        | DropReason::UnknownPeer
        | DropReason::InvalidHandshake
        | DropReason::ReplayedHandshake
        | DropReason::UnknownIndex
        | DropReason::SessionExpired
        | DropReason::InvalidTag
        | DropReason::Replayed
        | DropReason::MalformedInner
        | DropReason::CongestionMarked
        | DropReason::DisallowedSource => (),
    };
    let _ = (DropReason::ALL, DropReason::label);
    let _ = (Drops::count, Drops::add, Drops::get, Drops::total, Drops::iter);
    let _ = |Health { down_since: _, trouble: _ }| ();
    let _ = |it| match it {
        Trouble::Silent
        | Trouble::NoRoute
        | Trouble::Deaf
        | Trouble::PresharedKey
        | Trouble::OurKeyChanged
        | Trouble::TheirKeyChanged(_)
        | Trouble::ClockSetBack(_)
        | Trouble::KeyInUseAt(_)
        | Trouble::OurKeyInUse
        | Trouble::DisallowedSource(_)
        | Trouble::LeadsHere
        | Trouble::NoEndpoint
        | Trouble::FirewallOut
        | Trouble::FirewallIn
        | Trouble::FirewallThere => (),
    };
    let _ = (Trouble::LABELS, Trouble::label, Trouble::is_host_firewall);
    let _ = |it| match it {
        KeyError::Length(_) | KeyError::Encoding => (),
    };
    let _ = (
        PresharedKey::from_bytes,
        PresharedKey::as_bytes,
        PresharedKey::from_hex,
        PresharedKey::to_base64,
        PresharedKey::to_hex,
    );
    let _ = (
        PrivateKey::from_bytes,
        PrivateKey::as_bytes,
        PrivateKey::from_hex,
        PrivateKey::to_base64,
        PrivateKey::to_hex,
        PrivateKey::from_random,
        PrivateKey::public_key,
    );
    let _ = (
        PublicKey::from_bytes,
        PublicKey::as_bytes,
        PublicKey::from_hex,
        PublicKey::to_hex,
        PublicKey::is_low_order,
    );
    let _ = |Counters {
                 rx_bytes: _,
                 tx_bytes: _,
                 rx_packets: _,
                 tx_packets: _,
                 rx_lost: _,
                 gossip_resent: _,
             }| ();
    let _ = |PeerSnapshot {
                 public_key: _,
                 preshared_key: _,
                 endpoint: _,
                 silent_endpoints: _,
                 persistent_keepalive: _,
                 allowed_ips: _,
                 session: _,
                 unanswered_initiations: _,
                 health: _,
                 tcp: _,
                 last_handshake: _,
                 round_trip: _,
                 last_heard: _,
                 counters: _,
                 drops: _,
             }| ();
    let _ = |it| match it {
        SessionState::Idle | SessionState::Handshaking | SessionState::Established => (),
    };
    let _ = |Snapshot { private_key: _, drops: _, gossip_port: _, peers: _ }| ();
    let _ = |Tcp { to: _, from: _ }| ();
    let _ = Tcp::reason;
    let _ = |it| match it {
        Event::Established { peer: _, endpoint: _ }
        | Event::Unanswered { peer: _ }
        | Event::UnknownPeer { key: _, from: _ }
        | Event::Question { from: _, number: _, room: _, text: _ }
        | Event::Answer { from: _, about: _, text: _ } => (),
    };
}

fn uapi() {
    use hushwire::uapi::{
        AllowedIpChange, BindError, Call, Change, ClientError, Errno, Listener, Parser, PeerChange,
        ReloadOutcome, Reply, Request, SOCKET_DIRECTORY, SocketFile, ZoneIndex, ask, fetch_cluster,
        fetch_outages, fetch_status, fetch_status_within, is_served_for, listen, listen_for,
        parse_request, render_get, render_set, request_reload, socket_path,
    };
    let _ = |it| match it {
        AllowedIpChange::Add(_) | AllowedIpChange::Remove(_) => (),
    };
    let _ = |it| match it {
        Change::PrivateKey(_)
        | Change::ListenPort(_)
        | Change::Fwmark(_)
        | Change::RemoveAllPeers
        | Change::RemovePeer(_)
        | Change::Peer(_) => (),
    };
    let _ = Change::apply;
    let _ = |PeerChange {
                 public_key: _,
                 update_only: _,
                 preshared_key: _,
                 endpoint: _,
                 persistent_keepalive: _,
                 replace_allowed_ips: _,
                 allowed_ips: _,
             }| ();
    let _ = PeerChange::new;
    let _ = |it| match it {
        ClientError::NotRunning { interface: _, path: _, start: _ }
        | ClientError::Denied(_)
        | ClientError::NotHushwire(_)
        | ClientError::Silent(_, _)
        | ClientError::System { path: _, error: _ } => (),
    };
    let _ = |it| match it {
        BindError::InUse(_)
        | BindError::NotASocket(_)
        | BindError::OpenDirectory(_)
        | BindError::System(_, _) => (),
    };
    let _ = (
        SocketFile::of,
        SocketFile::of_manager,
        SocketFile::is_of_manager,
        SocketFile::path,
        SocketFile::is_gone,
        SocketFile::is_there,
    );
    let _ = |it| match it {
        ReloadOutcome::Done | ReloadOutcome::Refused(_) => (),
    };
    let _ = |it| match it {
        Reply::Done
        | Reply::Get(_)
        | Reply::Status(_)
        | Reply::Cluster(_)
        | Reply::Outages(_)
        | Reply::Reload(_)
        | Reply::Refused(_) => (),
    };
    let _ = |it| match it {
        Errno::Invalid | Errno::Protocol | Errno::PortInUse | Errno::NotPermitted | Errno::Io => (),
    };
    let _ = Errno::code;
    let _ = (Parser::new, Parser::line, Parser::fail, Parser::is_in_request);
    let _ = |it| match it {
        Request::Get
        | Request::Set(_)
        | Request::Status
        | Request::Cluster
        | Request::Outages(_, _)
        | Request::Reload => (),
    };
    let _ = |Call { request: _, reply: _, sent: _ }| ();
    let _ = (Listener::new, Listener::serve);
}

fn wrap() {
    use hushwire::wrap::{WIDTH, duration, flow, lines, words};
}
