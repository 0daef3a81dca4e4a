"""Tests of the parts that need no machine."""

import re
import socket
import struct
import unittest
from itertools import product
from pathlib import Path

from actions import ACTIONS, FIRST_ACTIONS, GATEWAY, PAGER, Kind, State
from checker import EXCEPTIONS
from generator import Step, generate
from reducer import reduce
from underlay import readable_gossip

ROOT = Path(__file__).parents[2]


def tcp(source: str, destination: str, port: int, data: bytes) -> bytes:
    header = struct.pack("!B8xB2x4s4s", 0x45, 6, socket.inet_aton(source), socket.inet_aton(destination))
    return header + struct.pack("!HH8xB7x", 40000, port, 5 << 4) + data


def pauses_between_two_moves(step: Step) -> bool:
    moves = (any(State.NO_LAUNCHER in line.ends for line in lines) for lines in (step.lines, step.rest))
    return step.action.name == "rolling restart" and all(moves)


class Generator(unittest.TestCase):
    def test_seed_gives_the_same_sequence_again(self) -> None:
        self.assertEqual(generate(1, 8), generate(1, 8))
        self.assertNotEqual(generate(1, 8), generate(2, 8))

    def test_every_action_occurs_and_has_commands_for_its_machines(self) -> None:
        names = set()
        for sequence in (generate(seed, 8) for seed in range(300)):
            for step in sequence.steps:
                names.add(step.action.name)
                numbers = {line.number for line in step.lines + step.rest}
                self.assertTrue(numbers and numbers <= {host.number for host in sequence.hosts}, step.action.name)
        self.assertEqual(names, {action.name for action in [*FIRST_ACTIONS, *ACTIONS]})

    def test_most_sequences_begin_with_an_interrupted_rolling_restart_of_a_container(self) -> None:
        def is_such(step: Step) -> bool:
            lines = step.lines + step.rest
            has_container = any(line.command.startswith("hushwire attach docker:") for line in lines)
            return step.action.name.startswith("rolling restart") and has_container and any(it.signal for it in lines)

        self.assertGreater(sum(is_such(generate(seed, 1).steps[0]) for seed in range(1000)), 500)

    def test_seeds_of_ci_cover_what_the_boot_steps_leave_to_them(self) -> None:
        """A new action changes all sequences. Choose other seeds then."""
        seeds, length = re.findall(r"mistakes.sh ([\d,]+) --actions (\d+)", (ROOT / "scripts/test.sh").read_text())[0]
        sequences = [generate(int(seed), int(length)) for seed in seeds.split(",")]
        steps = [step for sequence in sequences for step in sequence.steps]
        needed = {
            ("file missing", "reboot"),
            ("file invalid", "reboot"),
            ("file invalid", "restart of hushwire"),
            ("hushwire stopped", "restart of Alertmanager"),
            ("binary missing", "restart of Alertmanager"),
            ("uninstall", "reboot"),
        }
        self.assertLessEqual(needed, {(it.action.name, it.sequel) for it in steps if it.host.kind is Kind.DEBIAN})
        by_name = {step.action.name for step in steps if step.host.kind is Kind.BY_NAME}
        self.assertLessEqual({"the old file is deployed again", "prune"}, by_name)
        self.assertEqual({host.kind for sequence in sequences for host in sequence.hosts}, set(Kind))
        firsts = {"rolling restart", "rolling restart, one cannot join", "switch, reboot after the stop"}
        self.assertLessEqual(firsts, {step.action.name for step in steps})
        self.assertTrue(any(map(pauses_between_two_moves, steps)))
        lines = [line for step in steps for line in step.lines + step.rest if line.attaches_or_detaches]
        signals = {(line.signal.name, "docker:" in line.command) for line in lines if line.signal}
        self.assertEqual(signals, set(product(["INT", "HUP", "KILL"], [False, True])))


class Checker(unittest.TestCase):
    def test_each_exception_is_a_row_of_the_security_page(self) -> None:
        guide = (ROOT / "config/docs/security.md").read_text()
        self.assertCountEqual(re.findall(r"<!-- (row:plaintext-\S+) -->", guide), EXCEPTIONS)

    def test_only_data_of_a_machine_on_the_gossip_port_is_gossip(self) -> None:
        self.assertTrue(readable_gossip(tcp("10.1.0.1", "10.99.0.2", 9094, b"\x09")))
        self.assertFalse(readable_gossip(tcp("10.1.0.1", "10.99.0.2", 9094, b"")))
        self.assertFalse(readable_gossip(tcp("10.1.0.1", "10.1.0.2", 51820, b"\x09")))
        self.assertFalse(readable_gossip(tcp("10.1.0.1", PAGER, 9094, b"POST")))
        self.assertFalse(readable_gossip(tcp(GATEWAY, "10.99.0.2", 9094, b"\x06")))


class Reducer(unittest.TestCase):
    def test_only_the_actions_that_a_failure_needs_remain(self) -> None:
        for needed in [0], [0, 7], [0, 2], [0, 1, 4, 7], list(range(8)):

            def attempt(steps: list[int], needed: list[int] = needed) -> str | None:
                return str(steps) if set(needed) <= set(steps) else None

            whole = list(range(8))
            self.assertEqual(reduce(whole, str(whole), attempt, 3), (needed, str(needed)))
