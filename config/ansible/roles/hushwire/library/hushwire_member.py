"""Observes and moves the Alertmanager of one machine, which is a systemd service or a Docker container.

step=observe  changes nothing
step=prepare  installs or updates the launcher for a container, and tries the command that it will get
step=hold     stops it, and keeps a reboot or a restart policy from starting it
step=export   returns the state that a held member has saved
step=resume   starts a held member as it was, releases it, and waits for its API
step=attach   runs it through the launcher, on its current address and with the required peers
step=release  gives a held member its start at boot, or its restart policy, back

It reads Alertmanager's flags itself, because a preview runs on machines that have no hushwire yet.
A step that has begun also finishes when Ansible is interrupted, so a restart never ends with the stop.
"""

from __future__ import annotations

import base64
import contextlib
import http.client
import io
import json
import os
import re
import signal
import socket
import tarfile
import tempfile
import time
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule

STEPS = ["observe", "prepare", "hold", "export", "resume", "attach", "release"]
# Exists while the member is held, and has its restart policy, or whether its unit was enabled.
HELD = Path("/var/lib/hushwire-held")
# Is written just before a member stops, and has its storage path, which only a running Alertmanager shows.
STOPPED = Path("/var/lib/hushwire-stopped")
STATE_FILES = ("silences", "nflog")
DEBIAN_STORAGE = "/var/lib/prometheus/alertmanager"
DEBIAN_DEFAULTS = Path("/etc/default/prometheus-alertmanager")
LAUNCHER = Path("/opt/hushwire/hushwire")
# Alertmanager's binary, in any directory, and perhaps with a version or a platform in its name.
BINARY = r"(?!-)[\w./-]*alertmanager(?:[-_.](?:v?\d|linux|bin)[\w.-]*)?"
LISTEN = "--cluster.listen-address"
TLS = "--cluster.tls-config"
TLS_IN_TEXT = TLS + r"""[= ](\\?['"]\S+?['"]|[^\s'"]*)"""
TRIAL_TIMEOUT = 60
START_TIMEOUT = 100


class Failure(Exception):
    pass


def flag(words: list[str], name: str, default: str) -> str:
    """Returns the value of a flag, in either spelling."""
    for word, following in zip(words, [*words[1:], ""]):
        if word == name:
            return following
        if word.startswith(name + "="):
            return word[len(name) + 1 :]
    return default


def peer_flags(words: list[str]) -> list[str]:
    """Returns the addresses that Alertmanager dials, in the launcher's spelling."""
    return [word.partition("=")[2] for word in words if word.startswith("--cluster.peer=")]


def without_tls(words: list[str]) -> list[str]:
    kept = [word for before, word in zip(["", *words], words) if before != TLS and not word.startswith(TLS)]
    return [re.sub(TLS_IN_TEXT, "", word) for word in kept]


def around_binary(words: list[str], launcher: list[str], flags: list[str]) -> list[str]:
    """Returns the words with the launcher before Alertmanager's binary and the flags after it, if they show it."""
    for at, (before, word, following) in enumerate(zip(["", *words], words, [*words[1:], "--end"])):
        # A directory or a user can have the same name, as in `--storage.path /alertmanager`.
        is_value = re.fullmatch(r"--\w+\.[^=]+", before)
        if re.fullmatch(BINARY, word) and re.match(r"--\w|@", following) and not is_value:
            return [*words[:at], *launcher, word, *flags, *words[at + 1 :]]
        line = re.sub(rf"(?<![\w-])exec\s+({BINARY})(?!\S)", " ".join(["exec", *launcher, r"\1", *flags]), word)
        if line != word:
            return [*words[:at], line, *words[at + 1 :]]
    return words


def is_any_alertmanager_running() -> bool:
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if re.match(BINARY + "\0", path.read_text(errors="replace")):
                return True
    return False


def port_of(words: list[str], name: str, default: str) -> str:
    return flag(words, name, default).rpartition(":")[2]


