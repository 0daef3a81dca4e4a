//! The automatic drop-in for Debian's Alertmanager, which adds the overlay's flags to `$ARGS` at
//! each start.
//!
//! The drop-in does not change a unit that has address flags in `$ARGS` or `ExecStart`, or a listen
//! address in another variable of `ExecStart`. Its script, `config/systemd/alertmanager-args`,
//! handles a listen address from anywhere else. `hushwire attach` supersedes the drop-in.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::path::Path;
use std::{fs, io};

use crate::alertmanager::flags::{Flags, LISTEN};
use crate::alertmanager::launch::wrapper::{CommandEnvironment, Invocation};
use crate::alertmanager::systemd::Service;
use crate::alertmanager::systemd::record::LAUNCH;
use crate::alertmanager::words;
use crate::sys::file;

pub(crate) const UNIT: &str = "prometheus-alertmanager.service";
pub(crate) const DEFAULTS: &str = "/etc/default/prometheus-alertmanager";
/// The environment file that the drop-in reads.
pub(crate) const GENERATED: &str = "/run/hushwire-alertmanager";

/// A comment that uninstalling version 0.3 left in the defaults file, together with an empty listen
/// address at the start of `$ARGS`.
const MARKER: &str = "# With hushwire, its flags replace";

/// Returns true if the drop-in gives a service the overlay's flags, or would do so if the service
/// had no record.
pub(crate) fn is_automatic(service: &Service) -> bool {
    service.name() == UNIT && (service.address_flag().is_none() || has_marker())
}

fn has_marker() -> bool {
    fs::read_to_string(DEFAULTS).is_ok_and(|text| text.lines().any(|line| line.starts_with(MARKER)))
}

/// Returns `$ARGS` without the empty listen address that belongs to [`MARKER`].
fn without_marked_flag(args: &str) -> &str {
    let rest = args.strip_prefix(&format!("{LISTEN}=")).filter(|_| has_marker());
    rest.filter(|rest| rest.is_empty() || rest.starts_with(' ')).unwrap_or(args)
}

/// Writes `$ARGS` to [`GENERATED`], with the flags from `overlay` in front, unless the operator has
/// set address flags. This process must have the unit's environment.
pub(crate) fn write_args(
    args: &str,
    overlay: impl FnOnce() -> Vec<String>,
    warn: impl FnOnce(&dyn Display),
) -> io::Result<()> {
    let args = without_marked_flag(args);
    let mut given: Vec<_> = words::unquoted(args).into_iter().map(OsString::from).collect();
    // If systemd does not respond, assume Debian's default command, which has no flags besides
    // `$ARGS`.
    let service = Service::load(UNIT).ok();
    if let Some(service) = &service {
        given.extend(service.command().into_iter().map(OsString::from));
    }
    if !Flags::parse(&given).addresses().is_empty() {
        return Ok(());
    }

    // Alertmanager would refuse a second listen address, and `systemctl restart` would then fail.
    let expanded = service.map(|service| expanded_command(&service, &variables(args)));
    if expanded.is_some_and(|command| Flags::parse(&command).value(LISTEN).is_some()) {
        warn(&format_args!(
            "Alertmanager keeps its own cluster flags: a variable or an @file sets {LISTEN}"
        ));
        return Ok(());
    }

    let mut escaped = args.to_owned();
    for special in ['\\', '"', '$', '`'] {
        escaped = escaped.replace(special, &format!("\\{special}"));
    }
    let line = format!("ARGS=\"{} {escaped}\"\n", overlay().join(" "));
    file::replace(Path::new(GENERATED), line.as_bytes(), 0o644)
}

/// Returns the place in a wrapper from which the unit may get a listen address. This process must
/// have the unit's environment.
///
/// This is a guess, for when Alertmanager's own refusal of a second address cannot be used.
pub(crate) fn find_listen_address(args: &str) -> Option<String> {
    let variables = variables(without_marked_flag(args));
    let expanded = expanded_command(&Service::load(UNIT).ok()?, &variables);
    if expanded.is_empty() {
        return None;
    }

    let search_path = value_in(&variables, "PATH").unwrap_or_default();
    let environment = CommandEnvironment { search_path, variables: &variables };
    // Our launch script names the flag, but replaces a listen address among its arguments.
    Invocation::parse(&expanded, &environment).wrapper?.source_of_listen_address(LAUNCH)
}

/// Returns this process's environment, with `args` as `$ARGS`.
fn variables(args: &str) -> Vec<(OsString, OsString)> {
    let others = std::env::vars_os().filter(|(name, _)| name != "ARGS");
    others.chain([("ARGS".into(), args.into())]).collect()
}

fn value_in<'a>(variables: &'a [(OsString, OsString)], name: &str) -> Option<&'a OsStr> {
    variables.iter().find(|(found, _)| found == name).map(|(_, value)| value.as_os_str())
}

/// Returns the words of `ExecStart`, with its variables replaced by their values.
fn expanded_command(service: &Service, variables: &[(OsString, OsString)]) -> Vec<OsString> {
    let value_of = |name: &str| Some(value_in(variables, name)?.to_string_lossy().into_owned());

    let mut expanded: Vec<OsString> = Vec::new();
    for word in &service.words() {
        let text = expand(word, &value_of);
        // systemd splits the value of `$NAME` into words, but not the value of `${NAME}`.
        if word.starts_with('$') && !word.starts_with("${") {
            expanded.extend(words::unquoted(&text).into_iter().map(OsString::from));
        } else {
            expanded.push(text.into());
        }
    }
    expanded
}

/// Replaces each `$NAME` and `${NAME}` of a variable that is set. systemd or a shell may do that.
fn expand(word: &str, value_of: &dyn Fn(&str) -> Option<String>) -> String {
    let mut parts = word.split('$');
    let mut text = parts.next().unwrap_or_default().to_owned();
    // An empty part is the middle of `$$`, which systemd passes on as `$`.
    for part in parts.filter(|part| !part.is_empty()) {
        let end = part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let braced = part.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        let (name, rest) = braced.unwrap_or(part.split_at(end.unwrap_or(part.len())));
        text += &value_of(name).map_or_else(|| format!("${part}"), |value| value + rest);
    }
    text
}
