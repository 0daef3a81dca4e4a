//! `hushwire attach docker:NAME` and `hushwire detach docker:NAME`: decide whether the interface
//! may move into or out of a container. [`crate::setup::container`] makes the changes.
//!
//! These commands never create, stop or change a container. They print the lines to add to the
//! container's definition.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::interrupt::Guard;
use crate::alertmanager::container::additions::Additions;
use crate::alertmanager::container::{self, AlertmanagerContainer};
use crate::alertmanager::find_member;
use crate::alertmanager::flags::Migration;
use crate::alertmanager::launch_mode::LaunchMode;
use crate::alertmanager::local_member::LocalMember;
use crate::alertmanager::observe::discover::Process;
use crate::alertmanager::observe::listeners;
use crate::alertmanager::target::PREFIX;
use crate::alertmanager::{memberlist, systemd};
use crate::cli::DEFAULT_CONFIG;
use crate::cli::commands::{Environment, Failure, docker_socket, load, print_outcome, remark};
use crate::cli::output::Output;
use crate::config::model::Config;
use crate::config::netns::{Container, DOCKER_SOCKET, Selector};
use crate::config::{Document, Netns};
use crate::container::engine::{self, Docker};
use crate::container::overlay_netns::OverlayNetns;
use crate::daemon::drift::Drift;
use crate::daemon::instance::Daemon;
use crate::deployment::Deployment;
use crate::health::status::Status;
use crate::health::strict::TURN_OFF;
use crate::health::warning::rootless_advice;
use crate::overlay;
use crate::pages::{DOCKER_PAGE, MIGRATION_PAGE};
use crate::readiness::live::{self, advice::proxy_advice, verdict::LiveCluster};
use crate::setup::conflicts::{Proposal, Subject};
use crate::setup::container::{Attached, Detached, Host, leaving};
use crate::setup::port_holder::PortHolder;
use crate::setup::uninstall::CONFIG_DIRECTORY;
use crate::setup::unit::{Unit, sandbox};
use crate::sys;
use crate::sys::systemd::{is_booted, systemctl};
use crate::text::{shell, wrap};

/// The timeout for Docker's responses. It is long because Docker does not answer requests about a
/// container while it is starting that container.
const DOCKER_TIMEOUT: Duration = Duration::from_secs(30);

/// The warning that is printed below the lines to add to the container's definition. Operators must
/// first run `attach` on all machines, and the guides have further steps before the first deploy.
const DO_NOT_DEPLOY_YET: &str = "Do not deploy that yet.";
const ROLLING_RESTART: &str = "Once all machines are attached and `hushwire wait --joined` passes on each, deploy on one \
    after the other, and run `hushwire wait --next` after each.";
const MIGRATION_ORDER: &str =
    "Attach the containers on all machines first, and see MIGRATION in `man hushwire`.";

/// The arguments of `hushwire attach` for a container.
pub(super) struct Request<'a> {
    /// The selector, with its prefix.
    pub(super) target: &'a str,
    pub(super) config: &'a Path,
    pub(super) migration: Option<Migration>,
    pub(super) no_timers: bool,
    pub(super) no_restart: bool,
    pub(super) force: bool,
    pub(super) json: bool,
}

