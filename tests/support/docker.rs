//! Docker in a machine: a dockerd with its own data, sockets and networks, and images made of local
//! files.
//!
//! ```text
//!   machine (network and mount namespace, /run is its own)
//!   +------------------------------------------------------------------+
//!   |  eth0 (if the lab gave it one)        docker0 172.17.0.1/16      |
//!   |  dockerd: /run/docker.sock               |                       |
//!   |                                  containers 172.17.0.2 ...       |
//!   +------------------------------------------------------------------+
//! ```
//!
//! A shell runs dockerd and reads commands from the test through a pipe. When the pipe closes, the
//! shell ends dockerd and its remaining containers, also after the test was killed. iptables rules,
//! bridges and sockets disappear with the namespaces of the machine.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Output, Stdio};

use super::machine::Machine;
use super::process::{need, succeed};
use super::{Scratch, seconds, wait_for};

/// The image that [`Docker::alertmanager_image`] makes.
pub(crate) const ALERTMANAGER: &str = "alertmanager";

/// Runs dockerd: `$1` is its directory, the rest are its options. The shell reads the commands
/// start, stop and kill, and repeats each when it is done. `/etc/docker` is empty, so that the
/// host's settings have no effect.
const SHELL: &str = r#"
directory=$1; shift
group=${directory##*/}
mkdir -p /etc/docker && mount -t tmpfs docker /etc/docker
if ! grep -q ' /sys/fs/cgroup' /proc/mounts; then mount -t cgroup2 docker /sys/fs/cgroup; fi
daemon=
end() { if [ "$daemon" ]; then kill "-$1" $daemon; wait $daemon 2>/dev/null; daemon=; fi; }
while read -r word; do
  case $word in
    start)
      dockerd --host unix:///run/docker.sock --data-root "$directory/data" --pidfile "$directory/pid" \
        --cgroup-parent "/$group" --shutdown-timeout 5 "$@" </dev/null >>"$directory/log" 2>&1 &
      daemon=$!;;
    stop) end TERM;;
    # dockerd takes a containerd that is a zombie for one that runs.
    kill) end KILL; rm -f "$directory/pid" /run/docker/containerd/containerd.pid;;
  esac
  echo "$word"
done
end TERM
exec 2>/dev/null
kill -KILL $(cat /dev/null $(find /sys/fs/cgroup -path "*/$group/*" -name cgroup.procs))
# The processes of containerd share the mount namespace of this shell.
for process in /proc/[0-9]*; do
  if [ "$process/ns/mnt" -ef /proc/$$/ns/mnt ] && [ "$process" != /proc/$$ ] &&
    grep -q /run/docker/containerd "$process/cmdline"
  then kill -KILL "${process#/proc/}"; fi
done
# A control group can be removed once its last process has ended.
for round in 1 2 3 4 5 6 7 8 9 10; do
  find /sys/fs/cgroup -depth -type d \( -path "*/$group" -o -path "*/$group/*" \) -exec rmdir {} + && break
  sleep 0.1
done
"#;

/// Docker in a machine.
pub(crate) struct Docker<'lab> {
    machine: &'lab Machine,
    shell: Child,
    /// dockerd ends when this pipe closes.
    words: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
    /// Dropped last: dockerd uses it until it ends.
    scratch: Scratch,
}

impl<'lab> Docker<'lab> {
    /// Starts dockerd with further options, such as `--live-restore`, and waits until it answers.
    #[track_caller]
    pub(crate) fn start(machine: &'lab Machine, options: &[&str]) -> Self {
        for program in ["dockerd", "docker", "iptables", "tar", "ldd"] {
            need(program);
        }
        assert!(is_root(), "Docker needs root, and not that of a user namespace");
        let scratch = Scratch::new("docker");
        // Not with `setpriv --pdeathsig`: the shell must outlive a test that is killed.
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", machine.pid()));
        command.args(["--net", "--mount", "--", "sh", "-c", SHELL, "docker"]);
        command.arg(scratch.path()).args(options);
        let spawned = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut shell = spawned.expect("cannot start nsenter");
        let words = shell.stdin.take();
        let answers = BufReader::new(shell.stdout.take().expect("stdout is a pipe"));
        let mut this = Self { machine, shell, words, answers, scratch };
        this.start_again();
        println!("Docker {}", this.cli(&["version", "--format", "{{.Server.Version}}"]));
        this
    }

