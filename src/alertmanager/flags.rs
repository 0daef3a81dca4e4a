//! Alertmanager's argument list: finds the flags with cluster addresses, and replaces them.
//!
//! The syntax is that of kingpin, Alertmanager's parser: `--flag=value`, `--flag value`, and
//! `@file` with one argument per line. All other arguments pass through byte for byte, including
//! those that Alertmanager will refuse.

use std::ffi::{OsStr, OsString};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use clap::ValueEnum;

use jiff::SignedDuration;

use super::membership::Membership;
pub(crate) use super::membership::{LISTEN, PEER};
use crate::config::DEFAULT_GOSSIP_PORT;
use crate::sys::file;
use crate::text::flag;

/// The flag, new in Alertmanager 0.30, for a delay during which a new process sends no
/// notifications although it reports `ready`.
pub(crate) const START_DELAY: &str = "--dispatch.start-delay";
pub(crate) const TLS_CONFIG: &str = "--cluster.tls-config";
pub(crate) const ADVERTISE: &str = "--cluster.advertise-address";
const PEER_NAME: &str = "--cluster.peer-name";
pub(super) const WEB_LISTEN: &str = "--web.listen-address";
/// The flags that decide where gossip goes.
const ADDRESS_FLAGS: [&str; 3] = [LISTEN, ADVERTISE, PEER];

/// The maximum number of `@file` arguments to expand, since a file can include itself.
const MAX_FILES: usize = 64;

/// One of the two intermediate steps in migrating a live cluster to the overlay. In both steps, the
/// gossip port is open on all addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Migration {
    /// Step 1: accept gossip from the overlay too
    Listen,
    /// Step 2: also advertise the overlay address
    Advertise,
}

impl Migration {
    /// Returns the value of `--migrate`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Listen => "listen",
            Self::Advertise => "advertise",
        }
    }

    /// Returns the launcher's log message for this step.
    pub(crate) fn describe(self) -> &'static str {
        match self {
            Self::Listen => "migration step 1, gossip is in plaintext",
            Self::Advertise => "migration step 2, gossip is still partly in plaintext",
        }
    }
}

/// The arguments of an Alertmanager, without the name of its binary.
#[derive(Debug, Default, Clone)]
pub(crate) struct Flags {
    /// The address flags with their values.
    addresses: Vec<(&'static str, String)>,
    /// All other arguments. An `@file` normally stays unexpanded, but not if it holds an address
    /// flag.
    others: Vec<OsString>,
    /// All arguments, with each `@file` expanded.
    expanded: Vec<OsString>,
}

impl Flags {
    /// Parses an argument list, and reads each `@file`.
    pub(crate) fn parse(arguments: &[OsString]) -> Self {
        Self::parse_in(arguments, Path::new(""))
    }

    /// Parses the arguments of a process with another working directory.
    pub(crate) fn parse_in(arguments: &[OsString], directory: &Path) -> Self {
        let mut flags = Self::default();
        let mut files_left = MAX_FILES;
        let mut awaits_value = false;
        for argument in arguments {
            let words = expand(argument, directory, &mut files_left);
            let mut others = Vec::new();
            for word in &words {
                if !flags.record_address_flag(word, &mut awaits_value) {
                    others.push(word.clone());
                }
            }

            // Pass an `@file` on unexpanded only if it is a regular file. A pipe is empty now that
            // we have read it, so Alertmanager would get no arguments from it.
            let is_file =
                included_path(argument).is_some_and(|path| directory.join(path).is_file());
            if is_file && others == words && !words.iter().any(|word| word == "--") {
                flags.others.push(argument.clone());
            } else {
                flags.others.extend(others);
            }
            flags.expanded.extend(words);
        }
        flags
    }

    /// Records an address flag or its value. Returns false for any other argument.
    fn record_address_flag(&mut self, word: &OsStr, awaits_value: &mut bool) -> bool {
        let word = word.to_string_lossy();
        if std::mem::take(awaits_value)
            && !word.starts_with('-')
            && let Some((_, value)) = self.addresses.last_mut()
        {
            *value = word.into_owned();
            return true;
        }

        let (name, value) = flag::split(&word);
        let Some(name) = address_flag(name) else { return false };
        *awaits_value = value.is_none();
        self.addresses.push((name, value.unwrap_or_default().to_owned()));
        true
    }