pub(super) fn attach(
    request: &Request<'_>,
    environment: &Environment,
    guard: &Guard,
    out: &mut Output,
) -> Result<(), Failure> {
    let host = load_host(request.config, environment)?;
    let config = &host.config;
    let wanted = parse_container(request.target, config)?;
    // The gossip port and a live cluster depend on the container, and are checked below.
    let state_directory = environment.state_directory.as_deref();
    Proposal::new(config, &config.path, state_directory, &Deployment::Host)
        .refuse(Subject::OF_TUNNEL)?;
    if !request.force {
        refuse_unusable_socket(&host)?;
    }

    let no_docker = |error| refusal(format_args!("{error}{}", rootless_note()));
    let docker = Docker::new(&config.docker_socket, DOCKER_TIMEOUT).map_err(no_docker)?;
    let found = docker.selected(&wanted.which).map_err(no_docker)?.map(AlertmanagerContainer::new);
    let running_note = container::describe_running(&container::find_all(&docker).map_err(refusal)?);
    if !request.force {
        refuse_unsafe_attach(&host, &wanted, found.as_ref(), running_note.as_deref())?;
    }

    let is_on_host = found.as_ref().is_some_and(|container| container.details.is_on_host_network());
    let netns = (!is_on_host).then_some(Netns::Container(wanted));
    if netns.is_some() {
        refuse_dynamic_user_sibling(&host.unit)?;
    }

    guard.begin_change();
    let attached = host.attach(netns.as_ref(), !request.no_restart).map_err(|error| {
        let rollback = host.own_netns().filter(|own| Some(own) == netns.as_ref()).map(|_| {
            let target = shell::quote(request.target);
            format!("\nIt is still attached by an earlier command, which `hushwire detach {target}` undoes.")
        });
        Failure::failed(format_args!("{error}{}", rollback.unwrap_or_default()))
    })?;

    let mut text = wrap::lines(&describe(request, &host, found.as_ref(), attached));
    if let Some(container) = &found {
        text += &instructions(request, config, container);
        if let Some(holder) = port_holder(container, config) {
            remark(format_args!("warning: {}: {}", holder.message(), holder.fix()));
        }
    } else if let Some(running_note) = running_note {
        text += &wrap::lines(&format!("{running_note}: if you meant that, attach it instead."));
    }
    if request.no_restart
        && attached == Attached::Unchanged
        && let Some(drift) = host.status().and_then(|status| Drift::detect(&status))
    {
        remark(format_args!("warning: {}", drift.warning()));
    }
    Ok(print_outcome(&text, attached != Attached::Unchanged, request.json, out)?)
}

pub(super) fn detach(
    target: &str,
    no_restart: bool,
    environment: &Environment,
    guard: &Guard,
    out: &mut Output,
) -> Result<(), Failure> {
    let host = load_host(&config_path_for(target), environment)?;
    let config = &host.config;
    let unit = &host.unit.name;
    let wanted = parse_container(target, config)?;
    let netns = Netns::Container(wanted.clone());

    if let Some(followed) = host.own_netns().filter(|own| *own != netns) {
        return Err(refusal(format_args!("hushwire follows {followed}, not {netns}")));
    }
    if host.own_netns().is_none() && host.leaving().as_ref() != Some(&netns) {
        if let Some(shared) = &config.interface.netns {
            return Err(refusal(format_args!(
                "hushwire follows {shared} because of `netns` in {}; remove that line from your copy, and roll it out",
                config.path.display()
            )));
        }

        // Neither the configuration nor `hushwire.netns` names a container. A container on the host
        // network may still be attached, because it needs no `netns`.
        let docker = Docker::new(&config.docker_socket, DOCKER_TIMEOUT).map_err(refusal)?;
        let found = docker.selected(&wanted.which).map_err(refusal)?;
        if !found.is_some_and(|details| details.is_on_host_network()) {
            return Ok(writeln!(out, "{netns} is not attached; nothing was changed")?);
        }
    }

    refuse_unsafe_detach(config)?;

    guard.begin_change();
    let detached = host.detach(&netns, !no_restart).map_err(|error| {
        let rollback = host.leaving().map(|_| {
            let target = shell::quote(target);
            format!("\nAn earlier detach is unfinished. Repeat it, or undo it with `hushwire attach {target}`.")
        });
        Failure::failed(format_args!("{error}{}", rollback.unwrap_or_default()))
    })?;
    let text = match detached {
        Detached::Unchanged => format!("{netns} is not attached; nothing was changed"),
        Detached::Kept if no_restart => {
            format!("{netns} is detached, from `systemctl restart {unit}` on")
        }
        Detached::Kept => format!("{netns} is detached"),
        Detached::Stopped => {
            format!("{netns} is detached, and {unit}.service is stopped, as before `attach`")
        }
    };
    Ok(out.write_all(wrap::lines(&text).as_bytes())?)
}

