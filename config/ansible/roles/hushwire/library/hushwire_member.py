"""Observes and moves the Alertmanager of one machine, which is a systemd service or a Docker container.

step=observe  changes nothing
step=hold     stops it, and keeps a reboot or a restart policy from starting it
step=attach   runs it through the launcher, with the current addresses
step=release  gives a held member its start at boot, or its restart policy, back

A step that has begun also finishes when Ansible is interrupted, so a restart never ends with the stop.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import re
import signal
import socket
import time
from pathlib import Path
from typing import Any

from ansible.module_utils.basic import AnsibleModule

# Exists while the member is held, and has its restart policy, or whether its unit was enabled.
HELD = Path("/var/lib/hushwire-held")
DEBIAN_DEFAULTS = Path("/etc/default/prometheus-alertmanager")
LAUNCHER = ["/opt/hushwire/hushwire", "exec", "--"]
NETWORK = "gossip"
TLS = "--cluster.tls-config"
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


def without_tls(words: list[str]) -> list[str]:
    return [word for before, word in zip(["", *words], words) if before != TLS and not word.startswith(TLS)]


def port_of(words: list[str], name: str, default: str) -> str:
    return flag(words, name, default).rpartition(":")[2]


class Process:
    """The Alertmanager at or below a main process, which may be the launcher, an init or a script."""

    def __init__(self, main: int) -> None:
        self.pid = main
        self.words: list[str] = []
        self.is_launched = False
        self.family = [main] if main else []
        for pid in self.family:
            # A process can exit at any time.
            with contextlib.suppress(OSError):
                words = Path(f"/proc/{pid}/cmdline").read_text(errors="replace").split("\0")
                if pid == main or "alertmanager" in os.path.basename(words[0]):
                    self.pid, self.words = pid, words
                    self.is_launched = b"HUSHWIRE_EXEC=overlay" in Path(f"/proc/{pid}/environ").read_bytes()
                for children in Path(f"/proc/{pid}/task").glob("*/children"):
                    self.family += map(int, children.read_text().split())


class Member:
    """What a service and a container have in common."""

    exists = False
    is_on_host_network = True

    def __init__(self, module: AnsibleModule) -> None:
        self.module = module
        self.address: str = module.params["member"]["address"].partition("/")[0]
        self.flags: str = module.params["member"]["flags"]

    def run(self, *command: str, check: bool = True) -> str:
        status, output, errors = self.module.run_command(list(command), expand_user_and_vars=False)
        if check and status != 0:
            raise Failure(f"{' '.join(command)}: {errors or output}")
        return str(output).strip()

    def state(self, process: Process) -> str:
        if not process.pid:
            return "stopped" if self.exists else "absent"
        host = flag(process.words, "--cluster.listen-address", "").rpartition(":")[0].strip("[]")
        return "overlay" if process.is_launched or host == self.address else "outside"

    def is_current(self, process: Process) -> bool:
        """Returns true if it runs with today's addresses. The launcher sets them only at a start."""
        return process.is_launched and self.flags in " ".join(process.words)

    def is_port_taken(self, process: Process) -> bool:
        """Returns true if another program listens on the overlay's gossip port, on all addresses."""
        port = port_of(self.flags.split(), "--cluster.listen-address", "")
        if not port or not self.is_on_host_network or self.state(process) == "overlay":
            return False
        sockets = self.run("ss", "-Hlntup", f"sport = :{port}")
        owners = re.findall(rf"\s(?:\*|0\.0\.0\.0|\[::\]):{port}\s.*?pid=(\d+)", sockets)
        return any(int(pid) not in process.family for pid in owners)

    def remember(self, value: str) -> None:
        if not HELD.exists():
            HELD.write_text(value)


