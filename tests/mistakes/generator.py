"""Makes a sequence of actions from a seed. It knows nothing about hushwire's behaviour."""

import random
from dataclasses import dataclass, replace

from actions import ACTIONS, CONTAINERS, FIRST_ACTIONS, NEW_CLUSTER, PAUSE, SEQUELS, Action, Host, Kind, Line, Signal


@dataclass(frozen=True)
class Step:
    action: Action
    host: Host
    # The lines that are typed at once, and those that later finish or undo the action.
    lines: list[Line]
    rest: list[Line]
    is_repeated: bool
    sequel: str
    # The number of further actions before this one is finished or undone.
    overlap: int


@dataclass(frozen=True)
class Sequence:
    """Any selection of its steps that includes the first one can be played as well."""

    hosts: list[Host]
    steps: list[Step]


def generate(seed: int, length: int) -> Sequence:
    chance = random.Random(seed)
    numbers = range(1, chance.choice([2, 2, 3]) + 1)
    peers = " ".join(f"--cluster.peer=10.1.0.{number}:9094" for number in numbers)
    kinds = chance.choices(list(Kind), [2, 2, 1, 3], k=len(numbers))
    weights = [action.weight if set(action.kinds) & set(kinds) else 0 for action in FIRST_ACTIONS]
    first = chance.choices(FIRST_ACTIONS, weights)[0]

    def flags(number: int, kind: Kind) -> str:
        # A container would advertise the address of Docker's bridge.
        advertise = f" --cluster.advertise-address=10.1.0.{number}:9094" if kind in CONTAINERS else ""
        return "" if first is NEW_CLUSTER else peers + advertise

    hosts = [Host(number, kind, flags(number, kind)) for number, kind in enumerate(kinds, 1)]

    def step(actions: list[Action]) -> Step:
        choices = [(action, host) for action in actions for host in hosts if host.kind in action.kinds]
        action, host = chance.choices(choices, [action.weight for action, _ in choices])[0]
        # With a source of its own, an edit of one script leaves all other steps as they are.
        timing = random.Random(chance.random())
        lines, rest = split(timing, with_signals(timing, action.script(host, hosts)))
        return Step(
            action,
            host,
            lines,
            rest,
            is_repeated=chance.random() < 0.25,
            sequel=chance.choice(list(SEQUELS)),
            overlap=chance.choice([0, 1, 1, 2]),
        )

    later = [action for action in ACTIONS if not (action.needs_old_cluster and first is NEW_CLUSTER)]
    return Sequence(hosts, [step([first]), *(step(later) for _ in range(length - 1))])


def with_signals(chance: random.Random, script: list[Line]) -> list[Line]:
    """Puts an attempt that gets a signal before most calls of `attach` and `detach`."""
    lines = []
    for line in script:
        if line.attaches_or_detaches and chance.random() < 0.7:
            # Most calls end within a second or two. One that is going to fail first waits for its member.
            seconds = chance.uniform(0, 8) if line.may_fail else 3 * chance.random() ** 3
            signal = Signal(chance.choice(["INT", "HUP", "KILL"]), seconds, awaits_change=chance.random() < 0.75)
            lines.append(interrupted(line, signal))
        lines.append(line)
    return lines


def split(chance: random.Random, script: list[Line]) -> tuple[list[Line], list[Line]]:
    """Splits a mistake at its pause, and a procedure anywhere, after a signal, or not at all."""
    if PAUSE in script:
        lines, rest = script[: script.index(PAUSE)], script[script.index(PAUSE) + 1 :]
    else:
        after_signals = [index for index, line in enumerate(script, 1) if line.signal]
        places = chance.choice([[], list(range(1, len(script))), after_signals, after_signals])
        pause = chance.choice(places or [len(script), chance.randint(1, len(script))])
        lines, rest = script[:pause], script[pause:]
    if rest and rest[0].is_repeatable and not rest[0].attaches_or_detaches and chance.random() < 1 / 3:
        lines.append(interrupted(rest[0], Signal("INT", chance.uniform(0.05, 1))))
    return lines, rest


def interrupted(line: Line, signal: Signal) -> Line:
    return replace(line, signal=signal, ends=(), may_fail=True)