/// Adds a hint to use `docker:NAME` to the error about a systemd unit, if the unit's name may have
/// been meant as a container's name.
pub(super) fn suggest_prefix(name: &str, verb: &str, failure: Failure) -> Failure {
    let Failure::Failed(text) = failure else { return failure };
    if let Some(container) = name.strip_prefix("podman:") {
        let target = shell::quote(format!("{PREFIX}{container}"));
        return Failure::Failed(format!(
            "{text}\nFor a podman container, run `hushwire {verb} {target}`, and see \"podman\" in {DOCKER_PAGE}"
        ));
    }

    let target = format!("{PREFIX}{}", name.trim_end_matches(".service"));
    let socket = docker_socket(Path::new(DEFAULT_CONFIG));

    let found = match Netns::parse(&target, &socket) {
        Ok(Netns::Container(Container { which, .. })) => {
            Docker::new(&socket, engine::LIMIT).and_then(|docker| docker.selected(&which)).ok()
        }
        _ => None,
    };
    let command = format!("`hushwire {verb} {}`", shell::quote(&target));
    Failure::Failed(match found {
        Some(Some(container)) => {
            format!("{text}\nFor the container {}, run {command}.", container.name())
        }
        Some(None) if systemd::Service::load(name).is_err() => {
            format!("{text}\nFor a container, even a future one, run {command}.")
        }
        _ => text,
    })
}

/// Loads hushwire's service and its configuration. Fails if the service cannot be attached to a
/// container.
fn load_host(path: &Path, environment: &Environment) -> Result<Host, Failure> {
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::failed("only root can change hushwire's service"));
    }
    // The operator may just have changed a drop-in.
    let is_loaded = is_booted() && systemctl(&["daemon-reload"]).is_ok();
    let Some(unit) = is_loaded.then(|| Unit::find(path)).flatten() else {
        return Err(refusal(format_args!(
            "no systemd service runs hushwire with {}. Install the package, or see \"Without systemd\" in {DOCKER_PAGE}",
            path.display()
        )));
    };

    // Do not fall back to the last good configuration here. With an invalid file, hushwire would
    // restart with that configuration, and ignore the container.
    let path = std::path::absolute(path).map_err(refusal)?;
    let (config, keys) =
        load::parse(&Document::read_shared(&path)?, environment, &Deployment::Host)?;
    Ok(Host { unit, config, public_key: keys.private.public_key() })
}

/// Returns the configuration file whose `.netns` file names `target`, or else the default file.
fn config_path_for(target: &str) -> PathBuf {
    let socket = Path::new(DOCKER_SOCKET);
    let wanted = Netns::parse(target, socket).ok();
    let files =
        fs::read_dir(CONFIG_DIRECTORY).into_iter().flatten().flatten().map(|file| file.path());
    let mut configs =
        files.filter(|path| path.extension().is_some_and(|extension| extension == "toml"));
    let followed_netns =
        |path: &Path| Netns::read_beside(path, socket).or_else(|| leaving(path, socket));
    let found = configs.find(|path| wanted.is_some() && followed_netns(path) == wanted);
    found.unwrap_or_else(|| DEFAULT_CONFIG.into())
}

fn parse_container(target: &str, config: &Config) -> Result<Container, Failure> {
    match Netns::parse(target, &config.docker_socket) {
        Ok(Netns::Container(container)) => Ok(container),
        _ => Err(refusal(format_args!(
            "{target:?} names no container; write docker:NAME, docker:PROJECT/SERVICE or docker:label=KEY=VALUE"
        ))),
    }
}

