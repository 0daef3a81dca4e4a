"""A Debian machine that systemd-nspawn boots on the bridge of this network namespace."""

import os
import re
import shlex
import shutil
import signal
import subprocess
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from actions import GATEWAY, Host, Signal

BOOT_TIMEOUT = 120
COMMAND_TIMEOUT = 400
# systemd-nspawn refuses these system calls: Landlock needs the first three, Docker the others.
SYSTEM_CALLS = "landlock_create_ruleset landlock_add_rule landlock_restrict_self add_key keyctl bpf"
CHANGED_BY_ATTACH = "etc/hushwire", "etc/systemd/hushwire", "etc/systemd/system/multi-user.target.wants", "opt/hushwire"
ENVIRONMENT = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "HOME": "/root"}


@dataclass(frozen=True)
class Result:
    status: int
    output: str
    # The end of the output, which was written after a signal; None if the command got none.
    after_signal: str | None = None


def shell(command: str) -> None:
    """Runs a command of the test's own setup, which must succeed."""
    subprocess.run(["sh", "-ec", command], check=True)


def wait_until(timeout: float, condition: Callable[[], object], interval: float = 0.5) -> bool:
    deadline = time.monotonic() + timeout
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


class Machine:
    """Its disk is a small tmpfs above a shared tree. All machines have the operator's files in /srv."""

    def __init__(self, host: Host, tree: Path, folder: Path) -> None:
        self.host, self.shared, self.folder = host, folder / "srv", folder / host.name
        self.root = self.folder / "root"
        self.nspawn: subprocess.Popen[bytes] | None = None
        self.leader: int | None = None
        mounts = (line.split() for line in Path("/proc/mounts").read_text().splitlines())
        groups = next(Path(fields[1]) for fields in mounts if fields[2] == "cgroup2")
        self.group = groups / f"hushwire-mistakes-{os.getpid()}-{host.number}"
        for name in "root", "disk", "docker":
            (self.folder / name).mkdir(parents=True)
        shell(f"""
            cd '{self.folder}'
            mount -t tmpfs -o size=160M,mode=755 disk disk
            mkdir disk/upper disk/work
            mount -t overlay -o 'lowerdir={tree},upperdir=disk/upper,workdir=disk/work,redirect_dir=on' root root
            mknod -m 666 disk/tun c 10 200
            systemctl --root="$PWD/root" enable --quiet systemd-networkd nftables
        """)
        # The bridge has no IPv6 router, for which a boot would wait.
        network = f"[Match]\nName=host0\n[Network]\nAddress={host.underlay}/24\nGateway={GATEWAY}\nIPv6AcceptRA=no\n"
        (self.root / "etc/systemd/network/10-host0.network").write_text(network)

    def boot(self) -> None:
        self.group.mkdir(exist_ok=True)
        command = ["sh", "-c", 'echo $$ >"$0/cgroup.procs" && exec "$@"', str(self.group), "systemd-nspawn", "--quiet"]
        command += [f"--directory={self.root}", f"--machine={self.host.name}", "--boot", "--register=no", "--keep-unit"]
        command += ["--network-bridge=br0", "--capability=CAP_NET_ADMIN,CAP_IPC_LOCK", "--console=pipe"]
        command += [f"--bind={self.folder}/disk/tun:/dev/net/tun", f"--bind={self.folder}/docker:/var/lib/docker"]
        command += [f"--bind={self.shared}:/srv", f"--system-call-filter={SYSTEM_CALLS}", "--resolv-conf=off"]
        with open(self.folder / "console", "ab") as console:
            environment = ENVIRONMENT | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"}
            self.nspawn = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=console, env=environment
            )
        if not wait_until(BOOT_TIMEOUT, self._has_booted):
            raise RuntimeError(f"{self.host.name} does not boot: {(self.folder / 'console').read_text()[-2000:]}")

    def reboot(self, is_power_cut: bool) -> None:
        if self.nspawn and not is_power_cut:
            result = self.run("reboot")
            nspawn = self.nspawn
            if not wait_until(BOOT_TIMEOUT, lambda: nspawn.poll() is not None):
                raise RuntimeError(f"{self.host.name} does not shut down: {result}")
        self._stop()
        self.boot()

    def run(self, command: str) -> Result:
        with self._start(command) as process:
            output = process.communicate()[0].decode(errors="replace")
        return Result(process.returncode, output)

    def interrupt(self, command: str, by: Signal) -> Result:
        """Runs a command, and signals its whole process group, as a terminal does."""
        stamps = self._stamps()
        # Unlike dash, bash replaces itself by a single command, so the exit status is the command's own.
        with self._start(f"echo $$; exec setsid bash -c {shlex.quote(command)}") as process:
            assert process.stdout
            group = int(process.stdout.readline())
            if by.awaits_change:
                wait_until(COMMAND_TIMEOUT, lambda: process.poll() is not None or self._stamps() != stamps, 0.02)
            with suppress(subprocess.TimeoutExpired):
                process.wait(by.seconds)
            is_sent = process.poll() is None and self.run(f"kill -{by.name} -{group}").status == 0

            os.set_blocking(process.stdout.fileno(), False)
            before = (process.stdout.read() or b"").decode(errors="replace")
            os.set_blocking(process.stdout.fileno(), True)
            after = process.stdout.read().decode(errors="replace")
        return Result(process.returncode, before + after, after if is_sent else None)

    def remove(self) -> None:
        """Deletes the machine, and keeps its journal."""
        if self.leader:
            (self.folder / "journal").write_text(self.run("journalctl --no-pager --output=short-precise").output)
        self._stop()
        subprocess.run(["umount", "--lazy", self.root, self.folder / "disk"], check=False)
        shutil.rmtree(self.folder / "docker", ignore_errors=True)

    def _start(self, command: str) -> subprocess.Popen[bytes]:
        # No Prometheus runs here, so a pause for its alerts would only take time.
        command = re.sub("hushwire (attach|detach) (?!docker:)", r"\g<0>--alert-resend=0 ", command)
        enter = ["nsenter", f"--target={self.leader}", "--mount", "--net", "--pid", "--uts", "--ipc", "--cgroup"]
        return subprocess.Popen(
            [*enter, "timeout", "--signal=KILL", str(COMMAND_TIMEOUT), "sh", "-c", command],
            bufsize=0,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=ENVIRONMENT,
            # As over SSH. Otherwise, the command shares one slice of the CPU with any build beside the test.
            start_new_session=True,
        )

    def _stamps(self) -> dict[str, int]:
        """Returns the modification times of the directories in which `attach` and `detach` write."""
        stamps = {}
        for path in CHANGED_BY_ATTACH:
            with suppress(FileNotFoundError):
                stamps[path] = (self.root / path).stat().st_mtime_ns
        return stamps

    def _has_booted(self) -> bool:
        self.leader = self.leader or next(filter(_is_init, self._processes()), None)
        if not self.leader:
            return False
        return self.run("systemctl is-system-running --wait").output.strip() in ("running", "degraded")

    def _processes(self) -> list[int]:
        pids: list[int] = []
        with suppress(OSError):
            for members in self.group.rglob("cgroup.procs"):
                pids += map(int, members.read_text().split())
        return pids

    def _stop(self) -> None:
        # The end of its first process ends all others.
        if self.nspawn and self.nspawn.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.leader or self.nspawn.pid, signal.SIGKILL)
            self.nspawn.wait(BOOT_TIMEOUT)
        self.nspawn = self.leader = None
        subprocess.run(["ip", "link", "delete", f"vb-{self.host.name}"], stderr=subprocess.DEVNULL, check=False)
        # On a host with both hierarchies, systemd-nspawn mirrors the group in the other one.
        remove = f"find /sys/fs/cgroup -depth -type d -regex '.*/{self.group.name}\\(/.*\\)?' -exec rmdir {{}} +"
        subprocess.run(remove, shell=True, stderr=subprocess.DEVNULL, check=False)


def _is_init(pid: int) -> bool:
    with suppress(OSError):
        status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
        return status["NSpid"].split()[1:] == ["1"] and status["Name"].strip() == "systemd"
    return False
