//! `hushwire init`: writes the private key of this machine and prints its `[[peer]]` block.
//!
//! The key file is kept only if its block was printed. An existing key is the identity of this
//! machine and is never changed: its block is printed again.

use std::collections::HashSet;
use std::fmt::Display;
use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::Args;
use clap::error::ErrorKind;
use ipnet::IpNet;

use super::keyfile::{KeyFile, NotWritten, parent_directory};
use super::keys::new_private_key;
use super::{Environment, Failure, load};
use crate::cli::output::Output;
use crate::cli::{ConfigFile, single_address};
use crate::config::model::{Config, DEFAULT_LISTEN_PORT};
use crate::config::strict::Strict;
use crate::config::{
    self, Document, Host, PeerEndpoint, Protocol, ValueError, network, parser, values,
};
use crate::control::uapi::fetch_status;
use crate::deployment::Deployment;
use crate::overlay;
use crate::pages::{MIGRATION_PAGE, SETUP_PAGE};
use crate::setup::conflicts::{Conflict, Proposal, Subject};
use crate::sys::file::create_readable_directory;
use crate::text::{shell, wrap};
use crate::tunnel::{PrivateKey, PublicKey};

const DEFAULT_FILE_NAME: &str = "hushwire.toml";
const OTHER_DIRECTORY: &str = "name a file elsewhere, as in --config DIRECTORY/hushwire.toml";

/// Generate this machine's key, and print its `[[peer]]` block
///
/// Writes private.key (mode 0600) into the directory of the configuration file.
/// Prints a `[filter]` section that allows only gossip, and the `[[peer]]` block of
/// this machine. Neither is secret. Put `[filter]` once and the blocks of all
/// machines into one configuration file, the same on every machine. Remarks are
/// TOML comments, so you can paste them too. An existing key is never overwritten.
#[derive(Debug, Default, Args)]
#[command(
    verbatim_doc_comment,
    after_long_help = "\
Examples, on the first machine and on each other one:
  hushwire init machine1.example.org --address 10.99.0.1
  hushwire init machine2.example.org --address 10.99.0.2 --block-only

Exit codes:
  0  the key is written and the block is printed
  1  a key exists, the address or its subnet is in use, --strict would split a
     live cluster, or key or block cannot be written; nothing was changed
  2  invalid arguments; nothing was changed"
)]
pub(crate) struct InitArgs {
    /// The host name or address at which peers reach this machine, by UDP and by TCP. The
    /// default port is 51820
    #[arg(value_name = "HOST[:PORT]", value_parser = host, required_unless_present = "name")]
    host: Option<PeerEndpoint>,
    /// The name of this machine, for people and for Alertmanager [default: HOST up to its
    /// first dot]
    #[arg(long, value_name = "NAME", value_parser = values::machine_name)]
    pub(crate) name: Option<String>,
    /// A new address for the tunnel, from a subnet that your network does not use; may be repeated
    #[arg(long, value_name = "ADDRESS", required = true, value_parser = single_address)]
    pub(crate) address: Vec<IpNet>,
    /// An endpoint to use instead of HOST; may be repeated. It is UDP, unless `tcp:` precedes
    /// it. Behind NAT, give --name and neither HOST nor an endpoint
    #[arg(long, value_name = "HOST:PORT", value_parser = endpoint)]
    pub(crate) endpoint: Vec<String>,
    /// Print no `[filter]`, because the configuration file has one
    #[arg(long)]
    pub(crate) block_only: bool,
    #[command(flatten)]
    pub(crate) file: ConfigFile,
    /// Block gossip outside the tunnel for this user, who runs Alertmanager. Leave it out
    /// for a live cluster, where strict turns itself on once all members have moved
    #[arg(long, value_name = "USER", value_parser = config::strict::user)]
    #[arg(conflicts_with = "block_only")]
    pub(crate) strict: Option<String>,
}