/// Fails if moving the interface to this container would cut a member off from its cluster, or is
/// an obvious mistake.
fn refuse_unsafe_attach(
    host: &Host,
    wanted: &Container,
    found: Option<&AlertmanagerContainer>,
    running_note: Option<&str>,
) -> Result<(), Failure> {
    let main_process = found
        .and_then(|container| container.details.pid())
        .map(|pid| Process { pid: pid.cast_unsigned() });
    let is_on_host = found.is_some_and(|container| container.details.is_on_host_network());
    let gets_interface = |process: &Process| {
        main_process.is_some_and(|main| process.shares_netns(main))
            || is_on_host && process.is_in_this_namespace()
    };
    let running_note =
        running_note.map(|running_note| format!(". {running_note}")).unwrap_or_default();

    let member = OverlayUse::find(&host.config)?.filter(|member| {
        member.needs_overlay || member.has_overlay_address || member.is_unresponsive
    });
    if let Some(member) = member.filter(|member| !gets_interface(&member.process)) {
        let target = match found {
            Some(container) => format!("container {}", container.details.name()),
            None => format!("{}, which matches no container,", Netns::Container(wanted.clone())),
        };
        return Err(refusal(format_args!(
            "{} uses the overlay, and {target} would take the interface away. A machine has one member: name its \
             container, stop it first, or use --force{running_note}",
            member.process.describe()
        )));
    }

    let Some(container) = found else { return Ok(()) };
    let name = container.details.name();
    if let Selector::Name(given) = &wanted.which
        && given != name
        && container.details.id.starts_with(given)
    {
        return Err(refusal(format_args!(
            "an ID would not match the next container; run `hushwire attach {PREFIX}{name}`"
        )));
    }

    let alertmanagers_inside: Vec<_> =
        find_member::processes().into_iter().filter(gets_interface).collect();
    if !container.is_alertmanager() && (alertmanagers_inside.is_empty() || is_on_host) {
        return Err(refusal(format_args!(
            "container {name} runs no Alertmanager; if it will, use --force{running_note}"
        )));
    }

    // `strict` cannot harm a member that is on the overlay and already runs under `strict`. If it
    // still lists members outside the overlay, those are already cut off or gone.
    let has_strict =
        || matches!(overlay::installed_strict(&host.config.interface.name), Ok(Some(_)));
    let would_be_cut_off = |process: &Process| {
        let has_moved = process.launch_mode() == Some(LaunchMode::Overlay);
        !(has_moved && process.in_its_netns(has_strict) == Some(true))
            && live::cluster_of(*process, &host.config).is_some()
    };
    if host.config.is_strict() && alertmanagers_inside.iter().any(would_be_cut_off) {
        return Err(refusal(format_args!(
            "container {name} is in a live cluster, and strict would cut it off. First {TURN_OFF}: \
             see {MIGRATION_PAGE}"
        )));
    }
    Ok(())
}

/// Returns another program that is bound to the gossip port in a container's network namespace.
fn port_holder(container: &AlertmanagerContainer, config: &Config) -> Option<PortHolder> {
    let own = config.own_gossip()?;
    let is_member =
        |process: Process| process.container().is_some_and(|(_, id)| id == container.details.id);
    let find = || PortHolder::find(&listeners::all(), own, is_member);
    let holder = match container.details.is_on_host_network() {
        true => find(),
        false => container.process?.in_its_netns(find)?,
    };
    // Do not report the proxy of a live cluster, which is expected to keep the port until its
    // member restarts.
    let is_live =
        || container.process.is_some_and(|process| live::cluster_of(process, config).is_some());
    holder.filter(|holder| !(holder.is_proxy() && is_live()))
}

/// Fails if hushwire's service cannot use Docker's socket, even if this command can.
fn refuse_unusable_socket(Host { unit, config, .. }: &Host) -> Result<(), Failure> {
    match sandbox::socket_obstacle(unit, &config.docker_socket) {
        Some(reason) => Err(refusal(format_args!(
            "{}.service cannot use the socket {}: {reason}. {}\n\
             With root's Docker, a container on the host network works nonetheless: use --force.",
            unit.name,
            config.docker_socket.display(),
            rootless_advice()
        ))),
        None => Ok(()),
    }
}

/// Returns an extra line if a user runs a rootless Docker or podman, which may own the container.
fn rootless_note() -> String {
    let users = fs::read_dir("/run/user").into_iter().flatten().flatten();
    for user in users.filter(|user| user.file_name() != "0") {
        // podman has no socket by default, so look for its runtime directory.
        for (engine, name) in [("Docker", "docker.sock"), ("podman", "libpod")] {
            let path = user.path().join(name);
            if path.exists() {
                return format!(
                    "\nA user's own {engine} has {}. {}",
                    path.display(),
                    rootless_advice()
                );
            }
        }
    }
    String::new()
}