    /// Starts dockerd after [`Docker::stop`] or [`Docker::kill`], and waits until it answers.
    #[track_caller]
    pub(crate) fn start_again(&mut self) {
        self.request("start");
        let what = format!("Docker on {} to answer", self.machine.name);
        wait_for(&what, seconds(30), || self.attempt(&["version"]).status.success().then_some(()));
    }

    /// Ends dockerd as a service manager does, and waits. Without `--live-restore` its containers
    /// end as well.
    pub(crate) fn stop(&mut self) {
        self.request("stop");
    }

    /// Kills dockerd; its containers keep running.
    pub(crate) fn kill(&mut self) {
        self.request("kill");
    }

    fn request(&mut self, word: &str) {
        let words = self.words.as_mut().expect("open until the drop");
        writeln!(words, "{word}").expect("the shell of dockerd is gone");
        let mut answer = String::new();
        let _ = self.answers.read_line(&mut answer);
        assert_eq!(answer.trim(), word, "the shell of dockerd ended:\n{}", self.log());
    }

    /// Returns the machine that runs this Docker.
    pub(crate) fn machine(&self) -> &'lab Machine {
        self.machine
    }

    /// Runs `docker` and returns its trimmed output; panics unless it succeeds.
    #[track_caller]
    pub(crate) fn cli(&self, arguments: &[&str]) -> String {
        self.machine.run("docker", &Self::arguments(arguments)).trim().to_owned()
    }

    /// Runs `docker` and returns its exit status and output.
    #[track_caller]
    pub(crate) fn attempt(&self, arguments: &[&str]) -> Output {
        self.machine.attempt("docker", &Self::arguments(arguments))
    }

    fn arguments<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
        [&["--host", "unix:///run/docker.sock"], arguments].concat()
    }

    /// Makes an image of local files, given as pairs of source and target, with the libraries of
    /// programs. `changes` are lines of a Dockerfile, such as `ENTRYPOINT ["/bin/alertmanager"]`.
    #[track_caller]
    pub(crate) fn image(&self, name: &str, files: &[(&Path, &str)], changes: &[&str]) {
        let scratch = Scratch::new("image");
        let root = scratch.path().join("root");
        for (from, to) in files {
            copy(from, &root.join(to.trim_start_matches('/')));
            for library in libraries(from) {
                let inside = library.to_str().expect("a path of ASCII").trim_start_matches('/');
                copy(&library, &root.join(inside));
            }
        }
        let tar = scratch.path().join("image.tar");
        let (tar, root) = (tar.display().to_string(), root.display().to_string());
        succeed(Command::new("tar").args([
            "-C",
            &root,
            "--owner=0",
            "--group=0",
            "-cf",
            &tar,
            ".",
        ]));
        let mut arguments = vec!["import"];
        arguments.extend(changes.iter().flat_map(|&change| ["--change", change]));
        arguments.extend([tar.as_str(), name]);
        self.cli(&arguments);
    }

    /// Makes the image [`ALERTMANAGER`]: Debian's program in the layout and with the defaults of
    /// the official image.
    #[track_caller]
    pub(crate) fn alertmanager_image(&self) {
        let scratch = Scratch::new("alertmanager");
        let file = scratch.path().join("alertmanager.yml");
        fs::write(&file, super::alertmanager::CONFIGURATION).expect("cannot write a file");
        // The official image's data directory belongs to its user.
        let data = scratch.path().join("data");
        fs::create_dir(&data).expect("cannot make a directory");
        fs::set_permissions(&data, fs::Permissions::from_mode(0o777))
            .expect("cannot change a mode");
        let templates = "/usr/share/prometheus/alertmanager";
        let mut files = vec![
            (need("prometheus-alertmanager"), "/bin/alertmanager".to_owned()),
            (file, "/etc/alertmanager/alertmanager.yml".to_owned()),
            (data, "/alertmanager".to_owned()),
        ];
        for template in ["default.tmpl", "email.tmpl"] {
            let path = format!("{templates}/{template}");
            files.push((PathBuf::from(&path), path));
        }
        let files: Vec<_> = files.iter().map(|(from, to)| (from.as_path(), to.as_str())).collect();
        let changes = [
            "ENTRYPOINT [\"/bin/alertmanager\"]",
            "CMD [\"--config.file=/etc/alertmanager/alertmanager.yml\", \"--storage.path=/alertmanager\"]",
            "USER 65534",
            "VOLUME /alertmanager",
            "WORKDIR /alertmanager",
            "EXPOSE 9093",
        ];
        self.image(ALERTMANAGER, &files, &changes);
    }

    /// Makes an image of hushwire, as podman does of config/docker/Dockerfile: without the health
    /// check.
    #[track_caller]
    pub(crate) fn hushwire_image(&self, name: &str) {
        let changes = ["ENTRYPOINT [\"/hushwire\"]", "CMD [\"up\"]"];
        self.image(name, &[(Path::new(static_binary()), "/hushwire")], &changes);
    }

    /// Runs Alertmanager in a container in the background. `options` are for `docker run`.
    #[track_caller]
    pub(crate) fn run_alertmanager(&self, name: &str, options: &[&str], flags: &[String]) {
        let mut arguments = vec!["run", "--detach", "--name", name];
        arguments.extend_from_slice(options);
        arguments.extend([ALERTMANAGER, "--config.file=/etc/alertmanager/alertmanager.yml"]);
        arguments.extend(["--storage.path=/alertmanager/data", "--log.level=debug"]);
        arguments.extend(flags.iter().map(String::as_str));
        self.cli(&arguments);
    }

    /// Returns a field of `docker inspect`, named by a Go template such as `{{.State.Pid}}`.
    #[track_caller]
    pub(crate) fn inspect(&self, container: &str, template: &str) -> String {
        self.cli(&["inspect", "--format", template, container])
    }

    /// Returns the process id of a container's first process; none if the container does not run.
    #[track_caller]
    pub(crate) fn pid(&self, container: &str) -> Option<u32> {
        let pid = self.inspect(container, "{{.State.Pid}}").parse().expect("a number");
        (pid != 0).then_some(pid)
    }

    /// Returns the output of a container.
    pub(crate) fn logs(&self, container: &str) -> String {
        let output = self.attempt(&["logs", container]);
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        text(&output.stdout) + &text(&output.stderr)
    }

    /// Runs a program of the machine inside a container's network namespace.
    #[track_caller]
    pub(crate) fn inside(&self, container: &str, program: &str, arguments: &[&str]) -> String {
        let pid = self.pid(container).unwrap_or_else(|| panic!("{container} does not run"));
        let net = format!("--net=/proc/{pid}/ns/net");
        self.machine.run("nsenter", &[&[net.as_str(), program], arguments].concat())
    }

    /// Returns the log of dockerd.
    fn log(&self) -> String {
        fs::read_to_string(self.scratch.path().join("log")).unwrap_or_default()
    }
}

