"""Plays one sequence on new machines, as an operator would, and calls the checker after each step.

It needs a network and a mount namespace of its own.
"""

import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from actions import CONTAINERS, OWN_COMMAND, PAGER, SEQUELS, YML, Kind, Line, Part
from checker import RECOVERABLE, RECOVERY_TIMEOUT, Checker, Violation
from generator import Sequence, Step
from machine import Machine, Result, wait_until
from underlay import Underlay

CONFIGURATION = f"""\
route: {{receiver: pager, group_by: [alertname], group_wait: 1s}}
receivers: [{{name: pager, webhook_configs: [{{url: 'http://{PAGER}/', send_resolved: false}}]}}]
"""
# Debian's binary, in the layout and with the user of the official image.
IMAGE = """
mkdir /var/lib/docker/stock && cd /var/lib/docker/stock
libraries=$(ldd /usr/bin/prometheus-alertmanager | grep -o '/lib[^ ]*')
cp --parents --dereference --recursive $libraries /usr/share/prometheus .
install -D /usr/bin/prometheus-alertmanager bin/alertmanager
install -d -o nobody alertmanager
tar --create . | docker import --change 'ENTRYPOINT ["/bin/alertmanager"]' --change 'USER 65534' - prom/alertmanager
"""


@dataclass
class Report:
    """What happened in a sequence."""

    # The commands as they were typed, and the names of the actions that were begun.
    commands: list[str] = field(default_factory=list)
    actions: list[str] = field(default_factory=list)
    # The property that is broken, and the evidence.
    broken: str | None = None
    evidence: str = ""
    # The checks of all properties, and those at which `doctor` or `wait --joined` passed everywhere.
    checks: int = 0
    promises: int = 0
    # The calls of `attach` and `detach` that a signal has reached.
    signals: int = 0
    seconds: float = 0


@dataclass
class Unfinished:
    step: Step
    lines: list[Line]
    # The index of the last step that it outlasts.
    until: int
    error: str = ""


def parts(step: Step, number: int) -> Part:
    return step.action.everywhere | (step.action.here if step.host.number == number else Part.NOTHING)


