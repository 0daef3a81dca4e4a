"""What happens to the members of a cluster on a healthy network. Its effects last, so each needs new clusters."""

import random
from dataclasses import dataclass, replace

from schedule import MAX_SIZE, Alert, Fault, Step, draw_alerts

# Longer than the launcher's probe interval, so that the seed decides where in it a scenario begins.
BEGIN_WITHIN = 10


@dataclass(frozen=True)
class Scenario:
    """A fault without packet loss. Alerts fire until its end."""

    description: str
    seconds: float
    steps: tuple[Step, ...] = ()
    min_size: int = 2
    storm: int = 0  # alerts that fire at once, instead of the steady ones


def restart(at: float, how: str, pause: float, member: int = 1) -> tuple[Step, Step]:
    return Step(at, how, member), Step(at + pause, "start_alertmanager", member)


def power_off(count: int) -> tuple[Step, ...]:
    return tuple(Step(0, "power_off", member) for member in range(1, count + 1))


SCENARIOS = {
    "healthy": Scenario("nothing happens", 100),
    "crash": Scenario("the first Alertmanager is killed, and its machine lives", 100, (Step(0, "kill_alertmanager"),)),
    "crash-return": Scenario("it is killed, and starts 12 s later", 100, restart(0, "kill_alertmanager", 12)),
    "crash-loop": Scenario(
        "it is killed three times, 5 s apart, and starts 1 s later each time",
        100,
        tuple(step for at in (0, 5, 10) for step in restart(at, "kill_alertmanager", 1)),
    ),
    "rolling-restart": Scenario(
        "each Alertmanager in turn is stopped for 3 s, 20 s apart",
        MAX_SIZE * 20,
        tuple(step for index in range(MAX_SIZE) for step in restart(index * 20, "stop_alertmanager", 3, index + 1)),
    ),
    "removal": Scenario(
        "the first machine is switched off, and the others reload without its block",
        100,
        (*power_off(1), *(Step(0, "remove_first_peer", member) for member in range(2, MAX_SIZE + 1))),
    ),
    "lose-one": Scenario("the first machine loses its power", 100, power_off(1)),
    "lose-two": Scenario("the first two machines lose their power", 140, power_off(2), min_size=3),
    "lose-three": Scenario("the first three machines lose their power", 340, power_off(3), min_size=4),
    "storm": Scenario("1,500 alerts fire at once", 15, storm=1500),
}


def draw_scenario(
    rng: random.Random, name: str, rate: float, seconds: float | None = None
) -> tuple[Fault, list[Alert]]:
    """Returns a scenario with its time, and its alerts. None is silenced: a silence can die with its member."""
    scenario = SCENARIOS[name]
    seconds = seconds or scenario.seconds
    steps = tuple(step for step in scenario.steps if step.after < seconds)
    fault = Fault(name, seconds, steps=steps, begin=round(8 + rng.uniform(0, BEGIN_WITHIN), 2))
    if scenario.storm:
        return fault, [Alert(number, fault.begin, is_large=False, silenced_on=0) for number in range(scenario.storm)]
    return fault, [replace(alert, silenced_on=0) for alert in draw_alerts(rng, rate, fault.end)]
