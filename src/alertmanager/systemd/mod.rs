//! The systemd services that run an Alertmanager: their commands, files and processes.
//!
//! The operator's files are only read. hushwire changes a unit only through its [`record`].

pub(crate) mod dependencies;
pub(crate) mod record;
pub(crate) mod settings;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::command::binary_in_line;
use super::flags::{Flags, address_flag_in};
use super::observe::discover::{self, Process};
use super::rehearsal;
use super::words;
use crate::sys::command::run;
use crate::sys::file;
use crate::sys::systemd::{is_booted, systemctl};
use record::{LAUNCH, Mode};
use settings::Settings;

const UNIT_DIRECTORIES: [&str; 3] =
    ["/etc/systemd/system", "/usr/local/lib/systemd/system", "/lib/systemd/system"];
const PROPERTIES: &str = "--property=Id,Names,LoadState,ActiveState,SubState,MainPID,ExecStart,FragmentPath,DropInPaths,\
    Environment,EnvironmentFiles,PassEnvironment,UnsetEnvironment,RootDirectory,RootImage";
/// The variables that systemd sets for a service because of its settings; see systemd.exec(5).
const SERVICE_VARIABLES: &str = "USER LOGNAME HOME SHELL TMPDIR XDG_RUNTIME_DIR PIDFILE \
    LOG_NAMESPACE RUNTIME_DIRECTORY STATE_DIRECTORY CACHE_DIRECTORY LOGS_DIRECTORY \
    CONFIGURATION_DIRECTORY CREDENTIALS_DIRECTORY";

/// A line in one of a service's files that is not a comment.
pub(crate) struct Line {
    pub(crate) file: PathBuf,
    pub(crate) number: usize,
    pub(crate) text: String,
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file.display(), self.number, self.text)
    }
}

/// A snapshot of a service's properties in systemd.
pub(crate) struct Service(Settings);

