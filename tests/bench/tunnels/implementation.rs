//! The compared programs, and the commands that start them.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::ROOT;
use crate::support::process::finish;

/// A transport between the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Implementation {
    /// The veth pair alone, without encryption.
    Veth,
    /// TLS by Debian's HAProxy, for TCP streams alone.
    Haproxy,
    /// The package of Debian unstable.
    WireguardGo,
    /// boringtun-cli from crates.io, in the version that the tests use.
    Boringtun,
    /// gotatun-cli from crates.io.
    Gotatun,
    /// `hushwire up` as in the quick start: the static binary of the packages, or the one that
    /// `$HUSHWIRE` names.
    Hushwire,
}

impl Implementation {
    /// All transports for a TCP stream.
    pub(crate) const ALL: &'static [Self] = &[
        Self::Veth,
        Self::Haproxy,
        Self::WireguardGo,
        Self::Boringtun,
        Self::Gotatun,
        Self::Hushwire,
    ];
    /// All transports for any packet.
    pub(crate) const FOR_PACKETS: &'static [Self] =
        &[Self::Veth, Self::WireguardGo, Self::Boringtun, Self::Gotatun, Self::Hushwire];
    /// The WireGuard tunnels.
    pub(crate) const TUNNELS: &'static [Self] =
        &[Self::WireguardGo, Self::Boringtun, Self::Gotatun, Self::Hushwire];

    /// Returns all, but gotatun only if it is there: `scripts/bench.sh --quick` does not build it.
    pub(crate) fn present() -> Vec<Self> {
        let is_there = |one: &Self| one.program().is_some_and(|program| program.exists());
        Self::ALL.iter().copied().filter(|one| *one != Self::Gotatun || is_there(one)).collect()
    }

    /// Returns the name in table, picture and samples.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Veth => "veth",
            Self::Haproxy => "haproxy",
            Self::WireguardGo => "wireguard-go",
            Self::Boringtun => "boringtun",
            Self::Gotatun => "gotatun",
            Self::Hushwire => "hushwire",
        }
    }

    /// Returns the path of the program, if there is one.
    pub(crate) fn program(self) -> Option<PathBuf> {
        match self {
            Self::Veth => None,
            Self::Haproxy => Some("/usr/sbin/haproxy".into()),
            Self::WireguardGo => {
                Some(Path::new(ROOT).join("target/tools/wireguard-go/usr/bin/wireguard-go"))
            }
            Self::Boringtun => Some(Path::new(ROOT).join("target/tools/bin/boringtun-cli")),
            Self::Gotatun => Some(Path::new(ROOT).join("target/tools/bin/gotatun")),
            Self::Hushwire => {
                let given = std::env::var_os("HUSHWIRE");
                Some(Path::new(ROOT).join(given.unwrap_or_else(|| "target/image/hushwire".into())))
            }
        }
    }

    /// Returns the arguments that serve wg0 in the foreground, with default settings.
    pub(crate) fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::Veth | Self::Haproxy => &[],
            // Without this option they give up root, and can no longer serve the control socket.
            Self::Boringtun => &["--foreground", "--disable-drop-privileges", "wg0"],
            // The same log level as boringtun-cli has by default.
            Self::Gotatun => {
                &["--foreground", "--disable-drop-privileges", "--verbosity", "error", "wg0"]
            }
            Self::WireguardGo => &["--foreground", "wg0"],
            Self::Hushwire => &["up"],
        }
    }

    /// Returns the version number that the program prints.
    pub(crate) fn version(self) -> Option<String> {
        let program = self.program()?;
        let output = finish(Command::new(&program).arg("--version"));
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        let starts =
            |word: &&str| word.trim_start_matches('v').starts_with(|c: char| c.is_ascii_digit());
        let version = text.split_whitespace().find(starts)?.trim_start_matches('v');
        // Omit the revision of the Debian package.
        Some(version.split('-').next()?.to_owned())
    }
}
