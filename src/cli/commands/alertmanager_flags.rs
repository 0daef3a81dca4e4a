//! `hushwire alertmanager-flags`: prints the cluster flags for the Alertmanager of this machine.
//!
//! The flags contain overlay addresses, never host names, which resolve to the underlay.
//! `--cluster.peer-name` is printed only on request, because Alertmanager before 0.30 exits with an
//! error when it gets this flag.

use clap::Args;

use super::{Environment, Failure, load, read_or_last_known_good, remark};
use crate::alertmanager::membership::Membership;
use crate::cli::ConfigFile;
use crate::cli::output::Output;
use crate::config::model::Config;
use crate::deployment::Deployment;

/// Print the Alertmanager flags for this machine
///
/// Prints one line with the overlay address of this machine, to listen on, and
/// those of all peers with an Alertmanager. The port is the first one in
/// `[gossip]`. For dual-stack machines, it uses the address family that all
/// machines share.
///
/// This is a tool for templates. With these flags alone, Alertmanager exits while
/// the overlay address is missing, unless you set the sysctl ip_nonlocal_bind.
/// `hushwire attach` and `hushwire exec` start it in any case, and add the timers.
#[derive(Debug, Default, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Example:
  hushwire alertmanager-flags

Exit codes:
  0  done
  1  this machine has no name for --peer-name
  2  the configuration has errors"
)]
pub(crate) struct AlertmanagerFlagsArgs {
    /// Add --cluster.peer-name, for Alertmanager 0.30 and later only
    ///
    /// Earlier versions, such as 0.25 in Debian 12, exit on an unknown flag.
    #[arg(long)]
    pub(crate) peer_name: bool,
    /// Print each flag on a line of its own
    #[arg(long)]
    pub(crate) one_per_line: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
}

pub(super) fn run(
    arguments: &AlertmanagerFlagsArgs,
    environment: &Environment,
    deployment: &Deployment,
    out: &mut Output,
) -> Result<(), Failure> {
    let path = arguments.file.path();
    let (config, _) = read_or_last_known_good(path, environment, |file| {
        load::parse_for_flags(file, environment, deployment)
    })?;
    let ClusterFlags { mut flags, remarks } = cluster_flags(&config);
    for text in remarks {
        remark(text);
    }

    if arguments.peer_name {
        let Some(name) = &config.interface.machine else {
            return Err(Failure::failed(format_args!(
                "no peer name to print: no [[peer]] block in {} has both a name and the public key \
                 of this machine",
                config.path.display()
            )));
        };
        flags.push(format!("--cluster.peer-name={name}"));
    }

    let separator = if arguments.one_per_line { "\n" } else { " " };
    Ok(writeln!(out, "{}", flags.join(separator))?)
}

#[derive(Default)]
struct ClusterFlags {
    flags: Vec<String>,
    /// Warnings for the operator, such as a peer that Alertmanager cannot reach.
    remarks: Vec<String>,
}

/// Returns the cluster flags for this machine's Alertmanager.
fn cluster_flags(config: &Config) -> ClusterFlags {
    let Some(membership) = Membership::of(config) else { return ClusterFlags::default() };
    let own = membership.own.ip();

    let mut remarks = Vec::new();
    if !config.interface.has_alertmanager {
        remarks.push(
            "hushwire: the [[peer]] block of this machine has alertmanager = false, so the others do \
             not list it as a peer"
                .to_owned(),
        );
    }

    for peer in config.peers.iter().filter(|peer| peer.has_alertmanager) {
        let name = peer.label();
        match config.address_of(peer) {
            Some(address) => {
                if address.is_ipv4() != own.is_ipv4() {
                    remarks.push(format!(
                        "hushwire: Alertmanager cannot reach {name} at {address}, because this \
                         machine's overlay address is {own}, of the other address family"
                    ));
                }
            }
            None => remarks.push(format!(
                "hushwire: {name} is left out, because its allowed_ips have only networks; add the \
                 address of its Alertmanager, such as \"10.99.0.2/32\", or write alertmanager = false"
            )),
        }
    }

    ClusterFlags { flags: membership.flags(), remarks }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::config::parser::parse_for_all;
    use crate::tunnel::{KEY_LEN, PublicKey};

    /// Returns the flags and remarks for the first machine. Each entry of `machines` is the value
    /// of `allowed_ips`, optionally followed by more lines of its block.
    fn flags_of_first(machines: &[&str]) -> (String, Vec<String>) {
        let blocks = machines.iter().zip(1..).map(|(lines, number)| {
            let key = PublicKey::from_bytes([number; KEY_LEN]);
            format!("[[peer]]\nname = \"machine{number}\"\npublic_key = \"{key}\"\nallowed_ips = {lines}\n")
        });
        let text = blocks.collect::<String>();
        let config = parse_for_all(&text, Path::new("t.toml")).unwrap().for_block(Some(0));
        let ClusterFlags { flags, remarks } = cluster_flags(&config);
        (flags.join(" "), remarks)
    }

    #[test]
    fn flags_have_the_address_of_each_alertmanager() {
        let (flags, remarks) = flags_of_first(&[
            "\"10.99.0.1\"",
            "[\"10.99.0.2\", \"10.99.0.22\"]",
            "\"10.99.0.3\"\nalertmanager = false",
            "[\"10.98.0.0/16\", \"10.99.0.4\"]",
        ]);
        assert_eq!(
            flags,
            "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094 \
             --cluster.peer=10.99.0.4:9094"
        );
        assert!(remarks.is_empty(), "{remarks:?}");
    }

    #[test]
    fn ipv6_addresses_are_in_brackets() {
        let (flags, _) = flags_of_first(&["\"fd00::1\"", "\"fd00::2\""]);
        assert_eq!(flags, "--cluster.listen-address=[fd00::1]:9094 --cluster.peer=[fd00::2]:9094");
    }

    #[test]
    fn unreachable_peers_have_a_remark() {
        let (flags, remarks) =
            flags_of_first(&["\"10.99.0.1\"", "\"10.98.0.0/16\"", "\"fd00::3\""]);
        assert_eq!(flags, "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=[fd00::3]:9094");
        assert!(remarks[0].contains("machine2 is left out"), "{remarks:?}");
        assert!(remarks[1].contains("cannot reach machine3"), "{remarks:?}");
    }

    #[test]
    fn machine_without_an_alertmanager_still_has_flags() {
        // A start script may run this on every machine.
        let (flags, remarks) =
            flags_of_first(&["\"10.99.0.1\"\nalertmanager = false", "\"10.99.0.2\""]);
        assert_eq!(flags, "--cluster.listen-address=10.99.0.1:9094 --cluster.peer=10.99.0.2:9094");
        assert!(remarks[0].contains("alertmanager = false"), "{remarks:?}");
    }
}