/// Fails if the member depends on the interface, or on the firewall table.
fn refuse_unsafe_detach(config: &Config) -> Result<(), Failure> {
    let Some(member) = OverlayUse::find(config)? else { return Ok(()) };
    let reason = if member.needs_overlay {
        "is in a cluster that gossips over the overlay, and would page on its own without it"
    } else if member.has_overlay_address && member.process.other_container().is_some() {
        // The member is alone for now, but keeps dialling its peers. Without the overlay, that
        // traffic would take the default route.
        "runs on the overlay, and would dial its peers in plaintext without it"
    } else if member.is_unresponsive {
        "does not answer, so its cluster may still gossip over the overlay"
    } else {
        return Ok(());
    };

    Err(refusal(format_args!(
        "{} {reason}. First deploy the old file on one machine at a time, with `hushwire wait --next` \
         after each, or stop this member",
        member.process.describe()
    )))
}

/// Fails if another running instance of hushwire has a dynamic user. The drop-in runs our service
/// as root, so root would become the owner of the directories that the two instances share.
fn refuse_dynamic_user_sibling(unit: &Unit) -> Result<(), Failure> {
    match unit.running_siblings().iter().find(|sibling| sibling.user().is_unprivileged) {
        Some(sibling) => Err(refusal(format_args!(
            "a container needs {}.service to run as root, and {1}.service shares its directories. First give that \
             one User=root, with `systemctl edit {1}`",
            unit.name, sibling.name
        ))),
        None => Ok(()),
    }
}

/// How the Alertmanager at the overlay address depends on the interface.
struct OverlayUse {
    process: Process,
    /// True if the member is not alone, and any member of its cluster is on the overlay.
    needs_overlay: bool,
    /// True if the member listens on the overlay address itself, rather than on all addresses.
    has_overlay_address: bool,
    /// True if the member accepts a connection, but does not send its member list in time.
    is_unresponsive: bool,
}

impl OverlayUse {
    /// Finds an Alertmanager that was started with the overlay address, or that is reachable at
    /// that address and may be in a cluster.
    fn find(config: &Config) -> Result<Option<Self>, Failure> {
        let running = Daemon::of(config).state().map_err(refusal)?;
        Ok(Self::detect(running.as_ref(), config))
    }

    fn detect(running: Option<&Status>, config: &Config) -> Option<Self> {
        let own = config.own_gossip()?;
        let observe = || {
            let local = LocalMember::on_overlay(&[own.ip()], config, None);
            let is_unresponsive = matches!(local.listed, Err(memberlist::Error::Timeout(_)));
            let has_overlay_address = local.gossip == Some(own);
            let is_member = has_overlay_address || local.has_other_members() || is_unresponsive;
            Some(Self {
                process: local.process.filter(|_| is_member)?,
                needs_overlay: local.has_other_members() && local.lists_moved_member(config),
                has_overlay_address,
                is_unresponsive,
            })
        };

        match running {
            Some(status) if status.interface.attached => {
                OverlayNetns::of(status, Some(config)).inside(observe).ok()?
            }
            Some(_) => None,
            // hushwire is stopped. An Alertmanager with the overlay address still counts, because
            // it gets its interface back when hushwire starts.
            None => {
                let is_waiting = |process: &Process| process.flags().listens_on(own);
                let process = find_member::processes().into_iter().find(is_waiting)?;
                Some(Self {
                    process,
                    needs_overlay: false,
                    has_overlay_address: true,
                    is_unresponsive: false,
                })
            }
        }
    }
}