    /// Returns the first value of any flag, such as `--cluster.label`.
    pub(crate) fn value(&self, name: &str) -> Option<String> {
        flag::value(&self.expanded, name).map(|value| value.to_string_lossy().into_owned())
    }

    /// Returns the value of a flag such as `--cluster.probe-timeout`, if it is a duration.
    pub(crate) fn duration(&self, name: &str) -> Option<Duration> {
        parse_duration(&self.value(name)?)
    }

    /// Returns the cluster label, which is empty if there is none.
    pub(crate) fn label(&self) -> String {
        self.value("--cluster.label").unwrap_or_default()
    }

    /// Returns the address that Alertmanager binds for gossip; `None` if that port is closed.
    ///
    /// All spellings of "all addresses" give `[::]`, the dual-stack socket that Go opens for them.
    /// A host name also means "all addresses", because memberlist does not resolve it.
    pub(crate) fn listen_address(&self) -> Option<SocketAddr> {
        let wildcard = |port| SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), port);
        let Some(text) = self.value(LISTEN) else { return Some(wildcard(DEFAULT_GOSSIP_PORT)) };
        let port = text.rsplit_once(':')?.1.parse().ok()?;
        Some(
            parse_address(&text)
                .filter(|address| !address.ip().is_unspecified())
                .unwrap_or(wildcard(port)),
        )
    }

    /// Returns true if these flags make Alertmanager bind a socket to this address.
    pub(crate) fn listens_on(&self, socket: SocketAddr) -> bool {
        // On a kernel without IPv6, the socket for all addresses is `0.0.0.0`.
        let is_wildcard =
            |address: SocketAddr| address.ip().is_unspecified() && address.port() == socket.port();
        self.listen_address()
            .is_some_and(|own| own == socket || is_wildcard(own) && is_wildcard(socket))
    }

    /// Returns the gossip port; `None` if clustering is disabled.
    pub(crate) fn gossip_port(&self) -> Option<u16> {
        self.listen_address().map(|address| address.port())
    }

    /// Returns the port of the API, if a flag sets it.
    pub(crate) fn api_port(&self) -> Option<u16> {
        self.value(WEB_LISTEN)?.rsplit_once(':')?.1.parse().ok()
    }

    /// Returns true if no other flag follows the listen flag.
    pub(crate) fn ends_with_listen_flag(&self) -> bool {
        self.expanded.iter().rfind(|word| *word != "--").is_some_and(is_listen_flag)
    }

    /// Returns true if the gossip uses TLS.
    pub(crate) fn has_tls(&self) -> bool {
        self.value(TLS_CONFIG).is_some_and(|path| !path.is_empty())
    }

    /// Returns the address flags, each as `--flag=value`.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.addresses.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Returns the values of `--cluster.peer`.
    pub(crate) fn peers(&self) -> Vec<String> {
        self.addresses
            .iter()
            .filter(|(name, _)| *name == PEER)
            .map(|(_, value)| value.clone())
            .collect()
    }

    /// Returns the arguments, with the original address flags replaced by `addresses`.
    pub(crate) fn with_addresses(&self, addresses: &[String]) -> Vec<OsString> {
        let mut arguments = self.others.clone();
        let end = arguments.iter().position(|word| word == "--").unwrap_or(arguments.len());
        arguments.splice(end..end, addresses.iter().map(OsString::from));
        arguments
    }

    /// Returns the flags with a new value for `--cluster.peer-name`. If that flag is absent, it is
    /// not added, because Alertmanager before 0.30 refuses it.
    pub(crate) fn renamed(&self, name: &str) -> Self {
        let mut words = self.expanded.clone();
        if let Some(positions) = flag::find(&words, PEER_NAME) {
            words.splice(positions, [format!("{PEER_NAME}={name}").into()]);
        }
        Self::parse(&words)
    }

    /// Returns a copy without the named flags and their values.
    pub(crate) fn without(&self, names: &[&str]) -> Self {
        let mut kept = Vec::new();
        let mut awaits_value = false;
        for word in &self.expanded {
            let text = word.to_string_lossy();
            let is_value = awaits_value && !text.starts_with('-');
            let is_flag = names.contains(&flag::name(&text));
            awaits_value = names.contains(&text.as_ref());

            if !is_value && !is_flag {
                kept.push(word.clone());
            }
        }
        Self::parse(&kept)
    }

    /// Returns the address flags for a step of a migration.
    ///
    /// A socket on all addresses sends from the address of the outgoing interface. So the socket
    /// reaches members on the overlay and outside it, and the firewall needs no exception.
    pub(crate) fn migrating(&self, step: Migration, membership: &Membership) -> Vec<String> {
        // `0.0.0.0` covers IPv6 too, because Go opens a dual-stack socket for it.
        let wildcard = SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), membership.own.port());
        let mut flags = vec![format!("{LISTEN}={wildcard}")];
        match step {
            Migration::Listen => {
                let advertised = self.value(ADVERTISE).filter(|value| !value.is_empty());
                let advertised =
                    advertised.or_else(|| self.value(LISTEN).filter(|listen| is_specific(listen)));
                flags.extend(advertised.map(|address| format!("{ADVERTISE}={address}")));
                flags.extend(self.addresses().into_iter().filter(|flag| flag.starts_with(PEER)));
            }
            Migration::Advertise => {
                flags.push(format!("{ADVERTISE}={}", membership.own));
                flags.extend(membership.peer_flags());
            }
        }
        flags
    }
}