class Process:
    """The Alertmanager at or below a main process, which may be the launcher, an init or a script."""

    def __init__(self, main: int) -> None:
        self.pid = main
        self.words: list[str] = []
        self.uid: int | None = None
        self.is_launched = False
        self.family = [main] if main else []
        for pid in self.family:
            # A process can exit at any time.
            with contextlib.suppress(OSError):
                words = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
                if pid == main or "alertmanager" in os.path.basename(words[0]):
                    self.pid, self.words = pid, words
                    self.uid = Path(f"/proc/{pid}").stat().st_uid
                    self.is_launched = b"HUSHWIRE_EXEC=overlay" in Path(f"/proc/{pid}/environ").read_bytes()
                for children in Path(f"/proc/{pid}/task").glob("*/children"):
                    self.family += map(int, children.read_text().split())


class Member:
    """What a service and a container have in common."""

    exists = False
    # The name that hushwire's commands take.
    target = ""
    is_on_host_network = True
    # The changes that the file which created a replaced container needs.
    changes: dict[str, Any] | None = None

    def __init__(self, module: AnsibleModule) -> None:
        self.module = module
        self.address: str = module.params["member"]["address"].partition("/")[0]
        self.flags: str = module.params["member"]["flags"]
        self.required_peers: list[str] = module.params["required_peers"]
        # Only the remaining member of a switch gets this: the files that another one has saved, in Base64.
        self.spare: dict[str, str] | None = module.params.get("spare")

    def run(self, *command: str, check: bool = True) -> str:
        status, output, errors = self.module.run_command(list(command), expand_user_and_vars=False)
        if check and status != 0:
            raise Failure(f"{' '.join(command)}: {errors or output}")
        return str(output).strip()

    def state(self, process: Process) -> str:
        if not process.pid:
            return "stopped" if self.exists else "absent"
        host = flag(process.words, LISTEN, "").rpartition(":")[0].strip("[]")
        return "overlay" if process.is_launched or host == self.address else "outside"

    def is_current(self, process: Process) -> bool:
        """Returns true if it needs no restart. Other peers may come and go: a new member dials the old ones."""
        listen = flag(process.words, LISTEN, "")
        has_peers = set(self.required_peers) <= set(peer_flags(process.words))
        return process.is_launched and listen == flag(self.flags.split(), LISTEN, listen) and has_peers

    def is_port_taken(self, process: Process) -> bool:
        """Returns true if another program listens on the overlay's gossip port, on all addresses."""
        port = port_of(self.flags.split(), LISTEN, "")
        if not port or not self.is_on_host_network or self.state(process) == "overlay":
            return False
        sockets = self.run("ss", "-Hlntup", f"sport = :{port}")
        owners = re.findall(rf"\s(?:\*|0\.0\.0\.0|\[::\]):{port}\s.*?pid=(\d+)", sockets)
        return any(int(pid) not in process.family for pid in owners)

    def remember(self, value: str) -> None:
        if not HELD.exists():
            HELD.write_text(value)

    def process(self) -> Process:
        raise NotImplementedError

    def comes_up(self, needs_launcher: bool) -> bool:
        """Returns true once Alertmanager's API answers. A container can be up while its script hangs."""
        end = time.monotonic() + START_TIMEOUT
        process = self.process()
        while process.pid and time.monotonic() < end:
            ready = ["hushwire", "wait", "--ready", f"--member={self.target}", "--timeout=1"]
            if self.run(*ready, check=False) and (self.process().is_launched or not needs_launcher):
                return True
            time.sleep(0.5)
            process = self.process()
        return False

    def host(self) -> str:
        return "localhost"

    def needs_interface(self) -> bool:
        """Returns true if the interface has yet to move into a container, or back to the host."""
        return bool(self.stale_container())

    def netns(self) -> dict[str, Any]:
        """Returns the namespace that gets the interface; empty without one, and without a valid shared file."""
        if not self.module.get_bin_path("hushwire"):
            return {}
        report = self.run("hushwire", "check", "--json", "--no-member", check=False)
        return dict(json.loads(report or "{}").get("netns") or {})

    def stale_container(self) -> str:
        """Returns the container that hushwire still follows, although the member is on the host network."""
        netns = self.netns() if self.is_on_host_network else {}
        return str(netns["value"]) if netns.get("is_own") and netns["value"].startswith("docker:") else ""

    def return_interface(self, container: str) -> None:
        """Returns the interface to the host, and takes away the privileges that a container needed."""
        self.run("hushwire", "detach", container)
        # That stops hushwire if `attach` had started it.
        self.run("systemctl", "enable", "--now", "hushwire")
        self.run("hushwire", "wait", "--timeout", "30")

    def exit_status(self) -> int:
        """Returns that of a container. systemd signals every process of a service, so a shell does no harm there."""
        return 0

    def install_launcher(self) -> bool:
        """Returns true if the copy was missing or outdated."""
        before = LAUNCHER.read_bytes() if LAUNCHER.exists() else None
        self.run("hushwire", "install-launcher", str(LAUNCHER.parent))
        return LAUNCHER.read_bytes() != before

    def read(self, path: Path) -> tuple[float, bytes]:
        """Returns the modification time and the content of one of Alertmanager's files; the time 0 if it is missing."""
        try:
            with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
                return os.fstat(file.fileno()).st_mtime, file.read()
        except FileNotFoundError:
            return 0, b""

    def write(self, path: Path, content: bytes) -> None:
        with tempfile.NamedTemporaryFile(dir=path.parent, delete=False) as file:
            file.write(content)
            os.fchmod(file.fileno(), 0o644)
        os.replace(file.name, path)

    def note_stop(self, process: Process) -> None:
        if process.words:
            is_debians = os.path.basename(process.words[0]) == DEBIAN_DEFAULTS.name
            storage = flag(process.words, "--storage.path", DEBIAN_STORAGE if is_debians else "data")
            STOPPED.write_text(os.path.join(os.readlink(f"/proc/{process.pid}/cwd"), storage))

    def saved(self) -> dict[str, str]:
        """Returns the state files that are newer than the stop, in Base64."""
        if not STOPPED.exists():
            return {}
        # Docker reports whole seconds.
        stop = int(STOPPED.stat().st_mtime)
        files = {name: self.read(Path(STOPPED.read_text(), name)) for name in STATE_FILES}
        return {name: base64.b64encode(content).decode() for name, (at, content) in files.items() if at >= stop}

    def unsaved(self) -> list[str]:
        return sorted(set(STATE_FILES) - set(self.saved())) if STOPPED.exists() else []

    def recover(self, unsaved: list[str]) -> None:
        """Gives the stopped member the spare copies of these files. It must start in any case, since no other runs."""
        self.append_spare(unsaved)
        self.warn_unsaved(unsaved)

    def append_spare(self, names: list[str]) -> None:
        for name, content in (self.spare or {}).items():
            if name in names:
                # Such a file is a sequence of records, in which a later one replaces an earlier one.
                path = Path(STOPPED.read_text(), name)
                self.write(path, self.read(path)[1] + base64.b64decode(content))

    def warn_unsaved(self, unsaved: list[str]) -> None:
        for name in unsaved:
            if self.spare and name in self.spare:
                effect = "It got the copy of a member that had stopped before it, which lacks any later change."
            elif name == "silences":
                effect = "Restore them with `amtool silence import /var/lib/hushwire-silences.json`."
            else:
                effect = "Firing alerts may page again."
            self.module.warn(f"The remaining Alertmanager has not saved its {name}. {effect}")


