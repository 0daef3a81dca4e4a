"""Compares the exit status and the words of a command with what the machines show."""

import re
from dataclasses import dataclass

from actions import JOINED, NETNS, UNITS, Kind, Line, State
from machine import Machine, Result, wait_until
from member import START_TIMEOUT, api, cluster_of, gossip_port, has_interface, members, reaches, view

# Members join and suspect each other at any moment. It is less than the 10 s after which a lone member notifies.
SPLIT_TIMEOUT = 5
# How an interrupted command says what has become of its change.
FINISHED = "but has finished|has finished, but"
UNDONE = "Nothing was changed|rolled back|is as it was|still attached"
TABLES = "nft list tables | grep hushwire"
# The table that stays beside a gossiping Alertmanager has no input hook.
FULL_TABLE = "nft list table inet hushwire_hush0 2>/dev/null | grep 'hook input'"


@dataclass(frozen=True)
class Setup:
    """What `attach` and `detach` change on a machine."""

    settings: str
    # Empty if it is closed, as it is while Alertmanager starts.
    gossip_port: str

    @staticmethod
    def of(machine: Machine) -> "Setup":
        if machine.host.kind in UNITS:
            # A rollback may leave a record that keeps the unit's own flags.
            record = f"grep -sE '^(mode=(overlay|alone)|migrate=)' /etc/systemd/hushwire/{machine.host.unit}.service"
            return Setup(machine.run(record).output, gossip_port(machine))
        files = f"cat {NETNS}; ls /etc/systemd/system/hushwire.service.d"
        return Setup(machine.run(f"({files}; systemctl is-enabled hushwire) 2>/dev/null").output, "")

    def difference(self, machine: Machine) -> str | None:
        if self.gossip_port:
            wait_until(START_TIMEOUT, lambda: api(machine, "status"))
        now = Setup.of(machine)
        is_same = now.settings == self.settings and self.gossip_port in ("", now.gossip_port)
        return None if is_same else f"{self} has become {now}"