/// Returns the address flags of an Alertmanager without a cluster, whose gossip port is closed.
pub(crate) fn alone() -> Vec<String> {
    vec![format!("{LISTEN}=")]
}

/// Returns true if an argument is the listen flag, with or without its value.
pub(crate) fn is_listen_flag(argument: impl AsRef<OsStr>) -> bool {
    argument.as_ref().as_bytes().starts_with(LISTEN.as_bytes())
}

/// Returns the first address flag that is a word in a line of a unit or script.
pub(crate) fn address_flag_in(line: &str) -> Option<&'static str> {
    line.split([' ', '=', '"', '\'']).find_map(address_flag)
}

/// Returns the address flag with this name.
pub(crate) fn address_flag(name: &str) -> Option<&'static str> {
    ADDRESS_FLAGS.into_iter().find(|flag| *flag == name)
}

/// Returns the text between `--web.listen-address` and the next flag in a line of a unit or script.
pub(crate) fn web_address_in(line: &str) -> Option<&str> {
    line.split_once(WEB_LISTEN)?.1.split("--").next()
}

/// Parses an IP address with a port, as Go does: IPv4 may be in brackets, or mapped into IPv6.
pub(crate) fn parse_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.rsplit_once(':')?;
    let ip: IpAddr = host.trim_matches(['[', ']']).parse().ok()?;
    Some(SocketAddr::new(ip.to_canonical(), port.parse().ok()?))
}

/// Returns true for an IP address with a port, unless the address is a wildcard.
fn is_specific(text: &str) -> bool {
    parse_address(text).is_some_and(|address| !address.ip().is_unspecified())
}

/// Parses the duration of a flag, such as `500ms` or `1m30s`. Like Go, it knows no days.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    // Only this value needs no unit.
    let text = if text == "0" { "0s" } else { text };
    text.parse::<SignedDuration>().ok()?.try_into().ok()
}

/// Returns the path of an `@file` argument.
fn included_path(argument: &OsStr) -> Option<&Path> {
    argument.as_bytes().strip_prefix(b"@").map(|path| Path::new(OsStr::from_bytes(path)))
}

