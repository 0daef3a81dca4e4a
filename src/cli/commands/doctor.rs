//! `hushwire doctor`: prints each check with its result, and the cure of each failure.

use std::io::Write;

use super::{
    Environment, Failure, alertmanager_flags, check, history, interface_name, start_command,
};
use crate::cli;
use crate::config::{self, Config};
use crate::control::uapi::{ClientError, fetch_cluster, fetch_status};
use crate::doctor::{Finding, Outcome, Pod, Seen, conflicts, examine};
use crate::process::Kept;
use crate::text::wrap;

pub(super) fn run(
    arguments: &cli::Doctor,
    environment: &Environment,
    pod: Option<&Pod>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    if !arguments.at.is_empty() {
        return history::run(arguments, out);
    }
    let mut findings = examine(&look(arguments, environment)?);
    if let Some(pod) = pod {
        pod.adapt(&mut findings);
    }
    let text = match arguments.json {
        true => serde_json::to_string_pretty(&findings).map_err(Failure::failed)? + "\n",
        false => render(&findings),
    };
    out.write_all(text.as_bytes())?;
    out.flush()?;
    match findings.iter().filter(|it| it.result == Outcome::Failed).count() {
        0 => Ok(()),
        failed => {
            Err(Failure::failed(format_args!("{failed} of {} checks failed", findings.len())))
        }
    }
}

/// Reads the status and the configuration of the running hushwire.
fn look(arguments: &cli::Doctor, environment: &Environment) -> Result<Seen, Failure> {
    // A file that cannot be read is one of the failures to show.
    let interface = interface_name(&arguments.running);
    let interface = interface.unwrap_or_else(|_| config::DEFAULT_NAME.to_owned());
    let status = match fetch_status(&interface) {
        Err(error @ ClientError::Denied(_)) => return Err(Failure::failed(error)),
        status => status,
    };
    let start = || start_command(arguments.running.file.path());
    let status = status.map_err(|error| error.with_start(start));
    // An earlier version may still run.
    let cluster = status.as_ref().ok().and_then(|_| fetch_cluster(&interface).ok());
    let running = status.as_ref().ok().and_then(|status| status.configuration.as_ref());
    let path = running.map_or(arguments.running.file.path(), |running| &running.path);
    let kept = Kept::of(path, environment.state_directory.as_deref());
    let mut public_key = None;
    let (config, errors) = match check::load(path, environment) {
        Ok((config, keys)) => {
            public_key = Some(keys.private.public_key().to_string());
            (Some(config), None)
        }
        Err(errors) => {
            let last = kept.read();
            let last = last.and_then(|text| config::parse(&text, path, &environment.config).ok());
            (last.map(|(config, _)| config), Some(errors))
        }
    };
    let flags = |config: &Config| alertmanager_flags::cluster_flags(config).0.join(" ");
    let conflicts = config.as_ref().map(|config| conflicts(config, status.as_ref().ok()));
    let conflicts = conflicts.unwrap_or_default();
    let flags = config.as_ref().map(flags).unwrap_or_default();
    Ok(Seen {
        interface,
        kept: kept.path().to_owned(),
        errors,
        config,
        public_key,
        conflicts,
        flags,
        status,
        cluster,
    })
}

/// Returns the findings as text, with a heading for each subject.
fn render(findings: &[Finding]) -> String {
    let (mut text, mut subject) = (String::new(), "");
    for finding in findings {
        if finding.about != subject {
            subject = &finding.about;
            text += if text.is_empty() { "" } else { "\n" };
            text += &wrap::words(String::new(), 2, subject);
        }
        let mark = match finding.result {
            Outcome::Good => "✓",
            Outcome::Failed => "✗",
            Outcome::NotChecked => "-",
        };
        text += &wrap::words(format!("  {mark} "), 4, &finding.found);
        if let Some(cure) = &finding.cure {
            for line in cure.lines() {
                // A command to copy stays on one line.
                text += &match line.starts_with("kubectl ") {
                    true => format!("      {line}\n"),
                    false => wrap::indented(6, line),
                };
            }
        }
        if let Some(paragraph) = finding.manual {
            text += &format!("      see hushwire(8), \"{paragraph}\"\n");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_subject_has_a_heading_and_each_failure_a_cure() {
        let finding = |about: &str, result, found: &str, cure: Option<&str>, manual| Finding {
            about: about.into(),
            result,
            found: found.into(),
            cure: cure.map(Into::into),
            manual,
        };
        let findings = [
            finding("this machine", Outcome::Good, "hush0 is up with 10.99.0.1", None, None),
            finding(
                "this machine",
                Outcome::Good,
                "the firewall keeps gossip in the overlay",
                Some("to close more, add below [filter]:\nnetwork = \"10.99.0.0/24\""),
                None,
            ),
            finding("this machine", Outcome::NotChecked, "not checked: run as root", None, None),
            finding(
                "machine2",
                Outcome::Failed,
                "down for 12 s: it does not answer at its address in the configuration file",
                Some("let UDP pass between both ports of hushwire: a firewall on the way drops it"),
                Some("No answer"),
            ),
            finding(
                "alertmanager-10.monitoring.example.org and alertmanager-20.monitoring.example.org",
                Outcome::Good,
                "they hear each other",
                None,
                None,
            ),
        ];
        assert_eq!(
            render(&findings),
            "\
this machine
  ✓ hush0 is up with 10.99.0.1
  ✓ the firewall keeps gossip in the overlay
      to close more, add below [filter]:
      network = \"10.99.0.0/24\"
  - not checked: run as root

machine2
  ✗ down for 12 s: it does not answer at its address in the configuration file
      let UDP pass between both ports of hushwire: a firewall on the way drops
      it
      see hushwire(8), \"No answer\"

alertmanager-10.monitoring.example.org and
  alertmanager-20.monitoring.example.org
  ✓ they hear each other
"
        );
    }
}
