//! Generates the lines that add the launcher to a container's definition, for Compose or for
//! `docker run`.
//!
//! The lines are derived only from what Docker and the running process report. Each value is quoted
//! for YAML or for the shell.

use super::{AlertmanagerContainer, LAUNCHER, LAUNCHER_DIRECTORY, STATE_DIRECTORY, STOP_TIMEOUT};
use crate::alertmanager::flags::TLS_CONFIG;
use crate::container::engine::Mount;
use crate::pages::DOCKER_PAGE;
use crate::text::{flag, shell, wrap};

/// The name that the Compose file gives to a formerly anonymous volume.
const VOLUME_KEY: &str = "alertmanager-storage";
/// The comment on the lines that use [`VOLUME_KEY`]. Without those lines, a rollback to the old
/// Compose file would give the container a new, empty volume.
const KEEP_COMMENT: &str = "  # keep this in a rollback";
/// The comment on that volume's `name`. Compose warns at each deploy that it has not created the
/// volume, and its advice would keep Prometheus down too.
const NAME_COMMENT: &str =
    "    # This name is this machine's own: elsewhere, it gives an empty volume.
    # Ignore Compose's advice to make the volume `external`: once it is
    # deleted, as by a prune, Compose would then start no service at all.
";

/// The lines to add to a container's definition.
pub(crate) struct Additions<'a> {
    container: &'a AlertmanagerContainer,
    /// The launcher's arguments, up to Alertmanager's binary.
    launcher: &'a [String],
    /// Alertmanager's binary and flags, to put after the launcher. `None` if the container has the
    /// launcher already, or does not run Alertmanager directly.
    command: Option<Vec<String>>,
    /// The host directories that the container needs and does not mount yet.
    missing_directories: Vec<&'static str>,
    /// The anonymous volume that holds Alertmanager's storage, which the next container must mount
    /// by name.
    volume: Option<&'a Mount>,
    needs_restart_always: bool,
}

impl<'a> Additions<'a> {
    /// Returns `None` if the container has the launcher and its mounts. `launcher` is `exec`, its
    /// options and `--`.
    pub(crate) fn of(container: &'a AlertmanagerContainer, launcher: &'a [String]) -> Option<Self> {
        let mut missing_directories = Vec::new();
        missing_directories.extend((!container.mounts_launcher).then_some(LAUNCHER_DIRECTORY));
        missing_directories.extend((!container.mounts_state).then_some(STATE_DIRECTORY));
        if container.is_prepared() && missing_directories.is_empty() {
            return None;
        }

        // If Alertmanager's flags cannot be read, assume the storage path of the official image.
        let storage = container.storage().unwrap_or_else(|| "/alertmanager".into());
        let inherited = container
            .details
            .mount_of(&storage)
            .filter(|mount| is_inherited_volume(container, mount));
        // With `--rm`, an anonymous volume is deleted before the next container could mount it.
        let outlives_container = !container.details.host_config.auto_remove;
        let volume =
            container.anonymous_volume(&storage).or(inherited).filter(|_| outlives_container);

        let command = container.direct_command.clone().filter(|_| !container.has_launcher());
        let needs_restart_always = container.needs_restart_always();
        Some(Self {
            container,
            launcher,
            command,
            missing_directories,
            volume,
            needs_restart_always,
        })
    }