impl Service {
    pub(crate) fn load(name: &str) -> io::Result<Self> {
        let service =
            Self(Settings::parse_properties(&systemctl(&["show", PROPERTIES, "--", name])?));
        match service.get("LoadState") {
            "loaded"
                if service.name().ends_with(".service") && service.0.values("Id").count() == 1 =>
            {
                Ok(service)
            }
            "masked" => Err(io::Error::new(io::ErrorKind::NotFound, format!("{name} is masked"))),
            _ => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("systemd has no service {name:?}"),
            )),
        }
    }

    /// Returns the services that run an Alertmanager, or would if they were started.
    pub(crate) fn all() -> Vec<Self> {
        if !is_booted() {
            return Vec::new();
        }

        let mut all = Vec::new();
        for name in candidate_units() {
            // A masked unit or a template cannot be loaded, and does not start either.
            let Ok(service) = Self::load(&name) else { continue };
            if service.probe_is_direct()
                || service.wrapper_line().is_some()
                || record::read(service.name()).is_some()
            {
                all.push(service);
            }
        }

        // An alias loads the same service.
        all.sort_by(|a, b| a.name().cmp(b.name()));
        all.dedup_by(|a, b| a.name() == b.name());
        all
    }

    pub(crate) fn name(&self) -> &str {
        self.get("Id")
    }

    /// Returns false if the service was stopped or never started. A failed service counts as one
    /// that should run.
    pub(crate) fn should_run(&self) -> bool {
        self.get("ActiveState") != "inactive"
    }

    /// Returns true while systemd is stopping the service, or running its `ExecStartPre=`.
    pub(crate) fn is_in_transition(&self) -> bool {
        self.get("ActiveState") == "deactivating" || self.get("SubState") == "start-pre"
    }

    /// Returns true if the service is inactive, has failed, or is waiting for an automatic restart.
    pub(crate) fn has_exited(&self) -> bool {
        ["failed", "inactive"].contains(&self.get("ActiveState"))
            || self.get("SubState").starts_with("auto-restart")
    }

    /// Returns true if the service starts a container, or has a root directory of its own.
    pub(crate) fn is_container(&self) -> bool {
        let program =
            self.command().first().and_then(|path| path.rsplit('/').next()).unwrap_or_default();
        ["docker", "podman", "docker-compose"].contains(&program)
            || ["RootDirectory", "RootImage"].iter().any(|root| !self.get(root).is_empty())
    }

    /// Returns true if Alertmanager's binary is a word of `ExecStart`, perhaps behind a prefix such
    /// as `nice`. This runs the launch script, which decides that at each start too.
    pub(crate) fn probe_is_direct(&self) -> bool {
        self.binary().is_some()
    }

    /// Returns the arguments that Alertmanager will get at its next start, if `ExecStart` runs
    /// Alertmanager directly.
    fn next_arguments(&self) -> Option<Vec<OsString>> {
        let words = self.words();
        let binary = self.binary()?;
        let is_binary = |word: &String| *word == binary || binary.ends_with(&format!("/{word}"));
        let exact = words.iter().rposition(|word| *word == binary);
        let at = exact.or_else(|| words.iter().position(is_binary))?;

        // Take systemd's own variables from the running process. A transient unit with the same
        // settings would change the owner of the service's directories, or delete them.
        let mut environment = "Environment=".to_owned();
        if let Some(process) = self.process() {
            for name in SERVICE_VARIABLES.split(' ') {
                let assignment = process.variable(name).map(|value| format!("{name}={value}"));
                environment.extend(assignment.map(|assignment| format!("{assignment:?} ")));
            }
        }
        let mut properties = vec![environment + self.get("Environment")];
        for name in ["PassEnvironment", "UnsetEnvironment"] {
            properties.push(format!("{name}={}", self.get(name)));
        }
        properties.extend(self.environment_files().map(|path| format!("EnvironmentFile=-{path}")));

        // Let systemd expand the variables, by running `printf` with the same arguments in a
        // transient unit. Only systemd knows its exact rules of expansion.
        let mut arguments = vec!["--quiet", "--pipe", "--collect"];
        arguments.extend(properties.iter().flat_map(|property| ["--property", property]));
        arguments.extend(["--", "printf", "%s\\0", "-"]);
        arguments.extend(words[at + 1..].iter().map(String::as_str));

        // If this fails, the rehearsal uses the arguments of the running process.
        let expanded = run("systemd-run", &arguments).ok()?;
        Some(expanded.strip_prefix("-\0")?.split_terminator('\0').map(OsString::from).collect())
    }

    fn binary(&self) -> Option<String> {
        record::find_alertmanager(self.words().iter().map(String::as_str))
    }

    /// Returns the words of [`Self::command`], with each quoted phrase as a single word.
    pub(crate) fn words(&self) -> Vec<String> {
        // `systemctl show` drops the quotes, so the argument of `sh -c '…'` looks like several
        // words. Recover the quoting from the unit's files.
        let text: Vec<_> = self.lines().into_iter().map(|line| line.text).collect();
        let unit_settings = Settings::parse(&text.join("\n"));
        let phrases = words::unquoted(unit_settings.value("ExecStart").unwrap_or_default());

        let mut command = self.command().join("\0");
        for phrase in phrases.iter().filter(|word| word.contains(' ')) {
            // `systemctl show` has expanded specifiers such as `%i`, so only the text before the
            // first `%` matches the file.
            let start = phrase.split('%').next().unwrap_or_default();
            command = command.replace(&start.replace(' ', "\0"), start);
        }
        command.split('\0').map(str::to_owned).collect()
    }

    /// Returns true if anything suggests that the service runs an Alertmanager, perhaps through
    /// scripts that we do not scan.
    pub(crate) fn may_run_alertmanager(&self) -> bool {
        let mentions = |text: &str| text.to_lowercase().contains("alertmanager");
        self.probe_is_direct()
            || mentions(self.name())
            || self.process().is_some()
            || self.lines().iter().any(|line| mentions(&line.text))
    }

    /// Returns true if a record can control the service's flags: `ExecStart` runs Alertmanager
    /// directly, or its wrapper calls the launch script.
    pub(crate) fn obeys_record(&self) -> bool {
        !self.is_container() && (self.probe_is_direct() || self.calls_launch_script())
    }

    fn calls_launch_script(&self) -> bool {
        // The call may be in a file that we do not scan, so also check whether the running process
        // was started by the launcher.
        let was_started_by_launcher =
            || self.process().is_some_and(|process| process.launch_mode().is_some());
        self.lines().iter().any(|line| line.text.contains(LAUNCH))
            || !self.probe_is_direct() && self.wrapper_line().is_none() && was_started_by_launcher()
    }

    /// Returns true if the generator's drop-in is in effect.
    pub(crate) fn is_generated(&self) -> bool {
        self.get("ExecStart").contains(LAUNCH)
    }

    /// Returns the words of `ExecStart`, without our launch script or `hushwire exec`. A quoted
    /// phrase comes out as several words, because `systemctl show` drops the quotes.
    pub(crate) fn command(&self) -> Vec<&str> {
        let field = |name| {
            self.get("ExecStart")
                .split(" ; ")
                .find_map(|field| field.trim_start_matches("{ ").strip_prefix(name))
        };
        let arguments = field("argv[]=").unwrap_or_default().split(' ').skip(1);
        let mut words: Vec<_> = field("path=").into_iter().chain(arguments).collect();

        if let ["/bin/sh", LAUNCH, _, ..] = words[..] {
            words.drain(..3);
        }
        if let ([program, "exec", ..], Some(end)) =
            (&words[..], words.iter().position(|word| *word == "--"))
            && program.ends_with("hushwire")
        {
            words.drain(..=end);
        }
        words
    }

    /// Returns the operator's files that determine the service's command: unit, drop-ins,
    /// environment files, script and `@file`.
    pub(crate) fn files(&self) -> Vec<PathBuf> {
        let units = self.0.values("FragmentPath").chain(self.get("DropInPaths").split_whitespace());

        let command = self.command();
        let is_script = |word: &&str| {
            word.ends_with(".sh")
                || read_text(Path::new(word)).is_some_and(|text| text.starts_with("#!"))
        };
        let scripts =
            command.iter().copied().filter(|word| word.starts_with('/')).filter(is_script);
        let included = command.iter().filter_map(|word| word.strip_prefix('@'));

        let is_ours = |path: &&str| path.starts_with("/run/systemd/generator") || *path == LAUNCH;
        units
            .chain(self.environment_files())
            .chain(scripts)
            .chain(included)
            .filter(|path| !is_ours(path))
            .map(PathBuf::from)
            .collect()
    }

    /// Returns the lines of [`Self::files`], except for comments.
    pub(crate) fn lines(&self) -> Vec<Line> {
        let mut lines = Vec::new();
        for file in self.files() {
            // systemd allows an environment file to be missing.
            let Some(text) = read_text(&file) else { continue };
            for (line, number) in text.lines().map(str::trim).zip(1..) {
                if !settings::is_comment(line) {
                    let text = line.replace(char::is_control, " ");
                    lines.push(Line { file: file.clone(), number, text });
                }
            }
        }
        lines
    }

    /// Returns the first address flag in the service's files, and the line that contains it.
    pub(crate) fn address_flag(&self) -> Option<(&'static str, Line)> {
        self.lines().into_iter().find_map(|line| Some((address_flag_in(&line.text)?, line)))
    }

    /// Returns the line in which a wrapper seems to start Alertmanager, and the position of its
    /// binary there.
    pub(crate) fn wrapper_line(&self) -> Option<(Line, usize)> {
        self.lines()
            .into_iter()
            .rev()
            .find_map(|line| binary_in_line(&line.text).map(|at| (line, at)))
    }

    /// Returns the service's running Alertmanager.
    pub(crate) fn process(&self) -> Option<Process> {
        let main =
            self.get("MainPID").parse().ok().filter(|pid| *pid != 0).map(|pid| Process { pid });
        let mut all =
            discover::processes().filter(|process| process.unit().as_deref() == Some(self.name()));

        // Alertmanager's binary may have any name, so also accept the main process if it runs the
        // binary from `ExecStart`.
        let is_binary = |process: &Process| {
            self.binary().is_some_and(|path| path.rsplit('/').next() == Some(&process.name()))
        };
        all.find(|process| {
            process.is_alertmanager() || Some(*process) == main && is_binary(process)
        })
    }

    /// Returns the process that runs Alertmanager's binary, which may be a child of the launcher.
    pub(crate) fn alertmanager(&self) -> Option<Process> {
        self.process()?.find_alertmanager()
    }

    /// Returns the cluster label of the service's Alertmanager, running or not. The result is empty
    /// if there is no label, or if the service is stopped and only its wrapper knows the flags.
    pub(crate) fn cluster_label(&self) -> String {
        match self.alertmanager() {
            Some(process) => process.flags().label(),
            None => Flags::parse(&self.next_arguments().unwrap_or_default()).label(),
        }
    }

    /// Returns Alertmanager's own error message if it runs now, but would fail to restart.
    /// `has_cluster` says whether to try it with clustering enabled.
    pub(crate) fn restart_error(&self, has_cluster: bool) -> Option<String> {
        rehearsal::start_error(self.process()?, self.next_arguments().as_deref(), has_cluster)
    }

    /// Writes the service's record, or deletes it if `mode` is `None`. This takes effect with a
    /// `daemon-reload`.
    pub(crate) fn set_mode(&self, mode: Option<Mode<'_>>) -> io::Result<()> {
        self.write_record(self.record_for(mode)?.as_deref())
    }

    /// Returns the text of the service's record for a mode.
    pub(crate) fn record_for(&self, mode: Option<Mode<'_>>) -> io::Result<Option<String>> {
        let aliases =
            self.get("Names").split(' ').filter(|name| *name != self.name()).map(str::to_owned);
        let template = self.name().split_once('@').map(|(prefix, _)| format!("{prefix}@.service"));
        let names: Vec<_> = aliases.chain(template).collect();
        mode.map(|mode| mode.render(&names)).transpose()
    }

    /// Writes the text of a record, or deletes it.
    pub(crate) fn write_record(&self, text: Option<&str>) -> io::Result<()> {
        match text {
            Some(text) => record::write(self.name(), text),
            None => {
                record::delete(self.name(), || Self::all().iter().any(Self::calls_launch_script))
            }
        }
    }

    /// Restarts the service, even if it has hit systemd's start limit.
    pub(crate) fn restart(&self) -> io::Result<()> {
        // This fails for a unit that is not loaded, which has no failure to reset.
        let _ = systemctl(&["reset-failed", "--", self.name()]);
        systemctl(&["restart", "--", self.name()]).map(drop)
    }

    fn environment_files(&self) -> impl Iterator<Item = &str> {
        self.0.values("EnvironmentFiles").filter_map(|line| Some(line.rsplit_once(" (")?.0))
    }

    fn get(&self, property: &'static str) -> &str {
        self.0.values(property).next().unwrap_or_default()
    }
}

