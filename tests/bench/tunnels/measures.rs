//! The measures of the comparison. Each starts a tunnel, sends traffic through it, and returns
//! samples by metric. Metrics that do not apply are left out: the veth pair uses no processor time
//! of its own.

use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Instant;

use crate::arguments::Pace;
use crate::cluster;
use crate::implementation::Implementation;
use crate::link::{Link, Tunnel};
use crate::support::process::{finish, proportional};
use crate::support::{Scratch, millis, seconds};
use crate::traffic::{self, Direction, EchoClient, SetOnDrop, Target, Transfer, ping, with_echo};

/// Metrics and values of one run.
pub(crate) type Samples = Vec<(&'static str, f64)>;

/// A measure, with its name on the command line.
pub(crate) struct Measure {
    pub(crate) name: &'static str,
    /// What it compares.
    pub(crate) of: &'static [Implementation],
    pub(crate) run: Run,
    /// The metrics of its samples, in the order of the table.
    pub(crate) metrics: &'static [Metric],
}

/// The function of a measure.
#[derive(Clone, Copy)]
pub(crate) enum Run {
    /// Measures one program after the other.
    InTurn(fn(Implementation, &Pace) -> Samples),
    /// Measures all programs at the same time, and returns their samples in the same order.
    Together(fn(&[Implementation], &Pace) -> Vec<Samples>),
}
use Run::{InTurn, Together};

/// A metric and its presentation.
pub(crate) struct Metric {
    pub(crate) name: &'static str,
    pub(crate) label: &'static str,
    pub(crate) better: Better,
    /// Decimal places.
    pub(crate) digits: usize,
}

/// Whether larger or smaller values are better.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Better {
    More,
    Less,
}
use Better::{Less, More};

const fn new(name: &'static str, label: &'static str, better: Better, digits: usize) -> Metric {
    Metric { name, label, better, digits }
}

/// All measures, in the order of the table.
pub(crate) const ALL: &[Measure] = &[
    Measure {
        name: "tcp",
        of: Implementation::ALL,
        run: InTurn(tcp),
        metrics: &[
            new("tcp_gbps", "TCP, 1 stream, Gbit/s", More, 2),
            new("tcp_cpu_s_per_gb", "  CPU, both ends, s per GB", Less, 2),
            new("tcp_resent_per_gb", "  retransmissions per GB", Less, 0),
            new("tcp_lost_percent", "  lost in the tunnel's queues, %", Less, 2),
        ],
    },
    Measure {
        name: "tcp4",
        of: Implementation::ALL,
        run: InTurn(tcp4),
        metrics: &[
            new("tcp4_gbps", "TCP, 4 streams, Gbit/s", More, 2),
            new("tcp4_cpu_s_per_gb", "  CPU, both ends, s per GB", Less, 2),
            new("tcp4_resent_per_gb", "  retransmissions per GB", Less, 0),
            new("tcp4_lost_percent", "  lost in the tunnel's queues, %", Less, 2),
        ],
    },
    Measure {
        name: "udp",
        of: Implementation::FOR_PACKETS,
        run: InTurn(udp),
        metrics: &[
            new("udp64_pps", "UDP 64 B flat out, delivered/s", More, 0),
            new("udp1400_pps", "UDP 1,400 B flat out, delivered/s", More, 0),
            new("udp64_cpu_us", "UDP 64 B at 20,000/s, CPU µs each", Less, 1),
        ],
    },
    Measure {
        name: "ping",
        of: Implementation::FOR_PACKETS,
        run: InTurn(pings),
        metrics: &[
            new("ping_us", "ping, median µs", Less, 0),
            new("ping_p99_us", "  99th percentile", Less, 0),
            new("ping_load_us", "ping beside TCP, median µs", Less, 0),
            new("ping_load_p99_us", "  99th percentile", Less, 0),
        ],
    },
    Measure {
        name: "start",
        of: Implementation::TUNNELS,
        run: InTurn(start),
        metrics: &[new("start_ms", "start to first answer, ms", Less, 0)],
    },
    Measure {
        name: "recovery",
        of: Implementation::TUNNELS,
        run: InTurn(recovery),
        metrics: &[
            new("recovery_one_ms", "killed; survivor sends, ms", Less, 0),
            new("recovery_both_ms", "killed; both send, ms", Less, 0),
        ],
    },
    Measure {
        name: "idle",
        of: Implementation::TUNNELS,
        run: Together(cluster::idle),
        metrics: &[
            new("idle3_cpu_ms", "3 idle members, CPU ms in 10 s", Less, 1),
            new("idle3_rss_mib", "  RSS, MiB", Less, 1),
            new("idle3_private_mib", "  private memory, MiB", Less, 1),
            new("idle10_cpu_ms", "10 idle members, CPU ms in 10 s", Less, 1),
            new("idle10_rss_mib", "  RSS, MiB", Less, 1),
            new("idle10_private_mib", "  private memory, MiB", Less, 1),
        ],
    },
    Measure {
        name: "memory",
        of: Implementation::TUNNELS,
        run: InTurn(memory),
        metrics: &[new("pss_mib", "memory after load (PSS), MiB", Less, 1)],
    },
    Measure {
        name: "size",
        of: Implementation::TUNNELS,
        run: InTurn(size),
        metrics: &[new("size_mib", "binary, stripped, MiB", Less, 1)],
    },
];