impl InitArgs {
    /// Returns the name of this machine, which is empty if [`Self::validate`] fails.
    pub(crate) fn name(&self) -> String {
        let from_host = || match &self.host.as_ref()?.host {
            Host::Name(host) => values::machine_name(host.split('.').next()?).ok(),
            Host::Address(_) => None,
        };
        self.name.clone().or_else(from_host).unwrap_or_default()
    }

    /// Returns the endpoints of this machine.
    pub(crate) fn endpoints(&self) -> Vec<String> {
        match &self.host {
            Some(udp) if self.endpoint.is_empty() => {
                let tcp = PeerEndpoint { protocol: Protocol::Tcp, ..udp.clone() };
                vec![udp.to_string(), tcp.to_string()]
            }
            _ => self.endpoint.clone(),
        }
    }

    /// Refuses a machine without a name, and a value that is given twice, because `check` would
    /// refuse the printed block.
    pub(crate) fn validate(&self) -> Result<(), clap::Error> {
        let refuse = |kind, problem: String| {
            let message = format!("{problem}\n\nFor more information, try '--help'.\n");
            Err(clap::Error::raw(kind, message))
        };
        if self.name().is_empty() {
            let problem = match self.host.as_ref().and_then(PeerEndpoint::address) {
                Some(_) => "an IP address gives this machine no name",
                None => "this host name does not begin with a valid name for a machine",
            };
            return refuse(ErrorKind::MissingRequiredArgument, format!("{problem}: add --name"));
        }

        let addresses: Vec<_> =
            self.address.iter().map(|address| address.addr().to_string()).collect();
        let options =
            [("--address <ADDRESS>", &addresses), ("--endpoint <HOST:PORT>", &self.endpoint)];

        for (option, values) in options {
            let mut seen = HashSet::new();
            if let Some(value) = values.iter().find(|value| !seen.insert(*value)) {
                let problem = format!("invalid value '{value}' for '{option}': it is given twice");
                return refuse(ErrorKind::ValueValidation, problem);
            }
        }
        Ok(())
    }
}

/// Parses a host name or an address, with an optional port, as a UDP endpoint.
fn host(text: &str) -> Result<PeerEndpoint, ValueError> {
    let with_port = match text.parse::<IpAddr>() {
        Ok(ip) => SocketAddr::new(ip, DEFAULT_LISTEN_PORT).to_string(),
        Err(_) if text.contains(':') && !text.ends_with(']') => text.to_owned(),
        Err(_) => format!("{text}:{DEFAULT_LISTEN_PORT}"),
    };

    let endpoint =
        with_port.parse().ok().filter(|endpoint: &PeerEndpoint| endpoint.protocol == Protocol::Udp);
    endpoint.ok_or_else(|| {
        ValueError::new("this is no host that other machines can reach")
            .allowed("machine1.example.org, machine1.example.org:443, 192.0.2.1, [2001:db8::1]:443")
    })
}

/// Checks an endpoint by the rules of the configuration, and returns it unchanged.
fn endpoint(text: &str) -> Result<String, ValueError> {
    text.parse::<PeerEndpoint>().map(|_| text.to_owned())
}