class Player:
    def __init__(self, sequence: Sequence, folder: Path) -> None:
        self.sequence, self.folder = sequence, folder
        self.report = Report()
        self.unfinished: list[Unfinished] = []

    def play(self, tree: Path, package: Path, previous: Path) -> Report:
        began, shared = time.monotonic(), self.folder / "srv"
        (shared / "parts").mkdir(parents=True)
        shutil.copy(package, shared / "hushwire.deb")
        shutil.copy(previous, shared / "previous.deb")
        (shared / "alertmanager.yml").write_text(CONFIGURATION)
        underlay = Underlay(self.sequence.hosts)
        with ExitStack() as stack:
            stack.callback(shutil.rmtree, shared)
            self.machines: list[Machine] = []
            for host in self.sequence.hosts:
                self.machines.append(Machine(host, tree, self.folder))
                stack.callback(self.machines[-1].remove)
                self.note(f"{host.name} runs Alertmanager as {host.kind.value} {host.flags}".strip())
            with ThreadPoolExecutor() as pool:
                list(pool.map(set_up, self.machines))
            self.checker = Checker(self.machines, underlay, self.log)
            self.checker.test_itself()
            try:
                for index, step in enumerate(self.sequence.steps):
                    self.play_step(index, step)
                self.finish(self.unfinished)
            except Violation as violation:
                self.log(str(violation))
                self.report.broken, self.report.evidence = violation.broken, str(violation)
        self.report.promises, self.report.seconds = self.checker.promises, time.monotonic() - began
        return self.report

    def play_step(self, index: int, step: Step) -> None:
        def conflicts(other: Step) -> bool:
            return any(parts(step, host.number) & parts(other, host.number) for host in self.sequence.hosts)

        self.finish([it for it in self.unfinished if it.until < index or conflicts(it.step)])
        self.report.actions.append(step.action.name)
        self.note(step.action.name)
        action = Unfinished(step, step.lines + step.rest, index + step.overlap)
        if self.advance(action, len(step.lines)) and step.rest:
            for line in SEQUELS[step.sequel](step.host):
                self.type(line)
        if action.lines:
            self.unfinished.append(action)
        self.check()

    def finish(self, actions: list[Unfinished]) -> None:
        """Finishes or undoes actions. If a command fails, the operator first deals with all others."""
        if not actions:
            return
        for action in reversed(actions):
            self.resume(action)
        if any(action.lines for action in actions):
            while self.unfinished:
                is_awaited = any(action.lines[0].is_awaited for action in self.unfinished)
                if not wait_until(RECOVERY_TIMEOUT if is_awaited else 0, self.make_progress, 5):
                    raise Violation(RECOVERABLE, self.unfinished[0].error)
        self.check()

    def make_progress(self) -> bool:
        """Resumes all actions. Returns false if each fails at once, and `doctor` has no new advice."""
        before = sum(len(action.lines) for action in self.unfinished)
        for action in reversed(self.unfinished):
            self.resume(action)
        return sum(len(action.lines) for action in self.unfinished) < before or self.checker.follow_advice()

    def resume(self, action: Unfinished) -> None:
        self.note(f"{action.step.action.name}, the rest")
        if self.advance(action, len(action.lines)):
            self.unfinished = [other for other in self.unfinished if other is not action]

    def advance(self, action: Unfinished, count: int) -> bool:
        """Types the next lines of an action. Returns false if one fails, which is tried again later."""
        for line in action.lines[:count]:
            for _ in range(2 if action.step.is_repeated and line.is_repeatable and not line.signal else 1):
                result = self.type(line)
                if result.status and not line.may_fail:
                    action.error = f"`{line.command}` keeps failing on machine{line.number}: {result.output.strip()}"
                    return False
            action.lines.pop(0)
        return True

    def type(self, line: Line) -> Result:
        machine = self.machines[line.number - 1]
        self.report.commands.append(str(line))
        self.log(self.report.commands[-1])
        self.checker.before(line)
        if line.reboots:
            machine.reboot(is_power_cut="--force" in line.command)
            result = Result(0, "")
        elif line.signal:
            result = machine.interrupt(line.command, line.signal)
            self.report.signals += line.attaches_or_detaches and result.after_signal is not None
        else:
            result = machine.run(line.command)
        if result.status:
            self.report.commands[-1] += f"  # exits with {result.status}"
        if result.output or result.status:
            self.log(f"{result.output}(exit status {result.status})")
        self.checker.after(line, result)
        return result

    def check(self) -> None:
        self.report.checks += 1
        self.checker.check(is_undone=not self.unfinished)

    def note(self, text: str) -> None:
        self.report.commands.append(f"# {text}")
        self.log(f"# {text}")

    def log(self, text: str) -> None:
        with open(self.folder / "log", "a") as log:
            print(time.strftime("%T"), text, file=log)


def set_up(machine: Machine) -> None:
    """Boots a machine, and starts Alertmanager as it ran before hushwire."""
    host = machine.host
    (machine.root / YML[1:]).write_text(CONFIGURATION)
    if host.kind is Kind.DEBIAN:
        (machine.root / "etc/default/prometheus-alertmanager").write_text(f'ARGS="{host.flags}"\n')
    if host.kind is Kind.OWN:
        (machine.root / "etc/systemd/system/alertmanager.service").write_text(
            "[Unit]\nAfter=network-online.target\nWants=network-online.target\n"
            f"[Service]\nUser=prometheus\nRestart=always\nExecStart={OWN_COMMAND} {host.flags}\n"
            "[Install]\nWantedBy=multi-user.target\n"
        )
    machine.boot()
    commands = ["/lib/systemd/systemd-networkd-wait-online"]
    if host.kind in CONTAINERS:
        commands += ["systemctl enable --now docker", f"set -e; {IMAGE}", host.container(None)[0].command]
    for command in [*commands, host.service("start")]:
        if (result := machine.run(command)).status:
            raise RuntimeError(f"{host.name}: {command}: {result.output}")