/// Returns a metric by its name.
pub(crate) fn metric(name: &str) -> Option<&'static Metric> {
    ALL.iter().flat_map(|measure| measure.metrics).find(|metric| metric.name == name)
}

/// Payload of a datagram in an IP packet of 1,400 bytes.
const LARGE: usize = 1372;
const SMALL: usize = 64;
const MODERATE: u32 = 20_000;

fn tcp(implementation: Implementation, pace: &Pace) -> Samples {
    let names = ["tcp_gbps", "tcp_cpu_s_per_gb", "tcp_resent_per_gb", "tcp_lost_percent"];
    transfers(implementation, &[Direction::LeftToRight, Direction::RightToLeft], 1, pace, names)
}

fn tcp4(implementation: Implementation, pace: &Pace) -> Samples {
    let names = ["tcp4_gbps", "tcp4_cpu_s_per_gb", "tcp4_resent_per_gb", "tcp4_lost_percent"];
    transfers(implementation, &[Direction::LeftToRight], 4, pace, names)
}

/// Transfers data by TCP in each direction in turn. The names are those of throughput, CPU time,
/// retransmissions and bytes lost by the tunnel.
fn transfers(
    implementation: Implementation,
    directions: &[Direction],
    streams: u32,
    pace: &Pace,
    names: [&'static str; 4],
) -> Samples {
    let link = Link::new();
    let tunnel = up(&link, implementation);
    let transfer =
        |direction: &Direction| traffic::tcp(&tunnel, *direction, streams, pace.load_seconds);
    let run = || directions.iter().map(transfer).collect::<Vec<_>>();
    let ((transfers, used), lost) = tunnel.lost(|| tunnel.processor_time(run));
    let sum = |of: fn(&Transfer) -> f64| transfers.iter().map(of).sum::<f64>();
    let gigabytes = sum(|transfer| transfer.gigabytes);
    let values = [
        Some(sum(|transfer| transfer.gigabits_per_second) / directions.len() as f64),
        used.map(|used| used.as_secs_f64() / gigabytes),
        Some(sum(|transfer| transfer.resent) / gigabytes),
        lost,
    ];
    names.into_iter().zip(values).filter_map(|(name, value)| Some((name, value?))).collect()
}

fn udp(implementation: Implementation, pace: &Pace) -> Samples {
    let link = Link::new();
    let tunnel = up(&link, implementation);
    let time = pace.flood;
    let flood = |payload, rate| {
        let to = [Target { machine: &link.right, address: tunnel.right_address() }];
        traffic::udp(&link.left, &to, payload, traffic::Pace { rate, time })
    };
    let mut samples =
        vec![("udp64_pps", flood(SMALL, None).rate()), ("udp1400_pps", flood(LARGE, None).rate())];
    let (paced, used) = tunnel.processor_time(|| flood(SMALL, Some(MODERATE)));
    samples.extend(
        used.map(|used| ("udp64_cpu_us", used.as_secs_f64() * 1e6 / paced.delivered as f64)),
    );
    samples
}

fn pings(implementation: Implementation, pace: &Pace) -> Samples {
    let link = Link::new();
    let tunnel = up(&link, implementation);
    let to = tunnel.right_address();
    let idle = ping(&link.left, &to, pace.pings);
    // The pings take 2 ms each, and the transfer must last longer.
    let load_seconds = pace.pings as u64 / 500 + 2;
    let busy = thread::scope(|scope| {
        let load = scope.spawn(|| traffic::tcp(&tunnel, Direction::LeftToRight, 1, load_seconds));
        // Wait until TCP slow start is over.
        thread::sleep(millis(800));
        let busy = ping(&link.left, &to, pace.pings);
        load.join().expect("the TCP transfer failed");
        busy
    });
    vec![
        ("ping_us", percentile(&idle, 50)),
        ("ping_p99_us", percentile(&idle, 99)),
        ("ping_load_us", percentile(&busy, 50)),
        ("ping_load_p99_us", percentile(&busy, 99)),
    ]
}

/// Measures the time from the start of the programs to the first answer, including their
/// configuration.
fn start(implementation: Implementation, _: &Pace) -> Samples {
    let never = AtomicBool::new(false);
    let one = || {
        let link = Link::new();
        with_echo(&link.right, || {
            let started = Instant::now();
            let tunnel = Tunnel::start(&link, implementation);
            let client = EchoClient::new(&link.left, &tunnel.right_address());
            let answered = client.request(seconds(20), &never);
            answered.expect("no answer in 20 s") - started
        })
    };
    let mut times = [one(), one(), one()].map(|time| time.as_secs_f64() * 1000.0);
    times.sort_by(f64::total_cmp);
    vec![("start_ms", times[1])]
}

/// Kills and restarts the right end, and measures the time until the left one has an answer.
/// Without an answer, the result is the time limit.
fn recovery(implementation: Implementation, pace: &Pace) -> Samples {
    let limit = pace.recovery_limit;
    let one = |both_send: bool| {
        let link = Link::new();
        let mut tunnel = up(&link, implementation);
        let client = EchoClient::new(&link.left, &tunnel.right_address());
        let other = EchoClient::new(&link.right, &tunnel.left_address());
        let over = AtomicBool::new(false);
        with_echo(&link.right, || {
            thread::scope(|scope| {
                let _end = SetOnDrop(&over);
                if both_send {
                    scope.spawn(|| other.send_until(&over));
                }
                // Both ends use a session.
                client.request(seconds(5), &over).expect("no answer before the kill");
                thread::sleep(millis(200));
                let killed = Instant::now();
                tunnel.kill_and_restart_right();
                let answered = client.request(limit, &over);
                answered.map_or(limit, |at| at - killed).as_secs_f64() * 1000.0
            })
        })
    };
    vec![("recovery_one_ms", one(false)), ("recovery_both_ms", one(true))]
}

/// Measures the mean memory of both ends after a transfer.
fn memory(implementation: Implementation, pace: &Pace) -> Samples {
    let link = Link::new();
    let tunnel = up(&link, implementation);
    traffic::tcp(&tunnel, Direction::LeftToRight, 4, pace.load_seconds);
    vec![("pss_mib", mebibytes(tunnel.processes().into_iter().map(proportional).sum()) / 2.0)]
}

fn size(implementation: Implementation, _: &Pace) -> Samples {
    let program = implementation.program().expect("a WireGuard tunnel has a program");
    let scratch = Scratch::new("size");
    let stripped = scratch.path().join("stripped");
    let output = finish(std::process::Command::new("strip").arg("-o").arg(&stripped).arg(program));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let bytes = stripped.metadata().expect("strip has written no file").len();
    vec![("size_mib", mebibytes(bytes))]
}

/// Starts a tunnel and waits for an answer, so that it has a session.
pub(crate) fn up(link: &Link, implementation: Implementation) -> Tunnel<'_> {
    let tunnel = Tunnel::start(link, implementation);
    if implementation == Implementation::Haproxy {
        // It carries no datagrams, and listens already.
        return tunnel;
    }
    let client = EchoClient::new(&link.left, &tunnel.right_address());
    let never = AtomicBool::new(false);
    let answered = with_echo(&link.right, || client.request(seconds(20), &never));
    assert!(answered.is_some(), "{implementation:?}: no answer in 20 s");
    tunnel
}

pub(crate) fn mebibytes(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Returns a percentile of sorted samples.
fn percentile(sorted: &[f64], percent: usize) -> f64 {
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}