class Service(Member):
    def __init__(self, module: AnsibleModule) -> None:
        super().__init__(module)
        self.name: str = module.params["member"]["unit"]
        self.exists = self.show("LoadState") == "loaded"

    def show(self, key: str) -> str:
        return self.run("systemctl", "show", "--value", "--property", key, self.name)

    def process(self) -> Process:
        return Process(int(self.show("MainPID")))

    def host(self) -> str:
        return "localhost"

    def needs_driver(self) -> bool:
        return False

    def obstacle(self) -> str:
        if self.state(self.process()) != "overlay" and TLS in self.show("ExecStart") + self.show("Environment"):
            return f"Remove {TLS} from the unit {self.name}, and run `systemctl daemon-reload`, but do not restart it."
        return ""

    def hold(self) -> None:
        self.remember(self.show("UnitFileState"))
        self.run("systemctl", "disable", "--now", self.name)

    def release(self) -> None:
        if HELD.read_text() == "enabled":
            self.run("systemctl", "enable", self.name)

    def attach(self) -> None:
        process = self.process()
        if self.state(process) == "outside" or HELD.exists():
            self.remove_tls()
        # Behind TLS, `attach` cannot see that the other members have stopped.
        is_hidden = self.state(process) == "outside" and flag(process.words, TLS, "")
        self.run("hushwire", "attach", self.name, *(["--force"] if is_hidden else []))
        if not self.is_current(self.process()):
            self.run("systemctl", "restart", self.name)

    def remove_tls(self) -> None:
        if self.name.startswith(DEBIAN_DEFAULTS.name) and DEBIAN_DEFAULTS.exists():
            text, count = re.subn(TLS + r"""[= ](\\?['"]\S+?['"]|[^\s'"]*)""", "", DEBIAN_DEFAULTS.read_text())
            if count:
                self.module.backup_local(str(DEBIAN_DEFAULTS))
                DEBIAN_DEFAULTS.write_text(text)


class Container(Member):
    def __init__(self, module: AnsibleModule) -> None:
        super().__init__(module)
        self.name: str = module.params["member"]["container"]
        self.old = self.inspect()
        self.exists = True
        self.is_on_host_network = self.old["HostConfig"]["NetworkMode"] == "host"
        self.command: list[str] = [self.old["Path"], *self.old["Args"]]
        self.has_launcher = self.command[0].endswith("/hushwire")

    def inspect(self) -> dict[str, Any]:
        return dict(json.loads(self.run("docker", "container", "inspect", self.name))[0])

    def process(self) -> Process:
        return Process(self.inspect()["State"]["Pid"])

    def host(self) -> str:
        networks = self.inspect()["NetworkSettings"]["Networks"].values()
        addresses = [network["IPAddress"] for network in networks if network["IPAddress"] not in ("", self.address)]
        return str(addresses[0]) if addresses else "localhost"

    def needs_driver(self) -> bool:
        if self.is_on_host_network or self.state(self.process()) == "overlay":
            return False
        drivers = self.run("docker", "network", "ls", "--filter=driver=hushwire", "--format={{.Name}}").split()
        return not set(drivers) & set(self.old["NetworkSettings"]["Networks"])

    def obstacle(self) -> str:
        """Returns why a copy of the container would lose something, if it needs one."""
        if self.has_launcher and flag(self.command, "--migrate", ""):
            return f"{self.name} runs with --migrate, so finish that migration first."
        if self.has_launcher and not self.needs_driver():
            return ""
        host = self.old["HostConfig"]
        storage = self.unmounted("--storage.path", "data")
        config = self.unmounted("--config.file", "alertmanager.yml")
        if host["AutoRemove"]:
            return f"Docker would delete {self.name} when it stops, because it runs with --rm."
        if host["NetworkMode"].startswith(("container:", "none")):
            return f"{self.name} has no network of its own, so it needs hushwire as a sidecar."
        if not self.has_launcher and not self.command[0].endswith("alertmanager"):
            return f"{self.name} starts with {self.command[0]}, which hides Alertmanager's flags from the launcher."
        if storage:
            return f"{self.name} would lose its silences, because {storage} is on no volume."
        if config and config in self.run("docker", "diff", self.name).split():
            return f"{self.name} would lose {config}, which is neither in its image nor on a volume."
        return ""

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

    def release(self) -> None:
        self.run("docker", "update", f"--restart={HELD.read_text()}", self.name)

    def attach(self) -> None:
        if not self.has_launcher or self.needs_driver():
            self.replace()
        elif not self.is_current(self.process()):
            self.run("docker", "restart", "-t", "60", self.name)
            self.wait_for_api()

    def replace(self) -> None:
        """Replaces the container with a copy that has the launcher. If that does not come up, the old one returns."""
        old, spare = self.old["Id"], f"{self.name}-hushwire"
        self.run("hushwire", "install-launcher", os.path.dirname(LAUNCHER[0]))
        new = self.create_copy(f"{spare}-new")
        try:
            self.run("docker", "stop", "-t", "60", old)
            self.run("docker", "rename", old, f"{spare}-old")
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

    def create_copy(self, name: str) -> str:
        short_id = self.old["Id"][:12]
        config = {**self.old["Config"], "HostConfig": self.host_config()}
        command = self.command if self.state(self.process()) == "overlay" else without_tls(self.command)
        config["Entrypoint"], config["Cmd"] = ([] if self.has_launcher else LAUNCHER) + command[:1], command[1:]
        # Alertmanager writes its silences when it stops.
        config.setdefault("StopTimeout", 30)
        if config["Hostname"] == short_id:
            del config["Hostname"]
        # A later pull may have moved the tag.
        tagged = self.run("docker", "image", "inspect", "--format={{.Id}}", config["Image"], check=False)
        if tagged != self.old["Image"]:
            config["Image"] = self.old["Image"]

        networks = {}
        for network, endpoint in self.old["NetworkSettings"]["Networks"].items():
            networks[network] = {key: endpoint.get(key) for key in ("IPAMConfig", "Links", "DriverOpts", "GwPriority")}
            networks[network]["Aliases"] = [alias for alias in endpoint["Aliases"] or [] if alias != short_id]
        # Before version 25, Docker creates a container with only one network.
        mode = config["HostConfig"]["NetworkMode"]
        first = config["HostConfig"]["NetworkMode"] = mode if mode in networks else next(iter(networks), mode)
        config["NetworkingConfig"] = {"EndpointsConfig": {first: networks.pop(first, {})}}
        if self.needs_driver():
            networks[NETWORK] = {}
            if NETWORK not in self.run("docker", "network", "ls", "--filter=driver=hushwire").split():
                ipv6 = ["--ipv6"] if ":" in self.address else []
                self.run("docker", "network", "create", "--driver=hushwire", "--ipam-driver=hushwire", *ipv6, NETWORK)

        # An earlier run may have left its copy.
        self.run("docker", "rm", name, check=False)
        new: str = json.loads(post(f"/containers/create?name={name}", config))["Id"]
        for network, endpoint in networks.items():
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
        gossip = port_of(self.command, "--cluster.listen-address", "9094")
        ports = host["PortBindings"] or {}
        host["PortBindings"] = {port: ports[port] for port in ports if port.partition("/")[0] != gossip}
        return host

    def wait_for_api(self) -> None:
        port = port_of(self.command, "--web.listen-address", "9093")
        end = time.monotonic() + START_TIMEOUT
        while time.monotonic() < end and self.inspect()["State"]["Status"] == "running":
            process = self.process()
            listeners = self.run("nsenter", f"-t{process.pid}", "-n", "ss", "-Hltn", f"sport = :{port}", check=False)
            if process.is_launched and listeners:
                return
            time.sleep(0.5)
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


