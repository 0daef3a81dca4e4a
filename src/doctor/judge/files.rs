//! The rules for Alertmanager's own files. Alertmanager starts and pages even without access to its
//! storage, and notices the problem only when it tries to save.

use super::check::Check;
use crate::doctor::facts::alertmanager::{Access, Files, Listening, Storage};
use crate::health::cause::Cause;
use crate::text::shell;

const ROOT_FIX: &str = "as root, it needs the capability DAC_OVERRIDE for the files of other \
    users: in a container, delete cap_drop, or add that to cap_add. Or give that directory to root";

/// Checks Alertmanager's storage and configuration file. `is_supervised` is true under
/// `hushwire run`, which changes Alertmanager's user. That change may be why the storage is
/// unwritable, so an unwritable storage is then a failure instead of a warning.
pub(super) fn checks(files: &Files, is_supervised: bool) -> Vec<Check> {
    let storage = files.storage.as_ref().map(storage);
    let storage = storage.map(|check| if is_supervised { check } else { check.into_warning() });
    let replaced = files.replaced_configuration.as_ref();
    let replaced =
        replaced.map(|path| Check::warning(Cause::ReplacedConfiguration, &shell::quote(path)));

    let hung = |item| {
        Check::skipped(format!("its {item} is not checked: that file system does not respond"))
    };
    let mut checks: Vec<_> = storage.into_iter().chain(replaced).collect();
    checks.extend(files.is_storage_hung.then(|| hung("storage")));
    checks.extend(files.is_configuration_hung.then(|| hung("configuration file")));
    checks
}

/// Warns if Alertmanager has rejected its configuration file at the last reload.
pub(super) fn refused_reload(listening: &Listening, files: &Files) -> Option<Check> {
    let metrics = listening.api.as_ref().ok()?.metrics.as_ref().ok()?;
    metrics.has_refused_reload.then(|| match files.replaced_configuration {
        // Alertmanager still sees the old file, so no reload can succeed. Its next start reads the
        // new file, so the old file is no risk for that start.
        Some(_) => Check::failed_with_message(
            Cause::RefusedConfiguration,
            "it refused its old configuration file at the last reload",
        )
        .into_warning()
        .with_fix("that file has been replaced since, so follow the warning about that"),
        None => Check::warning(Cause::RefusedConfiguration, "")
            .with_risk("it will not start with the configuration that it refused"),
    })
}

fn storage(Storage { path, access }: &Storage) -> Check {
    let path = path.to_string_lossy().escape_debug().to_string();
    let failure = Check::failed_here(Cause::UnwritableStorage, &path)
        .with_risk("it cannot save its silences");
    match access {
        Access::Writable => Check::passed(format!(
            "it can write its storage, {path} (permissions only; free space is not checked)"
        )),
        Access::Unknown => Check::skipped(format!("its storage, {path}, not checked: run this as root")),
        Access::ReadOnly { is_in_container: true } => {
            failure.with_fix("mount a writable volume there, and deploy the container again")
        }
        Access::ReadOnly { is_in_container: false } => failure.with_fix(
            "it is read-only: check its mount, or add it to the unit's ReadWritePaths= and restart the unit",
        ),
        Access::DeniedToRoot => failure.with_fix(ROOT_FIX),
        Access::DeniedToDynamicUser => {
            failure.with_fix("with DynamicUser=, the storage must be the unit's StateDirectory=")
        }
        Access::DeniedToUser { uid, on_host } => {
            let mut fix = format!("make that directory writable for its user, which has the uid {uid} on this host");
            if let Some(path) = on_host {
                fix += &format!(":\n    chown {uid} {}", shell::quote(path));
            }
            failure.with_fix(fix)
        }
        Access::Unwritable => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::super::scene::after;
    use super::*;

    fn storage(access: Access) -> Option<Storage> {
        Some(Storage { path: "/data".into(), access })
    }

    #[test]
    fn unwritable_storage_is_a_warning_with_the_fix_for_its_cause() {
        for (access, fix) in [
            (Access::ReadOnly { is_in_container: true }, "mount a writable volume"),
            (Access::ReadOnly { is_in_container: false }, "ReadWritePaths="),
            (Access::DeniedToRoot, "DAC_OVERRIDE"),
            (Access::DeniedToDynamicUser, "StateDirectory="),
            (
                Access::DeniedToUser { uid: 7, on_host: Some("/srv/a b".into()) },
                "chown 7 '/srv/a b'",
            ),
        ] {
            after(|scene| scene.listening().files.storage = storage(access))
                .warns(Cause::UnwritableStorage, fix);
        }
    }

    #[test]
    fn unwritable_storage_is_a_failure_under_run() {
        after(|scene| scene.supervisor().files.storage = storage(Access::Unwritable))
            .fails(Cause::UnwritableStorage, "give --user");
        after(|scene| scene.supervisor().files.storage = storage(Access::Unknown))
            .skips("run this as root");
    }

    #[test]
    fn replaced_configuration_is_a_warning() {
        after(|scene| scene.listening().files.replaced_configuration = Some("/etc/am.yml".into()))
            .warns(Cause::ReplacedConfiguration, "/etc/am.yml was replaced")
            .says("`amtool check-config`");
    }

    #[test]
    fn refused_reload_warns_against_a_restart_unless_the_file_was_replaced() {
        after(|scene| scene.metrics().has_refused_reload = true)
            .warns(Cause::RefusedConfiguration, "before you restart");

        let findings = after(|scene| {
            scene.metrics().has_refused_reload = true;
            scene.listening().files.replaced_configuration = Some("/etc/am.yml".into());
        });
        assert_eq!(findings.summary.next_start, "unknown: whether its configuration loads");
        findings.says("has been replaced since").omits("before you restart");
    }

    #[test]
    fn files_on_a_dead_server_do_not_pass() {
        after(|scene| {
            scene.listening().files = Files { is_storage_hung: true, ..Files::default() }
        })
        .skips("its storage is not checked");
        after(|scene| scene.listening().files.is_configuration_hung = true)
            .skips("does not respond");
    }
}
