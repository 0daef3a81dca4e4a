//! Another WireGuard implementation in a machine, configured by `wg` and `ip`. wireguard-go,
//! boringtun-cli and `hushwire NAME` have the same command line and the same protocol on the
//! control socket.

use std::fmt::Write;

use super::machine::Machine;
use super::process::Process;
use super::tunnel::{HUSHWIRE, Identity, PORT};
use super::{Scratch, seconds, wait_for};

/// A program that serves a WireGuard interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Program {
    /// The package of Debian.
    WireguardGo,
    /// boringtun-cli from crates.io, in the version that `scripts/test.sh --all` installs.
    Boringtun,
    /// `hushwire NAME`.
    Bare,
}

impl Program {
    /// Returns program, arguments, and the log message that follows the start of the control
    /// socket. The message is empty if the socket listens before the interface exists. `wg` cannot
    /// be asked instead: it removes a socket that is bound but does not listen yet.
    fn command_line(self) -> (&'static str, &'static [&'static str], &'static str) {
        const BORINGTUN: &str =
            concat!(env!("CARGO_MANIFEST_DIR"), "/target/tools/bin/boringtun-cli");
        match self {
            Self::WireguardGo => {
                ("wireguard-go", &["--foreground", "wg0"], "UAPI listener started")
            }
            Self::Boringtun => {
                let arguments = &["-f", "--disable-drop-privileges", "-v", "info", "wg0"];
                (BORINGTUN, arguments, "BoringTun started successfully")
            }
            Self::Bare => (HUSHWIRE, &["-f", "wg0"], ""),
        }
    }
}

/// Optional settings of a peer.
#[derive(Clone, Copy, Default)]
pub(crate) struct PeerOptions<'a> {
    /// In base64.
    pub(crate) preshared_key: Option<&'a str>,
    /// Seconds; 0 is off.
    pub(crate) persistent_keepalive: u16,
}

/// A running WireGuard implementation.
pub(crate) struct WireGuard<'lab> {
    /// Its interface.
    pub(crate) end: End<'lab>,
    _process: Process,
    _directory: Scratch,
}

impl<'lab> WireGuard<'lab> {
    /// Starts the program on a machine of the lab, and adds addresses and routes.
    pub(crate) fn start(
        program: Program,
        machine: &'lab Machine,
        own: &Identity,
        peers: &[&Identity],
        options: PeerOptions<'_>,
    ) -> Self {
        let directory = Scratch::new("wireguard");
        let config = directory.path().join("wg0.conf");
        std::fs::write(&config, settings(own, peers, options)).expect("cannot write a file");
        let (path, arguments, ready) = program.command_line();
        let command = &mut machine.command(path);
        command.args(arguments).env("LOG_LEVEL", "verbose");
        let process = Process::start(&format!("{program:?} on {}", machine.name), command);
        wait_for(&format!("the control socket of {program:?}"), seconds(5), || {
            (process.log().contains(ready) && machine.has_interface("wg0")).then_some(())
        });
        machine.run("wg", &["setconf", "wg0", &config.display().to_string()]);
        for prefix in &own.allowed_ips {
            machine.ip(&format!("addr add {prefix} dev wg0"));
        }
        machine.ip("link set wg0 mtu 1420 up");
        for prefix in peers.iter().flat_map(|peer| &peer.allowed_ips) {
            machine.ip(&format!("route add {prefix} dev wg0"));
        }
        let end = End { machine, interface: "wg0" };
        Self { end, _process: process, _directory: directory }
    }
}

/// An interface with one peer, as `wg` shows it.
#[derive(Clone, Copy)]
pub(crate) struct End<'lab> {
    pub(crate) machine: &'lab Machine,
    pub(crate) interface: &'static str,
}

impl End<'_> {
    /// Returns the time of the last handshake in seconds since 1970; 0 if there was none.
    /// boringtun-cli shows the age of the handshake instead.
    pub(crate) fn latest_handshake(&self) -> u64 {
        self.shown("latest-handshakes", 1).parse().unwrap_or(0)
    }

    /// Returns the number of bytes received from the peer.
    pub(crate) fn received(&self) -> u64 {
        self.shown("transfer", 1).parse().unwrap_or(0)
    }

    /// Returns the number of bytes sent to the peer.
    pub(crate) fn sent(&self) -> u64 {
        self.shown("transfer", 2).parse().unwrap_or(0)
    }

    /// Returns the peer's endpoint.
    pub(crate) fn endpoint(&self) -> String {
        self.shown("endpoints", 1)
    }

    fn shown(&self, what: &str, word: usize) -> String {
        let text = self.machine.run("wg", &["show", self.interface, what]);
        text.split_whitespace().nth(word).unwrap_or_default().to_owned()
    }
}

/// Returns a configuration for `wg setconf`.
pub(crate) fn settings(own: &Identity, peers: &[&Identity], options: PeerOptions<'_>) -> String {
    let private_key = own.private_key.to_base64();
    let mut text =
        format!("[Interface]\nPrivateKey = {}\nListenPort = {PORT}\n", private_key.as_str());
    for peer in peers {
        let _ = writeln!(text, "[Peer]\nPublicKey = {}", peer.public_key());
        let _ = writeln!(text, "AllowedIPs = {}", peer.allowed_ips.join(", "));
        if let Some(endpoint) = &peer.endpoint {
            let _ = writeln!(text, "Endpoint = {endpoint}");
        }
        if let Some(key) = options.preshared_key {
            let _ = writeln!(text, "PresharedKey = {key}");
        }
        let _ = writeln!(text, "PersistentKeepalive = {}", options.persistent_keepalive);
    }
    text
}