pub(super) fn run(
    arguments: &InitArgs,
    environment: &Environment,
    deployment: &Deployment,
    out: &mut Output,
) -> Result<(), Failure> {
    let config = arguments.file.path();
    require_file(config)?;
    require_default_key(config, deployment)?;
    let key = new_private_key()?;
    let conflicts = find_conflicts(key.public_key(), arguments, environment, deployment);
    refuse(&conflicts, Subject::RealAddress)?;

    // Look for an existing key wherever the service would. If the service gets its key from a
    // secret store, it would ignore a new key file.
    let name = Path::new(parser::DEFAULT_PRIVATE_KEY_FILE);
    if let Some(existing) = load::find_key(name, config, &Environment::default(), deployment) {
        return reprint_block(&existing, arguments, out);
    }
    refuse(&conflicts, Subject::Subnet)?;
    refuse(&conflicts, Subject::LiveCluster)?;

    let directory = parent_directory(config);
    let as_root = if rustix::process::geteuid().is_root() { "" } else { "run this as root, or " };
    create_readable_directory(directory).map_err(|error| {
        Failure::failed(format_args!(
            "cannot create the directory {}: {error}; {as_root}{OTHER_DIRECTORY}",
            directory.display()
        ))
    })?;

    let path = directory.join(name);
    let file = match KeyFile::write(&path, &key.to_base64()) {
        Ok(file) => file,
        Err(NotWritten::Exists) => return reprint_block(&path, arguments, out),
        Err(NotWritten::Failed(error)) => {
            return Err(Failure::failed(format_args!(
                "cannot write {}: {error}; {as_root}{OTHER_DIRECTORY}",
                path.display()
            )));
        }
    };

    let is_filter_omitted = !arguments.block_only && has_filter(config);
    let text = output(key.public_key(), arguments, !is_filter_omitted);
    // Unlike in other commands, a closed standard output is an error here, because the key is of no
    // use without its `[[peer]]` block.
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).map_err(|error| {
        Failure::failed(format_args!(
            "cannot write to standard output: {error}; no key was written"
        ))
    })?;

    // The bare binary and the container image come without the manual.
    let installed = SETUP_PAGE.to_string();
    let page = if Path::new(&installed).exists() { installed } else { format!("{SETUP_PAGE:#}") };
    let summary = format!(
        "Wrote the secret key {}, and printed {}'s part of the shared file. The next steps are in {page}.",
        path.display(),
        arguments.name(),
    );
    let mut notes = comment(&summary);
    if let Some(service) =
        load::service(config, deployment).filter(|service| service.uses_secret_store(name, config))
    {
        notes += &comment(&format!(
            "note: {0}.service loads its key from elsewhere, so move this one there; see `systemctl cat {0}`.",
            service.name
        ));
    }
    if is_filter_omitted {
        let strict = if arguments.strict.is_some() { ", with strict," } else { "" };
        let note = format!(
            "[filter]{strict} was left out, because {} has that section. For a new shared file, copy it from \
             there: without it, all ports are open between the machines.",
            config.display()
        );
        notes += &comment(&format!("note: {note}"));
    }
    // A port is only a note, because the reader has no file to change yet. `check` refuses it.
    for conflict in &conflicts {
        notes += &comment(&format!("note: {}", conflict.to_warning().text));
    }

    // A closed standard error is ignored.
    let _ = write!(io::stderr(), "{notes}");
    file.keep();
    Ok(())
}

/// Refuses a `--config` that cannot be a file. The key goes beside that path, and not into it.
fn require_file(config: &Path) -> Result<(), Failure> {
    // For `.` and `./`, the key goes into the current directory, as the user expects.
    if config == Path::new(".") {
        return Ok(());
    }

    // Read the bytes, because `Path` ignores a final `/` or `/.`.
    let last_part = config.as_os_str().as_bytes().rsplit(|byte| *byte == b'/').next();
    let problem = if config.is_dir() || matches!(last_part, Some(b"" | b"." | b"..")) {
        format!(
            "this names a directory, and not a file\n\
             To write the key into it, use --config {}",
            shell::quote(config.join(DEFAULT_FILE_NAME))
        )
    } else if config.exists() && !config.is_file() {
        format!("this is not a regular file\nThe key goes beside it, so {OTHER_DIRECTORY}")
    } else {
        return Ok(());
    };
    Err(Failure::Configuration(format!("hushwire: --config {}: {problem}", config.display())))
}

/// Refuses a configuration whose `private_key_file` is not the file that this command writes.
fn require_default_key(config: &Path, deployment: &Deployment) -> Result<(), Failure> {
    let config = if config.is_dir() { &config.join(DEFAULT_FILE_NAME) } else { config };
    let named = Document::read_shared(config).ok().and_then(|file| file.private_key_file());
    let Some(named) = named else { return Ok(()) };

    // Resolve the directory by itself if the key does not exist yet.
    let resolve = |path: &Path| {
        let in_directory =
            || Some(parent_directory(path).canonicalize().ok()?.join(path.file_name()?));
        path.canonicalize().ok().or_else(in_directory)
    };
    let path = config.with_file_name(&named);
    if resolve(&path) == resolve(&config.with_file_name(parser::DEFAULT_PRIVATE_KEY_FILE)) {
        return Ok(());
    }

    let path = load::find_key(&named, config, &Environment::default(), deployment).unwrap_or(path);
    Err(Failure::failed(format_args!(
        "{} sets private_key_file to {}\n\
         `init` writes only private.key, which would not be used. Nothing was changed.\n\
         If the key does not exist yet, create it:\n    hushwire genkey --out {key}\n\
         Then print its public key, for this machine's [[peer]] block:\n    hushwire pubkey < {key}",
        config.display(),
        named.display(),
        key = shell::quote(&path)
    )))
}