/// Returns the names of the services that may run an Alertmanager, from unit files, processes and
/// records.
fn candidate_units() -> BTreeSet<String> {
    let mut names = BTreeSet::new();

    // Not every distribution has each directory.
    for entry in UNIT_DIRECTORIES.iter().flat_map(fs::read_dir).flatten().flatten() {
        let path = entry.path();
        // Consider every unit in `/etc`, because the operator's own units may call a wrapper of any
        // name.
        let is_candidate = path.starts_with("/etc")
            || read_text(&path).is_some_and(|text| text.contains("alertmanager"));
        if is_candidate && let Ok(name) = entry.file_name().into_string() {
            names.insert(name);
        }
    }

    // Ask systemd too, because instances of a template have no file. Ignore errors: if systemd does
    // not respond, no service can be loaded anyway.
    let list = ["list-units", "--all", "--plain", "--no-legend", "*alertmanager*"];
    for line in systemctl(&list).unwrap_or_default().lines() {
        names.extend(line.split_whitespace().next().map(str::to_owned));
    }

    names.extend(discover::alertmanagers().filter_map(|process| process.unit()));
    names.extend(record::units());
    names.retain(|name| name.ends_with(".service") && !name.starts_with("hushwire"));
    names
}

/// Returns the text of a regular file; `None` for any other file type, or on a read error.
fn read_text(path: &Path) -> Option<String> {
    if !path.is_file() {
        return None;
    }
    let bytes = file::read(path, file::MAX_LEN).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