    /// Returns the lines for a machine, with their instructions.
    ///
    /// `old_port` is the gossip port, and is `Some` if the member stops gossiping outside the
    /// overlay. The instructions then say to stop publishing that port, and to delete the TLS flag.
    pub(crate) fn render(mut self, machine: &str, old_port: Option<u16>) -> String {
        let drops_tls = old_port.is_some()
            && self.container.flags.as_ref().is_some_and(|flags| flags.has_tls());
        if drops_tls && let Some(command) = &mut self.command {
            remove_flag(command, TLS_CONFIG);
        }
        let mut text = match self.container.details.service() {
            Some(service) => self.for_compose(machine, service),
            None => self.for_docker_run(machine),
        };

        text.push('\n');
        if self.command.is_none() && !self.container.has_launcher() {
            text += &wrap::lines(&format!(
                "Its entrypoint is not Alertmanager itself. To add the launcher there, see \"Your own entrypoint\" \
                 in {DOCKER_PAGE}"
            ));
        }
        if let Some(volume) = self.volume {
            text += &format!(
                "Delete any other line that mounts {}.\n",
                shell::quote(&volume.destination)
            );
        }
        if self.needs_restart_always && self.container.details.has_restart_policy() {
            text += "Delete the old restart policy.\n";
        }
        if drops_tls {
            text += &format!("Delete {TLS_CONFIG}, because hushwire encrypts the gossip.\n");
        }
        if let Some(port) = old_port.filter(|port| self.container.details.publishes(*port)) {
            text += &format!("Delete the lines that publish port {port}.\n");
        }
        if let Some(storage) = self.container.ephemeral_storage() {
            text += &wrap::lines(&format!(
                "Its storage, {}, ends with the container. The next one gets the silences only from another member, \
                 so mount a named volume there.",
                shell::quote(storage)
            ));
        }
        text
    }

    fn for_compose(&self, machine: &str, service: &str) -> String {
        let mut text = wrap::lines(&format!(
            "Merge this into the Compose file on {machine}, and keep your other lines:"
        ));
        text += &format!("\nservices:\n  {}:\n", yaml(service));
        if let Some([binary, flags @ ..]) = self.command.as_deref() {
            let words: Vec<_> =
                self.launcher.iter().chain([binary]).map(|word| yaml(word)).collect();
            text += &format!("    entrypoint: [{}, {}]\n", yaml(LAUNCHER), words.join(", "));
            text += if flags.is_empty() { "    command: []\n" } else { "    command:\n" };
            text.extend(flags.iter().map(|flag| format!("      - {}\n", yaml(flag))));
        }
        if self.needs_restart_always {
            text += "    restart: always\n";
        }
        if self.container.needs_stop_signal() {
            text += "    stop_signal: SIGTERM\n";
        }
        if self.container.stops_too_fast() {
            text += &format!("    stop_grace_period: {STOP_TIMEOUT}s\n");
        }

        let volumes = self.volumes(VOLUME_KEY);
        if !volumes.is_empty() {
            text += "    volumes:\n";
        }
        for volume in &volumes {
            let comment = if volume.starts_with(VOLUME_KEY) { KEEP_COMMENT } else { "" };
            text += &format!("      - {}{comment}\n", yaml(volume));
        }
        if let Some(Mount { name, .. }) = self.volume {
            text += &format!(
                "volumes:\n  {VOLUME_KEY}:{KEEP_COMMENT}\n{NAME_COMMENT}    name: \"{name}\"\n"
            );
        }
        text
    }

    fn for_docker_run(&self, machine: &str) -> String {
        let volumes = self.volumes(self.volume.map_or("", |volume| &volume.name));
        let mut options: Vec<_> =
            volumes.iter().map(|volume| format!("--volume {}", shell::quote(volume))).collect();
        if self.needs_restart_always {
            options.push("--restart always".to_owned());
        }
        if self.container.needs_stop_signal() {
            options.push("--stop-signal SIGTERM".to_owned());
        }
        if self.container.stops_too_fast() {
            options.push(format!("--stop-timeout {STOP_TIMEOUT}"));
        }
        if self.command.is_some() {
            options.push(format!("--entrypoint {LAUNCHER}"));
        }

        let lines = |items: &[String]| format!("\n\n    {}\n", items.join(" \\\n    "));
        let mut text = format!("Add these options where the container is created on {machine}:");
        text += &lines(&options);
        if let Some([binary, flags @ ..]) = self.command.as_deref() {
            let start: Vec<_> = self.launcher.iter().chain([binary]).map(shell::quote).collect();
            let words = [start.join(" ")].into_iter().chain(flags.iter().map(shell::quote));
            text += "\nReplace the words after the image with these:";
            text += &lines(&words.collect::<Vec<_>>());
            if flags.iter().any(|flag| flag.contains(['%', '$'])) {
                text += "\nIn a systemd unit, write each % and $ twice.\n";
            }
        }
        text
    }