class Service(Member):
    def __init__(self, module: AnsibleModule) -> None:
        super().__init__(module)
        self.name: str = module.params["member"]["unit"]
        self.target = self.name
        self.exists = self.show("LoadState") == "loaded"

    def show(self, key: str) -> str:
        return self.run("systemctl", "show", "--value", "--property", key, self.name)

    def process(self) -> Process:
        return Process(int(self.show("MainPID")))

    def obstacle(self) -> str:
        container = self.stale_container()
        if container and self.run("systemctl", "is-active", "hushwire", check=False) == "active":
            status = self.run("hushwire", "status", "--json", check=False)
            if not status:
                return f"hushwire does not answer, so {container} may still run. Run `hushwire doctor`."
            if json.loads(status)["interface"]["attached"]:
                return f"The container {container} still runs. Set hushwire_container, or remove that container."
        if self.state(self.process()) != "overlay" and TLS in self.show("ExecStart") + self.show("Environment"):
            return f"Remove {TLS} from the unit {self.name}, and run `systemctl daemon-reload`, but do not restart it."
        return ""

    def hold(self) -> None:
        self.remember(self.show("UnitFileState"))
        self.run("systemctl", "disable", "--now", self.name)

    def start(self) -> None:
        self.run("systemctl", "start", self.name)

    def release(self) -> None:
        if HELD.read_text() == "enabled":
            self.run("systemctl", "enable", self.name)

    def attach(self) -> None:
        process = self.process()
        if self.state(process) == "outside" or HELD.exists():
            self.remove_tls()
        # Behind TLS, `attach` cannot see that the other members have stopped.
        is_hidden = self.state(process) == "outside" and flag(process.words, TLS, "")
        is_remaining = self.spare is not None and self.state(process) == "outside"
        if is_remaining:
            self.prepare_unsaved_stop(process)
        self.run("hushwire", "attach", self.name, "--alert-resend=0", *(["--force"] if is_hidden else []))
        if is_remaining:
            self.warn_unsaved(self.unsaved())
        if not self.is_current(self.process()):
            self.run("systemctl", "restart", self.name)

    def prepare_unsaved_stop(self, process: Process) -> None:
        """Puts the spare copies in place beforehand, since `attach` restarts in one step. A good stop replaces them."""
        self.note_stop(process)
        self.append_spare(list(STATE_FILES))
        # They must be older than the stop, in whole seconds.
        time.sleep(1.1)
        self.note_stop(process)

    def remove_tls(self) -> None:
        if self.name.startswith(DEBIAN_DEFAULTS.name) and DEBIAN_DEFAULTS.exists():
            text, count = re.subn(TLS_IN_TEXT, "", DEBIAN_DEFAULTS.read_text())
            if count:
                self.module.backup_local(str(DEBIAN_DEFAULTS))
                DEBIAN_DEFAULTS.write_text(text)