/// Returns the conflicts that this machine's block, and any `--strict`, would have.
fn find_conflicts(
    key: PublicKey,
    arguments: &InitArgs,
    environment: &Environment,
    deployment: &Deployment,
) -> Vec<Conflict> {
    let path = arguments.file.path();
    let parse = |endpoints: &[String]| {
        let block = block(&arguments.name(), &[key], endpoints, &arguments.address);
        parser::parse_for_all(&block, path)
    };
    // An endpoint is invalid if it is the overlay address too, which is then a real address.
    // `check` reports any other contradiction between the arguments.
    let Ok(shared) = parse(&arguments.endpoints()).or_else(|_| parse(&[])) else {
        return Vec::new();
    };
    let strict = arguments.strict.clone().map_or(Strict::Off, |user| Strict::Users(vec![user]));
    let config = Config { strict, ..shared.for_block(Some(0)) };

    let status = fetch_status(&config.interface.name);
    let state_directory = environment.state_directory.as_deref();
    let proposal =
        Proposal::with_status(&config, path, state_directory, deployment, status.as_ref())
            .beside(status.as_ref().ok());
    let mut conflicts = proposal.conflicts(Subject::ADDRESSES_AND_PORTS);
    conflicts.extend(proposal.for_new_cluster().conflicts(&[Subject::LiveCluster]));
    conflicts
}

/// Fails if a conflict about this subject is an error. The fix is in the terms of the arguments.
fn refuse(conflicts: &[Conflict], subject: Subject) -> Result<(), Failure> {
    let is_refused = |conflict: &&Conflict| conflict.subject == subject && conflict.is_error;
    let Some(Conflict { problem, .. }) = conflicts.iter().find(is_refused) else { return Ok(()) };

    let new_address = "--address takes a new address for the tunnel, from a subnet that your network \
                       does not use";
    let fix = match subject {
        Subject::LiveCluster => format!(
            "Leave out --strict, which is for a new cluster, and follow {MIGRATION_PAGE} instead"
        ),
        Subject::RealAddress => {
            format!("{new_address}. hushwire blocks that address outside the tunnel")
        }
        _ => format!(
            "{new_address}. If hushwire replaces another tunnel, take that tunnel down first"
        ),
    };
    let text = format!("hushwire: {problem}\n{fix}. Nothing was changed.");
    Err(Failure::Failed(wrap::lines(&text).trim_end().to_owned()))
}

/// Formats a remark as a TOML comment, so that the user can paste the terminal's whole output into
/// the file.
fn comment(remark: &str) -> String {
    // A path can contain control characters, which TOML forbids even in a comment.
    let wrapped = wrap::indented("# ".len(), &remark.replace(char::is_control, " "));
    wrapped.lines().map(|line| format!("# {}\n", line.trim_start())).collect()
}