/// Describes the result of `attach` in one sentence.
fn describe(
    request: &Request<'_>,
    host: &Host,
    found: Option<&AlertmanagerContainer>,
    attached: Attached,
) -> String {
    let target = request.target;
    let interface = &host.config.interface.name;
    let result = match (attached, request.no_restart) {
        (Attached::Unchanged, _) => format!("{target} is already attached"),
        (Attached::Reloaded, _) => format!("reloaded the changed file; {target} is attached"),
        (Attached::Changed, false) => format!("attached {target}"),
        (Attached::Changed, true) => {
            return format!("attached {target}, from `systemctl restart {}` on", host.unit.name);
        }
    };
    let state = match found.map(|container| &container.details) {
        _ if request.no_restart => return result,
        Some(details) if details.is_on_host_network() => {
            format!("it shares {interface} with the host")
        }
        Some(details) if details.pid().is_some() => {
            format!("{interface} is in container {}", details.name())
        }
        Some(_) => format!("it is not running, and gets {interface} when it starts"),
        None => {
            format!("it does not exist yet, and gets {interface} when it starts{}", rootless_note())
        }
    };
    format!("{result}: {state}")
}

/// Returns the lines to add to the container's definition, and when to deploy them. The text is
/// empty if the definition needs no change.
fn instructions(
    request: &Request<'_>,
    config: &Config,
    container: &AlertmanagerContainer,
) -> String {
    let mut launcher = vec!["exec".to_owned()];
    if !container.details.is_on_host_network() {
        launcher.push("--wait=30".to_owned());
    }
    if config.path != Path::new(DEFAULT_CONFIG) {
        launcher.push(format!("--config={}", config.path.display()));
    }

    let mut options = Vec::new();
    if let Some(step) = request.migration {
        options.push(format!("--migrate={}", step.name()));
    }
    if request.no_timers {
        options.push("--no-timers".to_owned());
    }
    launcher.extend(options.iter().cloned());
    launcher.push("--".to_owned());

    let Some(additions) = Additions::of(container, &launcher) else {
        if options.is_empty() {
            return String::new();
        }
        return wrap::lines(&format!(
            "The launcher's options are in the file that creates the container: put {} after `exec` there, in place \
             of an earlier step, and deploy it.",
            options.join(" ")
        ));
    };

    // A migrating member keeps its old gossip port and its TLS settings.
    let is_migrating = request.migration.is_some();
    let machine = config.interface.machine.clone().unwrap_or_else(sys::host_name);
    let lines = additions.render(&machine, (!is_migrating).then(|| config.gossip_port()));
    let order = if is_migrating {
        format!("{DO_NOT_DEPLOY_YET} {MIGRATION_ORDER}")
    } else {
        deploy_order(request, config, container)
    };
    format!("\n{lines}{}\n", wrap::lines(&order))
}

/// Returns when to deploy a changed container, so that its cluster does not split.
fn deploy_order(
    request: &Request<'_>,
    config: &Config,
    container: &AlertmanagerContainer,
) -> String {
    let is_gossip_port_closed =
        container.flags.as_ref().is_some_and(|flags| flags.gossip_port().is_none());
    let new_cluster = format!(
        "For a new cluster: Once all machines are attached, deploy on one at a time, as in \
         \"Separate Alertmanagers\" in {MIGRATION_PAGE}"
    );
    match container.process.and_then(|process| live::cluster_of(process, config)) {
        Some(LiveCluster { exception: Some(exception), .. }) => {
            format!(
                "{DO_NOT_DEPLOY_YET} {}",
                exception.advice(&shell::quote(request.target), &Deployment::Host)
            )
        }
        Some(LiveCluster { is_proxied: true, .. }) => {
            format!(
                "{DO_NOT_DEPLOY_YET} It is in a live cluster. {ROLLING_RESTART} {}",
                proxy_advice()
            )
        }
        Some(_) => format!("{DO_NOT_DEPLOY_YET} It is in a live cluster. {ROLLING_RESTART}"),
        None if is_gossip_port_closed || config.is_strict() => format!(
            "{new_cluster}\nA cluster that is on the overlay already can take this member at any time."
        ),
        // Give both procedures: the member is alone now, but may belong to a live cluster that
        // flaps.
        None => format!(
            "It lists no other member at the moment.\n\
             {new_cluster}\n\
             For a live cluster: {ROLLING_RESTART}"
        ),
    }
}

fn refusal(reason: impl std::fmt::Display) -> Failure {
    Failure::failed(format_args!("{reason}\nNothing was changed."))
}
