//! Says what to change so that a service's Alertmanager runs through the launcher. It changes
//! nothing.

use crate::alertmanager::find_member::possible_members;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::systemd::Service;
use crate::alertmanager::systemd::record::{self, LAUNCH};
use crate::text::shell;

/// Explains why no Alertmanager of this machine is on the overlay, with the command or the line
/// that fixes it.
pub(crate) fn explain_not_on_overlay() -> Option<String> {
    let here = possible_members();
    if let Some(advice) = explain_wrapper(&here) {
        return Some(advice);
    }

    let mut services = Service::all();
    services.retain(|service| !service.is_container());
    if services.iter().any(Service::should_run) {
        services.retain(Service::should_run);
    } else if let Some((process, container)) =
        here.iter().find_map(|process| Some((process, process.container()?)))
    {
        // Alertmanager runs in a container, so give no advice about the inactive units. Starting
        // one would run a second Alertmanager.
        let (engine, id) = container;
        let restart = format!("run `{engine} restart {id:.12}`, and read the container's log");
        return process.launch_mode().map(|_| restart);
    }

    let explanations: Vec<_> = services.iter().map(explain_service).collect();
    (!explanations.is_empty()).then(|| explanations.join("\n"))
}

/// Returns the fix if a wrapper has not passed the launcher's flags to one of these Alertmanagers.
pub(crate) fn explain_wrapper(members: &[Process]) -> Option<String> {
    let advice = members.iter().find_map(Process::wrapper_advice)?;
    Some(format!("the launcher's flags have not reached Alertmanager, so {advice}"))
}

/// Explains why the Alertmanager of one service is not on the overlay.
fn explain_service(service: &Service) -> String {
    let name = service.name();
    if record::is_attached(name) {
        return if service.probe_is_direct() && !service.is_generated() {
            cannot_wrap_message(name)
        } else if service.obeys_record() {
            format!("{name} is attached: run `systemctl restart {name}`, and read its log")
        } else {
            wrapper_advice(service)
        };
    }

    let command = format!("run `hushwire attach {}`", shell::line(&[name]));
    let start = if service.should_run() { "" } else { ", then start it" };
    match service.address_flag() {
        Some((flag, line)) => format!(
            "{}, line {}, sets {flag}, and Alertmanager refuses a repeated flag: {command}, which replaces it{start}",
            line.file.display(),
            line.number
        ),
        None => format!("{command}{start}"),
    }
}

pub(super) fn cannot_wrap_message(name: &str) -> String {
    format!(
        "the generator cannot wrap {name}: it needs one ExecStart with a known prefix, no root directory, and \
         /usr/bin in ExecPaths= if it has NoExecPaths="
    )
}

/// Returns advice on which line of a wrapper to change. We cannot rewrite the flags from outside,
/// because only the wrapper knows Alertmanager's arguments.
pub(super) fn wrapper_advice(service: &Service) -> String {
    let prefix = shell::line(&[LAUNCH, service.name()]);
    let change = match service.wrapper_line() {
        Some((line, at)) => {
            let (before, command) = line.text.split_at(at);
            let before = before.split_once("hushwire exec ").map_or(before, |(head, _)| {
                head.trim_end_matches(|c: char| !c.is_whitespace() && !"'\"=".contains(c))
            });
            format!(
                "In {}, line {}, replace\n    {}\nwith\n    {before}{prefix} {command}\nThen run `hushwire attach {}`.",
                line.file.display(),
                line.number,
                line.text,
                shell::line(&[service.name()]),
            )
        }
        None => {
            // The line may be in a file that we do not scan. So ask for a restart, after which
            // `attach` can see the change in the running process.
            format!(
                "Where it starts Alertmanager, put this in front of the binary:\n    {prefix}\n\
                 Then restart the service, and run `hushwire attach {}`.",
                shell::line(&[service.name()])
            )
        }
    };
    format!(
        "{} does not start Alertmanager directly.\n{change}\nThe launch script runs `hushwire exec`, \
         and also works without hushwire.",
        service.name()
    )
}