/// Prints the block of an existing key again, and then fails. If the user has repeated
/// `init > FILE`, the shell has just emptied the file that held the block.
fn reprint_block(path: &Path, arguments: &InitArgs, out: &mut Output) -> Result<(), Failure> {
    // Ignore errors here. The command fails anyway, and its message mentions the block only if the
    // block was printed.
    let is_printed = config::read_key::<PrivateKey>(path).is_ok_and(|key| {
        // Print `[filter]` even if the configuration file here already has that section, because
        // the output is meant to replace that file.
        let text = output(key.public_key(), arguments, true);
        out.write_all(text.as_bytes()).and_then(|()| out.flush()).is_ok()
    });

    let mut notes = String::new();
    if is_printed {
        notes += "It was kept, and the block above has its public key.\n";
    }
    let config = arguments.file.path();
    if is_printed && !arguments.block_only && has_filter(config) {
        let example = if arguments.strict.is_some() { "" } else { ", such as strict" };
        notes += &format!(
            "This output lacks anything else that you have added to {}{example}.\n",
            config.display()
        );
    }
    // With another file name, the key may belong to another instance.
    let advice = if config.file_name().is_some_and(|name| name != DEFAULT_FILE_NAME) {
        format!(
            "A second instance needs a key of its own, which private_key_file must name:\n    \
             hushwire genkey --out {}",
            shell::quote(config.with_extension("key"))
        )
    } else {
        "For a new identity, move that file away and run this again.".to_owned()
    };
    Err(Failure::failed(format_args!(
        "{} exists: it is the identity of this machine, which its peers know.\n{notes}\
         To see only its public key, run `hushwire pubkey < {}`.\n{advice}",
        path.display(),
        shell::quote(path)
    )))
}

/// Returns this machine's part of the configuration.
fn output(key: PublicKey, arguments: &InitArgs, wants_filter: bool) -> String {
    let filter = (wants_filter && !arguments.block_only).then(|| filter(arguments));
    let block = block(&arguments.name(), &[key], &arguments.endpoints(), &arguments.address);
    filter.unwrap_or_default() + &block
}

/// Returns the shared `[filter]` section, with the subnet that contains this machine's addresses.
fn filter(arguments: &InitArgs) -> String {
    let others = overlay::addresses_of_others(overlay::is_hushwires);
    let others = others.into_iter().map(|(address, _)| address);
    // Parsing cannot fail, because the argument parser has validated the endpoints.
    let endpoints = arguments
        .endpoints()
        .into_iter()
        .filter_map(|endpoint| endpoint.parse::<PeerEndpoint>().ok());
    let addresses = endpoints.filter_map(|endpoint| Some(endpoint.address()?.ip()));
    let others: Vec<_> = others.chain(addresses).collect();
    let networks = network::around(arguments.address.iter().copied(), &others);

    let line = if networks.is_empty() { String::new() } else { network::line(&networks) + "\n" };
    let strict = arguments.strict.as_ref().map(|user| format!("strict = \"{user}\"\n"));
    let strict = strict.unwrap_or_default();
    format!(
        "# Shared by all machines: the traffic allowed between them, and the overlay\n\
         # subnet. The firewall blocks gossip to this subnet outside the tunnel.\n\
         [filter]\n\
         allow = [\"tcp/9094\", \"udp/9094\", \"icmp\"]\n\
         {line}{strict}\n"
    )
}

/// Returns true if the configuration file has `[filter]`, a section that may appear only once.
fn has_filter(config: &Path) -> bool {
    // On a new machine, there is no file yet.
    Document::read_shared(config).is_ok_and(|file| file.has_section("filter"))
}

/// Returns a `[[peer]]` block. The argument parsers reject any character that TOML would need
/// escaped.
pub(super) fn block(
    name: &str,
    public_keys: &[PublicKey],
    endpoints: &[String],
    addresses: &[IpNet],
) -> String {
    let endpoint = match endpoints {
        [] => String::new(),
        _ => format!("endpoint = {}\n", one_or_list(endpoints)),
    };
    let public_key = one_or_list(public_keys);
    let allowed_ips = list(addresses);
    format!(
        "[[peer]]\n\
         name = \"{name}\"\n\
         public_key = {public_key}\n\
         {endpoint}\
         allowed_ips = {allowed_ips}\n"
    )
}

fn one_or_list(values: &[impl Display]) -> String {
    match values {
        [value] => format!("\"{value}\""),
        _ => list(values),
    }
}

fn list(values: &[impl Display]) -> String {
    let quoted: Vec<_> = values.iter().map(|value| format!("\"{value}\"")).collect();
    format!("[{}]", quoted.join(", "))
}