def take_step(member: Service | Container, step: str, is_dry_run: bool) -> bool:
    """Returns true if the step has changed something, or would."""
    before = member.process()
    if step == "hold":
        is_due = member.exists and bool(before.pid or not HELD.exists())
        if member.exists and not is_dry_run:
            member.hold()
        return is_due
    if step == "attach":
        if is_dry_run:
            return not member.is_current(before)
        member.attach()
        return member.process().pid != before.pid
    if step == "release" and HELD.exists():
        if not is_dry_run:
            member.release()
            HELD.unlink()
        return True
    return False


def describe(member: Service | Container) -> dict[str, Any]:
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
        "needs_driver": member.needs_driver(),
        "obstacle": member.obstacle(),
        "url": f"http://{member.host() if host in ('', '0.0.0.0', '[::]') else host}:{port}{prefix.rstrip('/')}",
    }


def main() -> None:
    module = AnsibleModule(
        argument_spec={
            "step": {"required": True, "choices": ["observe", "hold", "attach", "release"]},
            "member": {"required": True, "type": "dict"},
        },
        supports_check_mode=True,
    )
    for number in (signal.SIGHUP, signal.SIGINT):
        signal.signal(number, signal.SIG_IGN)
    try:
        member = Container(module) if module.params["member"]["container"] else Service(module)
        changed = take_step(member, module.params["step"], module.check_mode)
        module.exit_json(changed=changed, **describe(member))
    except Failure as failure:
        module.fail_json(msg=str(failure))


if __name__ == "__main__":
    main()