class Claims:
    def __init__(self, machines: list[Machine], states: dict[int, set[State]]) -> None:
        self.machines, self.states = machines, states
        # For a machine and a command, the setup before an attempt that got a signal. It stays until the next attempt.
        self.setups: dict[tuple[int, str], Setup] = {}

    def before(self, line: Line) -> None:
        if line.signal and line.attaches_or_detaches:
            self.setups[line.number, line.command] = Setup.of(self.machines[line.number - 1])

    def contradiction(self, line: Line, result: Result) -> str | None:
        machine, output = self.machines[line.number - 1], result.output
        if line.signal and line.signal.name == "KILL" and result.after_signal is not None:
            return None
        setup = self.setups.pop((line.number, line.command), None)

        # A signal can arrive just as the command exits. Later output proves that it did not.
        if setup and result.status == 0 and result.after_signal:
            return "it got the signal, and a loop over the machines would go on"
        if result.status == 0 or setup and says(output, FINISHED):
            return self.against_success(machine, line.command, output)
        if not setup:
            return None

        if not line.signal:
            # This attempt follows a killed one.
            change = not says(output, "`hushwire (attach|detach) |rolled back") and setup.difference(machine)
            return f"it names no way back, although {change}" if change else None
        if says(output, "interrupted") and not says(output, UNDONE):
            return "it does not say whether it has finished or rolled back"
        return setup.difference(machine)

    def against_success(self, machine: Machine, command: str, output: str) -> str | None:
        if command.startswith("hushwire attach docker:alertmanager"):
            return against_attached_container(machine, output)
        if command.startswith("hushwire detach docker:") and machine.host.kind is Kind.BY_NAME:
            return leftovers(machine, f"grep -s . {NETNS}")
        if re.match("hushwire (attach|detach) (?!docker:)", command):
            return self.against_unit(machine, output) or self.against_lists(machine, output)
        if command.startswith(JOINED):
            return self.split(machine, may_be_alone=False) or self.against_lists(machine, output)

        if command.startswith("hushwire wait --cluster") and len(members(machine)) < len(self.machines):
            is_expected = any(State.REMOVED in states for states in self.states.values())
            named = machine.run("grep -c '^name' /var/lib/hushwire/*.toml").output.strip()
            if not is_expected and named == str(len(self.machines)):
                return f"Alertmanager lists only {members(machine)}"

        if re.match("dpkg --(remove|purge)", command):
            if machine.host.kind in UNITS and self.is_on_overlay(port := gossip_port(machine)):
                return f"the gossip port is at {port!r}"
            # `leftovers` looks beside Alertmanager, which is the host for all other kinds.
            return leftovers(machine, TABLES if machine.host.kind is Kind.BY_NAME else "true")
        if command.startswith("dpkg --install") and not says(output, "old version keeps running"):
            binary = machine.run("readlink /proc/$(systemctl show --value --property MainPID hushwire)/exe").output
            if "(deleted)" in binary:
                return "the old binary still runs"
        return None

    def against_unit(self, machine: Machine, output: str) -> str | None:
        if says(output, "next start|runs alone until"):
            return None
        port, is_attached = gossip_port(machine), says(output, "attached to the overlay")
        if is_attached != self.is_on_overlay(port) or says(output, "port closed") and port:
            return f"the gossip port is at {port!r}"
        # The first members of a new cluster say which others they lack.
        return self.split(machine, may_be_alone=True) if is_attached and not says(output, "not joined yet") else None

    def against_lists(self, machine: Machine, output: str) -> str | None:
        """Checks the machines that a command names as joined, and as still to move."""
        lists = dict(re.findall("^(joined|still to move): (.*)", output, re.MULTILINE))
        joined, unmoved = (
            {it for it in self.machines if it.host.name in lists.get(key, "")} for key in ("joined", "still to move")
        )
        if not joined:
            return None
        # It compares their number, because a machine with the key of another one goes by that name.
        if not wait_until(SPLIT_TIMEOUT, lambda: len(cluster_of(machine, self.machines)) > len(joined)):
            return f"Alertmanager lists only {members(machine)}"
        if unmoved or "peers are up" in output or "members have moved" in output:
            for other, address in cluster_of(machine, self.machines).items():
                if other in joined | {machine} and self.is_on_overlay(address) == (other in unmoved):
                    return f"{other.host.name} advertises {address}"
        return None

    def split(self, machine: Machine, may_be_alone: bool) -> str | None:
        """Names a member that answers through the tunnel, and stays outside the cluster of this machine."""

        def find() -> str | None:
            cluster = cluster_of(machine, self.machines)
            if len(cluster) < 2 and not may_be_alone:
                return "its member is alone"
            for other in self.machines:
                is_listed = other is machine or other in cluster or f"{other.host.overlay}:9094" in cluster.values()
                if not is_listed and view(other)[0] and reaches(machine, other):
                    return f"{other.host.name} answers through the tunnel, and is in another cluster: {members(other)}"
            return None

        return None if wait_until(SPLIT_TIMEOUT, lambda: not find(), 1) else find()

    def is_on_overlay(self, address: str) -> bool:
        # With the key of another machine, a member has that machine's address.
        return any(address == f"{machine.host.overlay}:9094" for machine in self.machines)


def against_attached_container(machine: Machine, output: str) -> str | None:
    for check in (
        "systemctl is-enabled hushwire",
        "systemctl is-active hushwire",
        "cmp /usr/bin/hushwire /opt/hushwire/hushwire",
    ):
        if machine.run(check).status:
            return f"`{check}` fails"
    if not says(output, "when it starts") and not has_interface(machine):
        return "the container lacks the interface"
    return None


def leftovers(machine: Machine, on_host: str) -> str | None:
    """Describes hushwire's interface and table beside Alertmanager, and whatever a command finds on the host."""
    tables = FULL_TABLE if gossip_port(machine) else TABLES
    beside = [machine.host.beside_member(command) for command in ("ip -brief link show hush0", tables)]
    left = machine.run("; ".join([*beside, on_host])).output
    return f"it has left {left}" if left else None


def says(output: str, pattern: str) -> bool:
    """Returns true if an output has these words, wherever its lines are wrapped."""
    return bool(re.search(pattern, " ".join(output.split())))