class MissingContainer(Member):
    """The member of a new machine, whose task can create the container only once the launcher is there."""

    def process(self) -> Process:
        return Process(0)

    def obstacle(self) -> str:
        return ""


class Container(Member):
    def __init__(self, module: AnsibleModule) -> None:
        super().__init__(module)
        self.name: str = module.params["member"]["container"]
        self.target = f"docker:{self.name}"
        self.old = self.inspect()
        self.exists = True
        self.is_on_host_network = self.old["HostConfig"]["NetworkMode"] == "host"
        self.own_entrypoint: list[str] = module.params["member"]["entrypoint"]
        process = self.process()
        line = " ".join([self.old["Path"], *self.old["Args"]])
        # Only a running Alertmanager shows the flags that a script gives it.
        self.command = process.words or [word.strip("'\"") for word in line.split()]
        self.is_migrating = bool(flag(line.split(), "--migrate", ""))
        has_own_entrypoint = bool(self.own_entrypoint) and self.own_entrypoint == self.old["Config"]["Entrypoint"]
        self.has_launcher = process.is_launched or has_own_entrypoint or bool(re.search(r"hushwire\s+exec\s", line))

    def inspect(self) -> dict[str, Any]:
        return dict(json.loads(self.run("docker", "container", "inspect", self.name))[0])

    def process(self) -> Process:
        return Process(self.inspect()["State"]["Pid"])

    def host(self) -> str:
        networks = self.inspect()["NetworkSettings"]["Networks"].values()
        addresses = [network["IPAddress"] for network in networks if network["IPAddress"] not in ("", self.address)]
        return str(addresses[0]) if addresses else "localhost"

    def exit_status(self) -> int:
        return int(self.inspect()["State"]["ExitCode"])

    def read(self, path: Path) -> tuple[float, bytes]:
        # The volume of a stopped container need not be mounted on the host.
        copy = ["docker", "cp", f"{self.name}:{path}", "-"]
        status, output, _ = self.module.run_command(copy, encoding=None, expand_user_and_vars=False)
        if status != 0:
            return 0, b""
        with tarfile.open(fileobj=io.BytesIO(output)) as archive:
            entry = archive.getmembers()[0]
            file = archive.extractfile(entry) if entry.isfile() else None
            return (entry.mtime, file.read()) if file else (0, b"")

    def write(self, path: Path, content: bytes) -> None:
        with tempfile.TemporaryDirectory() as directory:
            super().write(Path(directory, path.name), content)
            self.run("docker", "cp", f"{directory}/{path.name}", f"{self.name}:{path.parent}")

    def needs_interface(self) -> bool:
        return self.needs_netns() or super().needs_interface()

    def needs_netns(self) -> bool:
        """Returns false if the shared file selects the container."""
        return self.lacks_overlay() and bool(self.netns().get("is_own", True))

    def lacks_overlay(self) -> bool:
        return not self.is_on_host_network and self.state(self.process()) != "overlay"

    def obstacle(self) -> str:
        """Returns why a copy of the container would lose something, if it needs one."""
        if self.has_launcher and self.is_migrating:
            return f"{self.name} runs with --migrate, so finish that migration first."
        if self.has_launcher:
            return ""
        host = self.old["HostConfig"]
        storage = self.unmounted("--storage.path", "data")
        config = self.unmounted("--config.file", "alertmanager.yml")
        if host["AutoRemove"]:
            return f"Docker would delete {self.name} when it stops, because it runs with --rm."
        if host["NetworkMode"].startswith(("container:", "none")):
            return f"{self.name} has no network of its own, so it needs hushwire as a sidecar."
        if self.new_command() == self.old_command():
            return (
                f"{self.name} starts with {self.old['Path']}, which hides Alertmanager from the launcher. "
                "Try playbook.yml instead. If that refuses these members too: "
                "in a shell line, put `exec` before the binary, and deploy that to one member at a time. "
                "For a script, set hushwire_entrypoint to one that starts Alertmanager through the launcher."
            )
        # A held member was checked while it ran, and showed all of its flags.
        if storage and not HELD.exists():
            return f"{self.name} would lose its silences, because {storage} is on no volume."
        # Any other entrypoint may write the file at each start.
        if re.fullmatch(BINARY, self.old["Path"]) and config in self.run("docker", "diff", self.name).split():
            return f"{self.name} would lose {config}, which is neither in its image nor on a volume."
        uid = self.process().uid
        if uid is not None and self.escapes_strict(uid):
            return f"{self.name} runs Alertmanager as uid {uid}, so hushwire_strict must include {uid}."
        return ""

    def escapes_strict(self, uid: int) -> bool:
        """Returns true if hushwire_strict names users, but not this one."""
        # It is a user, a list of users, or a boolean, each perhaps as a string. 0 is root's uid.
        strict = self.module.params["member"]["strict"]
        users = [] if strict is None else re.findall(r"[\w.@$-]+", str(strict).lower())
        name = self.run("id", "--name", "--user", str(uid), check=False).lower()
        return bool(users) and {str(uid), name, "true", "false"}.isdisjoint(users)

    def old_command(self) -> dict[str, list[str]]:
        """Returns the entrypoint and the command, without the TLS of a cluster outside the overlay."""
        parts = {key: self.old["Config"][key] or [] for key in ("Entrypoint", "Cmd")}
        return parts if self.state(self.process()) == "overlay" else {key: without_tls(parts[key]) for key in parts}

    def new_command(self, is_trial: bool = False) -> dict[str, list[str]]:
        """Returns the entrypoint and the command of the copy. The launcher goes into the one that has the binary."""
        parts = self.old_command()
        flags = ["--version"] if is_trial else []
        if self.has_launcher or self.own_entrypoint:
            return {"Entrypoint": self.own_entrypoint or parts["Entrypoint"], "Cmd": parts["Cmd"] + flags}
        # At boot, Docker tells hushwire about the container only after it has started all others.
        wait = [] if is_trial or self.is_on_host_network else ["--wait=30"]
        # The command comes first: in `su-exec alertmanager`, an entrypoint ends with a user.
        for key in ("Cmd", "Entrypoint"):
            words = around_binary(parts[key], [str(LAUNCHER), "exec", *wait, "--"], flags)
            if words != parts[key]:
                return {**parts, key: words}
        return parts

    def prepare(self) -> bool:
        """Fails if the container would not come up on the overlay. Returns true if it has installed the launcher."""
        is_changed = (LAUNCHER.exists() or not self.has_launcher or not self.process().pid) and self.install_launcher()
        if not self.has_launcher:
            self.try_command()
        return is_changed

    def try_command(self) -> None:
        """Runs the copy's command with --version, which exits before Alertmanager opens its storage."""
        # It must take neither the ports, addresses and names of the running container, nor its traffic.
        config = {**self.copy_config(), **self.new_command(is_trial=True), "Labels": {}, "MacAddress": ""}
        config["HostConfig"].update(PortBindings={}, PublishAllPorts=False, RestartPolicy={"Name": "no"})
        networks = self.old["NetworkSettings"]["Networks"]
        trial = self.create("trial", config, {name: {} for name in networks})
        # After SIGKILL, an Alertmanager that never got the flag writes nothing either.
        start = ["timeout", "--signal=KILL", str(TRIAL_TIMEOUT), "docker", "start", "--attach", trial]
        status, output, errors = self.module.run_command(start)
        self.run("docker", "rm", "--force", trial)
        if status != 0 or ", version " not in output + errors:
            raise Failure(
                f"The new command of {self.name} does not print Alertmanager's version with --version. "
                f"No Alertmanager was changed. Its output: {(output + errors)[-1000:]}"
            )

    def unmounted(self, name: str, default: str) -> str:
        """Returns the path in a flag, unless it is on a volume."""
        path = Path("/", self.old["Config"]["WorkingDir"], flag(self.command, name, default))
        mounts = {Path(mount["Destination"]) for mount in self.old["Mounts"] if mount["Type"] != "tmpfs"}
        return "" if mounts & {path, *path.parents} else str(path)

    def hold(self) -> None:
        policy = self.old["HostConfig"]["RestartPolicy"]
        limit = f":{policy['MaximumRetryCount']}" if policy["MaximumRetryCount"] else ""
        self.remember((policy["Name"] or "no") + limit)
        self.run("docker", "update", "--restart=no", self.name)
        self.run("docker", "stop", "-t", "60", self.name)

    def start(self) -> None:
        self.run("docker", "start", self.name)

    def release(self) -> None:
        self.run("docker", "update", f"--restart={HELD.read_text()}", self.name)

    def attach(self) -> None:
        if self.needs_netns():
            self.follow()
        if not self.has_launcher:
            self.replace()
        elif not self.is_current(self.process()):
            try:
                self.stop()
            finally:
                self.start()
            self.wait_for_api()

    def stop(self) -> None:
        """Stops the container. If it is the remaining member, makes sure that its successor finds the state."""
        if self.spare is not None:
            self.note_stop(self.process())
        self.run("docker", "stop", "-t", "60", self.name)
        if self.spare is not None:
            self.recover(self.unsaved())

    def follow(self) -> None:
        """Makes hushwire put its interface into the container, or on the host if that has the host's network."""
        # The refusals are about a live cluster, whose other members the switch has stopped.
        self.run("hushwire", "attach", "--force", self.target)

    def return_interface(self, container: str) -> None:
        self.follow()

    def replace(self) -> None:
        """Replaces the container with a copy that has the launcher. If that does not come up, the old one returns."""
        old = self.old["Id"]
        self.install_launcher()
        config = self.copy_config()
        new = self.create("new", config, self.copy_networks())
        try:
            self.stop()
            self.run("docker", "rename", old, f"{self.name}-hushwire-old")
            self.run("docker", "rename", new, self.name)
            self.run("docker", "start", new)
            self.wait_for_api()
        except Failure as failure:
            log = self.module.run_command(["docker", "logs", "--tail=5", new])[2]
            self.run("docker", "rm", "--force", new)
            self.run("docker", "rename", old, self.name, check=False)
            if self.old["State"]["Running"]:
                self.run("docker", "start", old)
            raise Failure(f"{failure}\n{log}The old container is back.") from None
        self.run("docker", "rm", old)
        self.changes = self.differences(config)

    def differences(self, config: dict[str, Any]) -> dict[str, Any]:
        """Returns what the copy has changed, with the option names of docker_container."""
        old, new = self.old["HostConfig"], config["HostConfig"]
        changes = {
            "set entrypoint": config["Entrypoint"],
            # A new entrypoint drops the image's default command.
            "set command": config["Cmd"],
            "set stop_signal": config["StopSignal"],
            "set stop_timeout": config["StopTimeout"],
            "add to volumes": [bind for bind in new["Binds"] if bind not in (old["Binds"] or [])],
            "remove from ports": [port for port in old["PortBindings"] or {} if port not in new["PortBindings"]],
        }
        return {key: value for key, value in changes.items() if value}

    def copy_config(self) -> dict[str, Any]:
        config = {**self.old["Config"], **self.new_command(), "HostConfig": self.host_config()}
        # Alertmanager writes its silences when it stops.
        config.setdefault("StopTimeout", 30)
        # Without a stop signal, a reload by `docker kill --signal HUP` cancels the restart policy.
        config["StopSignal"] = config.get("StopSignal") or "SIGTERM"
        if config["Hostname"] == self.old["Id"][:12]:
            del config["Hostname"]
        # A later pull may have moved the tag.
        tagged = self.run("docker", "image", "inspect", "--format={{.Id}}", config["Image"], check=False)
        if tagged != self.old["Image"]:
            config["Image"] = self.old["Image"]
        return config

    def copy_networks(self) -> dict[str, Any]:
        short_id = self.old["Id"][:12]
        networks = {}
        for network, endpoint in self.old["NetworkSettings"]["Networks"].items():
            networks[network] = {key: endpoint.get(key) for key in ("IPAMConfig", "Links", "DriverOpts", "GwPriority")}
            networks[network]["Aliases"] = [alias for alias in endpoint["Aliases"] or [] if alias != short_id]
        return networks

    def create(self, purpose: str, config: dict[str, Any], networks: dict[str, Any]) -> str:
        """Creates a container beside the old one, and returns its ID."""
        name = f"{self.name}-hushwire-{purpose}"
        # Before version 25, Docker creates a container with only one network.
        mode = config["HostConfig"]["NetworkMode"]
        first = config["HostConfig"]["NetworkMode"] = mode if mode in networks else next(iter(networks), "none")
        config["NetworkingConfig"] = {"EndpointsConfig": {first: networks.get(first, {})}}
        # An earlier run may have left it.
        self.run("docker", "rm", "--force", name, check=False)
        new: str = json.loads(post(f"/containers/create?name={name}", config))["Id"]
        for network, endpoint in networks.items():
            if network != first:
                post(f"/networks/{network}/connect", {"Container": new, "EndpointConfig": endpoint})
        return new

    def host_config(self) -> dict[str, Any]:
        """Returns the options of the copy: the same volumes, also anonymous ones, and no published gossip port."""
        host: dict[str, Any] = {**self.old["HostConfig"], "VolumesFrom": None}
        mounts = host.get("Mounts") or []
        host["Mounts"] = [mount for mount in mounts if mount.get("Source") or mount["Type"] == "tmpfs"]
        host["Binds"] = [bind for bind in host["Binds"] or [] if ":" in bind]
        targets = [bind.split(":")[1] for bind in host["Binds"]] + [mount["Target"] for mount in host["Mounts"]]
        shared = [{"Source": path, "Destination": path, "RW": False} for path in ("/opt/hushwire", "/var/lib/hushwire")]
        for mount in self.old["Mounts"] + shared:
            source, target = mount.get("Name") or mount.get("Source"), mount["Destination"]
            if source and Path(target) not in map(Path, targets):
                host["Binds"].append(f"{source}:{target}:{'rw' if mount['RW'] else 'ro'}")
                targets.append(target)
        gossip = port_of(self.command, LISTEN, "9094")
        ports = host["PortBindings"] or {}
        host["PortBindings"] = {port: ports[port] for port in ports if port.partition("/")[0] != gossip}
        return host

    def wait_for_api(self) -> None:
        if not self.comes_up(needs_launcher=True):
            raise Failure(f"{self.name} does not come up on the overlay.")