/// Returns the arguments in an `@file`. Any other argument is returned unchanged. So is an
/// unreadable `@file`, for which Alertmanager will report an error.
fn expand(argument: &OsStr, directory: &Path, files_left: &mut usize) -> Vec<OsString> {
    let path = included_path(argument).filter(|_| *files_left > 0);
    let Some(Ok(text)) = path.map(|path| file::read(&directory.join(path), file::MAX_LEN)) else {
        return vec![argument.to_owned()];
    };

    *files_left -= 1;
    text.split(|byte| *byte == b'\n')
        .map(|line| line.trim_suffix(b"\r"))
        .filter(|line| !line.starts_with(b"#") && !line.trim_ascii().is_empty())
        .flat_map(|line| expand(OsStr::from_bytes(line), directory, files_left))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Flags {
        Flags::parse(&line.split_whitespace().map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn flag_without_its_value_does_not_swallow_the_next_flag() {
        let flags = parse("--cluster.peer --log.level debug --cluster.listen-address");
        assert_eq!(flags.with_addresses(&[]), ["--log.level", "debug"]);
    }

    #[test]
    fn value_is_in_the_same_or_the_next_argument() {
        let flags = parse("--cluster.labels c --cluster.label=a=b --last");
        assert_eq!(flags.value("--cluster.label").as_deref(), Some("a=b"));
        assert_eq!(flags.value("--cluster.labels").as_deref(), Some("c"));
        assert_eq!((flags.value("--cluster"), flags.value("--last")), (None, None));
    }

    #[test]
    fn listen_flag_matches_the_socket_that_go_opens_for_it() {
        let sockets =
            ["[::]:9094", "0.0.0.0:9094", "10.99.0.1:9094", "[fd99::1]:9094", "[::]:9095"];
        let matching = |line: &str| {
            let flags = parse(line);
            Vec::from_iter(sockets.into_iter().filter(|it| flags.listens_on(it.parse().unwrap())))
        };
        assert_eq!(matching(""), sockets[..2]);
        for (values, expected) in [
            ("0.0.0.0:9094 :9094 [::]:9094 [0::0]:9094 localhost:9094", &sockets[..2]),
            ("10.99.0.1:9094 [10.99.0.1]:9094 [::ffff:10.99.0.1]:09094", &sockets[2..3]),
            ("[fd99::1]:9094 [FD99:0::01]:9094", &sockets[3..4]),
            (":9095", &sockets[4..]),
            (" 9094 10.99.0.2:9094", &[]),
        ] {
            for value in values.split(' ') {
                assert_eq!(matching(&format!("{LISTEN}={value}")), expected, "{value}");
            }
        }
    }

    #[test]
    fn duration_has_the_units_of_go() {
        let cases =
            [("0", 0), ("500ms", 500), ("1.5s", 1_500), ("1m30s", 90_000), ("1h0m1s", 3_601_000)];
        for (text, expected) in cases {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(expected)), "{text}");
        }
        for text in ["500", "-1s", "ms", "1d"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn file_that_includes_itself_or_is_missing_is_left_to_alertmanager() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("loop"), "@loop\n@loop\n").unwrap();
        let arguments = ["@missing".into(), "@loop".into()];
        assert_eq!(Flags::parse_in(&arguments, directory.path()).with_addresses(&[]), arguments);
    }

    #[test]
    fn first_migration_step_keeps_the_advertised_address() {
        let membership = Membership {
            own: "10.99.0.1:9094".parse().unwrap(),
            peers: Vec::new(),
            name: None,
            is_strict: false,
            latch: None,
        };
        for (given, advertised) in [
            ("", None),
            ("--cluster.listen-address=:9094", None),
            ("--cluster.listen-address=[::]:9094 --cluster.advertise-address=", None),
            ("--cluster.listen-address [192.0.2.1]:9094", Some("[192.0.2.1]:9094")),
            (
                "--cluster.listen-address=127.0.0.1:9094 --cluster.advertise-address=a:1",
                Some("a:1"),
            ),
        ] {
            let flags = parse(&format!("{given} --cluster.peer old:9094"));
            let mut expected = vec![format!("{LISTEN}=0.0.0.0:9094")];
            expected.extend(advertised.map(|address| format!("{ADVERTISE}={address}")));
            expected.push(format!("{PEER}=old:9094"));
            assert_eq!(flags.migrating(Migration::Listen, &membership), expected, "{given}");
        }
    }
}