    /// Returns the mounts to add, each as `SOURCE:TARGET`. `storage` is the name under which to
    /// mount the formerly anonymous volume.
    fn volumes(&self, storage: &str) -> Vec<String> {
        let mounts = self.missing_directories.iter().map(|path| format!("{path}:{path}:ro"));
        let storage =
            self.volume.map(|volume| format!("{storage}:{}", volume.destination.display()));
        mounts.chain(storage).collect()
    }
}

/// Removes a flag and its value, which may be the next word. An `@file` stays as it is.
fn remove_flag(words: &mut Vec<String>, name: &str) {
    if let Some(positions) = flag::find(words, name) {
        words.drain(positions);
    }
}

/// Returns true for an anonymous volume of an earlier container, which Compose has mounted into
/// this container under the volume's generated name.
fn is_inherited_volume(container: &AlertmanagerContainer, mount: &Mount) -> bool {
    container.details.service().is_some()
        && mount.name.len() == 64
        && mount.name.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Returns a text as a quoted YAML string that Compose does not interpolate.
fn yaml(text: &str) -> String {
    serde_json::Value::from(text.replace('$', "$$")).to_string()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the instructions for a stopped container of the stock image, after a change to
    /// Docker's report.
    fn instructions(change: impl FnOnce(&mut Value)) -> Option<String> {
        render(Some(9094), change)
    }

    fn render(old_port: Option<u16>, change: impl FnOnce(&mut Value)) -> Option<String> {
        let mut report = json!({
            "Config": {
                "Entrypoint": ["/bin/alertmanager"],
                "Cmd": ["--storage.path=/alertmanager", "--web.external-url=http://$x/a b"],
                "Labels": null,
            },
            "HostConfig": {"Binds": null, "PortBindings": {"9094/udp": []}},
            "Mounts": [{"Type": "volume", "Name": "1e5", "Destination": "/alertmanager"}],
        });
        change(&mut report);
        let container = AlertmanagerContainer::of(serde_json::from_value(report).unwrap(), None);
        let launcher = ["exec", "--wait=30", "--"].map(String::from);
        Some(Additions::of(&container, &launcher)?.render("machine1", old_port))
    }

    #[test]
    fn compose_service_keeps_its_flags_and_its_anonymous_volume() {
        let text =
            instructions(|it| it["Config"]["Labels"] = json!({"com.docker.compose.service": "no"}));
        let expected = r#"Merge this into the Compose file on machine1, and keep your other lines:

services:
  "no":
    entrypoint: ["/opt/hushwire/hushwire", "exec", "--wait=30", "--", "/bin/alertmanager"]
    command:
      - "--storage.path=/alertmanager"
      - "--web.external-url=http://$$x/a b"
    restart: always
    stop_signal: SIGTERM
    stop_grace_period: 30s
    volumes:
      - "/opt/hushwire:/opt/hushwire:ro"
      - "/var/lib/hushwire:/var/lib/hushwire:ro"
      - "alertmanager-storage:/alertmanager"  # keep this in a rollback
volumes:
  alertmanager-storage:  # keep this in a rollback
    # This name is this machine's own: elsewhere, it gives an empty volume.
    # Ignore Compose's advice to make the volume `external`: once it is
    # deleted, as by a prune, Compose would then start no service at all.
    name: "1e5"

Delete any other line that mounts /alertmanager.
Delete the lines that publish port 9094.
"#;
        assert_eq!(text.unwrap(), expected);
    }

    #[test]
    fn other_container_gets_options_for_a_shell() {
        let text = instructions(|_| ()).unwrap();
        assert!(text.contains("    --volume 1e5:/alertmanager \\\n"), "{text}");
        assert!(text.contains("\n    '--web.external-url=http://$x/a b'\n"), "{text}");
        assert!(text.contains("write each % and $ twice"), "{text}");
    }

    #[test]
    fn stop_signal_is_added_only_where_docker_restarts_the_container() {
        for (policy, signal, label, is_added) in [
            ("always", "", "role", true),
            ("unless-stopped", "", "role", true),
            ("always", "SIGINT", "role", false),
            // A unit restarts a container that has no policy.
            ("no", "", "role", false),
            ("always", "", "PODMAN_SYSTEMD_UNIT", false),
            ("always", "", "com.docker.swarm.task.id", false),
            ("always", "", "com.hashicorp.nomad.alloc_id", false),
            ("always", "", "io.kubernetes.pod.name", false),
        ] {
            let text = instructions(|report| {
                report["HostConfig"]["RestartPolicy"] = json!({"Name": policy});
                report["Config"]["StopSignal"] = json!(signal);
                report["Config"]["Labels"] = json!({label: "a"});
            });
            let has_option = text.unwrap().contains("    --stop-signal SIGTERM \\\n");
            assert_eq!(has_option, is_added, "{policy}, {signal:?}, {label}");
        }
    }

    #[test]
    fn restart_policy_is_added_where_doctor_would_warn() {
        const COMPOSE: &str = "com.docker.compose.service";
        for (policy, label, line) in [
            ("no", COMPOSE, "    restart: always\n"),
            ("unless-stopped", COMPOSE, "    restart: always\n"),
            ("on-failure", "role", "    --restart always \\\n"),
            ("always", COMPOSE, ""),
            // A script that we cannot see may restart it.
            ("no", "role", ""),
            ("on-failure", "com.docker.swarm.task.id", ""),
        ] {
            let text = instructions(|report| {
                report["HostConfig"]["RestartPolicy"] = json!({"Name": policy});
                report["Config"]["Labels"] = json!({label: "a"});
            });
            let text = text.unwrap();
            assert!(text.contains(line) && text.contains("always") != line.is_empty(), "{text}");
            let replaces = !line.is_empty() && policy != "no";
            assert_eq!(text.contains("Delete the old restart policy"), replaces, "{text}");
        }
    }

    #[test]
    fn volume_that_compose_has_passed_on_is_still_anonymous() {
        let name = "1e".repeat(32);
        let text = instructions(|it| {
            it["Config"]["Labels"] = json!({"com.docker.compose.service": "a"});
            it["HostConfig"]["Binds"] = json!([format!("{name}:/alertmanager:rw")]);
            it["Mounts"][0]["Name"] = json!(name);
        });
        assert!(text.unwrap().contains(&format!("name: \"{name}\"")));
    }

    #[test]
    fn volume_is_named_only_if_the_definition_lacks_it_and_it_outlives_the_container() {
        let named =
            instructions(|it| it["HostConfig"]["Binds"] = json!(["1e5:/alertmanager:rw"])).unwrap();
        assert!(!named.contains("1e5") && !named.contains("Its storage"), "{named}");
        let removed = instructions(|it| it["HostConfig"]["AutoRemove"] = json!(true)).unwrap();
        assert!(!removed.contains("1e5") && removed.contains("Its storage"), "{removed}");
    }

    #[test]
    fn tls_flag_is_deleted_unless_the_member_migrates() {
        for flags in [
            json!(["--cluster.tls-config=/tls.yml", "--next"]),
            json!([TLS_CONFIG, "/tls.yml", "--next"]),
        ] {
            for (old_port, is_kept) in [(Some(9094), false), (None, true)] {
                let text = render(old_port, |it| it["Config"]["Cmd"] = flags.clone()).unwrap();
                assert_eq!(text.contains("/tls.yml"), is_kept, "{text}");
                assert_eq!(text.contains("Delete --cluster.tls-config"), !is_kept, "{text}");
                assert!(text.contains("--next") && text.contains("on machine1:"), "{text}");
            }
        }
    }

    #[test]
    fn script_is_not_replaced() {
        let text = instructions(|it| it["Config"]["Entrypoint"] = json!(["/start.sh"])).unwrap();
        assert!(
            text.contains("not Alertmanager itself") && !text.contains("--entrypoint"),
            "{text}"
        );
    }

    #[test]
    fn complete_definition_needs_nothing() {
        let bind = |path| json!({"Type": "bind", "Source": path, "Destination": path});
        let text = instructions(|it| {
            it["Config"]["Entrypoint"] =
                json!(["sh", "-c", "exec /opt/hushwire/hushwire exec -- am"]);
            it["Mounts"] = json!([bind(LAUNCHER_DIRECTORY), bind(STATE_DIRECTORY)]);
        });
        assert_eq!(text, None);
    }
}
