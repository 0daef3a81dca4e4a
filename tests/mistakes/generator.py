"""Makes a sequence of actions from a seed. It knows nothing about hushwire's behaviour."""

import random
from dataclasses import dataclass

from actions import ACTIONS, CONTAINERS, FIRST_ACTIONS, SEQUELS, WITHOUT_CLUSTER, Action, Host, Kind


@dataclass(frozen=True)
class Step:
    action: Action
    host: Host
    # The share of a procedure's lines after which it is interrupted; None if it is not.
    interruption: float | None
    # The seconds after which Ctrl-C ends the command at the pause; None if that is not started.
    control_c: float | None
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
    first = chance.choices(list(FIRST_ACTIONS), list(FIRST_ACTIONS.values()))[0]
    numbers = range(1, chance.choice([2, 2, 3]) + 1)
    peers = " ".join(f"--cluster.peer=10.1.0.{number}:9094" for number in numbers)
    kinds = chance.choices(list(Kind), [2, 2, 1, 2], k=len(numbers))

    def flags(number: int, kind: Kind) -> str:
        # A container would advertise the address of Docker's bridge.
        advertise = f" --cluster.advertise-address=10.1.0.{number}:9094" if kind in CONTAINERS else ""
        return "" if first is WITHOUT_CLUSTER else peers + advertise

    hosts = [Host(number, kind, flags(number, kind)) for number, kind in enumerate(kinds, 1)]

    def step(actions: list[Action]) -> Step:
        host = chance.choice(hosts)
        return Step(
            action=chance.choice([action for action in actions if host.kind in action.kinds]),
            host=host,
            interruption=chance.choice([None, chance.random()]),
            control_c=chance.choice([None, None, round(chance.uniform(0.05, 1), 2)]),
            is_repeated=chance.random() < 0.25,
            sequel=chance.choice(list(SEQUELS)),
            overlap=chance.choice([0, 1, 1, 2]),
        )

    return Sequence(hosts, [step([first]), *(step(ACTIONS) for _ in range(length - 1))])