impl Drop for Docker<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<_> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(20)..].join("\n  ");
            eprintln!("--- dockerd on {}, end of its log:\n  {tail}", self.machine.name);
            let names = self.attempt(&["ps", "--all", "--format", "{{.Names}}"]).stdout;
            for name in String::from_utf8_lossy(&names).lines() {
                let log = self.logs(name);
                let lines: Vec<_> = log.lines().collect();
                let tail = lines[lines.len().saturating_sub(20)..].join("\n  ");
                eprintln!("--- container {name}, end of its log:\n  {tail}");
            }
        }
        drop(self.words.take());
        let _ = self.shell.wait();
    }
}

/// Returns the path of the static binary, the only one that runs as the launcher in Alertmanager's
/// container.
pub(crate) fn static_binary() -> &'static str {
    let binary = concat!(env!("CARGO_MANIFEST_DIR"), "/target/image/hushwire");
    assert!(Path::new(binary).exists(), "run scripts/image.sh first");
    binary
}

/// Returns true for root outside of a user namespace.
fn is_root() -> bool {
    let users = fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
    nix::unistd::Uid::effective().is_root()
        && users.split_whitespace().nth(2).is_some_and(|count| count != "1")
}

/// Returns the libraries and the loader of a program; none for static programs and other files.
fn libraries(program: &Path) -> Vec<PathBuf> {
    let output = Command::new("ldd").arg(program).output().expect("cannot start ldd");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let words = text.split_whitespace().filter(|word| word.starts_with('/'));
    words.map(PathBuf::from).filter(|path| path.is_file() && path != program).collect()
}

/// Copies a file, or a directory without its contents.
fn copy(from: &Path, to: &Path) {
    let directory = to.parent().expect("a file is in a directory");
    fs::create_dir_all(directory).expect("cannot make a directory");
    let copied = if from.is_dir() { fs::create_dir(to) } else { fs::copy(from, to).map(drop) };
    copied.unwrap_or_else(|error| panic!("cannot copy {}: {error}", from.display()));
    // A container may run as any user.
    let mode = fs::metadata(from).expect("it was copied").permissions().mode() | 0o444;
    fs::set_permissions(to, fs::Permissions::from_mode(mode)).expect("cannot change a mode");
}