def post(path: str, body: dict[str, Any]) -> bytes:
    """Sends a request to Docker, whose command line cannot copy a container."""
    with socket.socket(socket.AF_UNIX) as stream:
        stream.connect("/var/run/docker.sock")
        connection = http.client.HTTPConnection("docker")
        connection.sock = stream
        connection.request("POST", path, json.dumps(body), {"Content-Type": "application/json"})
        response = connection.getresponse()
        if response.status >= 300:
            raise Failure(f"Docker refuses {path}: {response.read().decode()}")
        return response.read()


def find_member(module: AnsibleModule) -> Service | Container | MissingContainer:
    if not module.params["member"]["container"]:
        return Service(module)
    try:
        return Container(module)
    except Failure as failure:
        # With a misspelled name, strict would cut a live cluster.
        if "no such container" not in str(failure).lower() or is_any_alertmanager_running():
            raise
        return MissingContainer(module)


def take_step(member: Service | Container | MissingContainer, step: str, is_dry_run: bool) -> bool:
    """Returns true if the step has changed something, or would."""
    if isinstance(member, MissingContainer):
        if step == "attach" and not is_dry_run:
            raise Failure("The container does not exist. Create it, and repeat the run.")
        return step == "prepare" and not is_dry_run and member.install_launcher()
    before = member.process()
    if step == "prepare":
        return isinstance(member, Container) and not is_dry_run and member.prepare()
    if step == "hold":
        is_due = member.exists and bool(before.pid or not HELD.exists())
        if member.exists and not is_dry_run:
            member.note_stop(before)
            member.hold()
        return is_due
    if step == "attach":
        if is_dry_run:
            return not member.is_current(before)
        needed_interface = member.needs_interface()
        stale_container = member.stale_container()
        if stale_container:
            member.return_interface(stale_container)
        try:
            member.attach()
        finally:
            member.run("rm", "-f", str(STOPPED))
        return needed_interface or member.process().pid != before.pid
    if step in ("resume", "release") and HELD.exists():
        if not is_dry_run:
            if step == "resume":
                member.start()
            member.release()
            member.run("rm", "-f", str(STOPPED), str(HELD))
        return True
    return False


def describe(member: Service | Container | MissingContainer) -> dict[str, Any]:
    process = member.process()
    host, _, port = flag(process.words, "--web.listen-address", ":9093").rpartition(":")
    prefix = re.sub(r"^\w+://[^/]*", "", flag(process.words, "--web.external-url", ""))
    prefix = "/" + flag(process.words, "--web.route-prefix", prefix).strip("/")
    return {
        "state": member.state(process),
        "is_running": process.pid != 0,
        "is_held": HELD.exists(),
        "is_port_taken": member.is_port_taken(process),
        "is_on_host_network": member.is_on_host_network,
        "needs_interface": member.needs_interface(),
        "pid": process.pid,
        "listen_flag": flag(process.words, LISTEN, ""),
        "peer_flags": peer_flags(process.words),
        "has_tls": bool(flag(process.words, TLS, "")),
        "exit_status": member.exit_status(),
        "changes": member.changes or {},
        "obstacle": member.obstacle(),
        "url": f"http://{member.host() if host in ('', '0.0.0.0', '[::]') else host}:{port}{prefix.rstrip('/')}",
    }


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "step": {"required": True, "choices": STEPS},
            "member": {"required": True, "type": "dict"},
            "required_peers": {"type": "list", "elements": "str", "default": []},
            "spare": {"type": "dict", "no_log": True},
        },
        supports_check_mode=True,
    )
    for number in (signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    try:
        member = find_member(module)
        step = module.params["step"]
        if step == "export":
            module.exit_json(changed=False, saved=member.saved())
        changed = take_step(member, step, module.check_mode)
        unsaved = member.unsaved() if step == "hold" else []
        is_down = step == "resume" and changed and not module.check_mode and not member.comes_up(needs_launcher=False)
        module.exit_json(changed=changed, unsaved=unsaved, is_down=is_down, **describe(member))
    except Failure as failure:
        module.fail_json(msg=str(failure))


if __name__ == "__main__":
    main()
