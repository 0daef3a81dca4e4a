"""Tests the scenarios and their counting, on runs written by hand."""

import math
import random
import unittest

from machines import Machine
from record import Outcome, Page, Run
from scenario_report import Sample, collect, is_scenario, summary
from scenarios import SCENARIOS, draw_scenario
from schedule import DEATH, FAULTS, Alert, Fault


def run(*delays: tuple[float, ...], size: int = 4) -> Run:
    """Returns a run with an alert every 10 s, and the delays of each one's pages. The second is due at the fault."""
    alerts = [Alert(number, number * 10 - 1, is_large=False, silenced_on=0) for number in range(len(delays))]
    pages = [Page(alert.number, alert.due + delay, 3) for alert in alerts for delay in delays[alert.number]]
    outcome = Outcome("plain", size, pages, lost=[], sent=2500, failed_peers=2)
    return Run(0, [0], [Fault("lose-two", 100, begin=10)], alerts, [outcome])


def sample(*delays: tuple[float, ...]) -> Sample:
    played = run(*delays)
    return Sample.of(played, played.clusters[0])


class Scenarios(unittest.TestCase):
    def test_every_step_is_a_method_and_happens_while_alerts_fire(self) -> None:
        scenarios = [draw_scenario(random.Random(1), name, 1)[0] for name in SCENARIOS]
        for fault in (*scenarios, *FAULTS, DEATH):
            for step in fault.steps:
                self.assertTrue(hasattr(Machine, step.action), step)
                self.assertLess(step.after, fault.seconds)

    def test_smallest_cluster_has_a_survivor(self) -> None:
        for scenario in SCENARIOS.values():
            self.assertLess(sum(step.action == "power_off" for step in scenario.steps), scenario.min_size)

    def test_shortened_scenario_omits_later_steps(self) -> None:
        fault, alerts = draw_scenario(random.Random(1), "crash-loop", 2, seconds=4)
        self.assertEqual([step.action for step in fault.steps], ["kill_alertmanager", "start_alertmanager"])
        self.assertLess(alerts[-1].fires, fault.begin + 4)

    def test_no_alert_is_silenced(self) -> None:
        _, alerts = draw_scenario(random.Random(1), "crash", 2)
        self.assertEqual({alert.silenced_on for alert in alerts}, {0})

    def test_storm_fires_at_once(self) -> None:
        fault, alerts = draw_scenario(random.Random(1), "storm", 2)
        self.assertEqual([alert.fires for alert in alerts], [fault.begin] * 1500)

    def test_network_fault_is_no_scenario(self) -> None:
        self.assertTrue(is_scenario(run()))
        self.assertFalse(any(is_scenario(Run(0, [], [fault], [], [])) for fault in FAULTS))


class Counting(unittest.TestCase):
    def test_earliest_page_decides_the_delay(self) -> None:
        found = sample((15, 0), (15, 30), (), (0,))
        self.assertEqual((found.late, found.duplicates, found.missing), (1, 2, 1))

    def test_lateness_ends_with_the_last_late_alert(self) -> None:
        found = sample((0,), (30,), (30,), (0,), (15,), (0,))
        self.assertEqual([found.late_for(threshold) for threshold in (5, 20, 35)], [30, 10, 0])

    def test_lateness_that_outlasts_the_run_has_no_duration(self) -> None:
        self.assertEqual(sample((0,), (15,), (15,)).late_for(5), math.inf)

    def test_runs_add_up_by_cluster_size(self) -> None:
        runs = [run((0,), (30,), (15,), (0, 15)), run((0,), (15,), (15,)), run((0,), size=3), run((0,), size=6)]
        self.assertEqual(
            summary(collect(runs, [3, 4])).splitlines()[2:],
            [
                "| lose-two | 3 | plain | 1 | 0 | 0 s | 0 s | 0 s | 0 | 0 | 2 | 2.5 kB/s |",
                "| lose-two | 4 | plain | 2 | 4 | 30 s | 10 s to the whole run | 0 s | 1 | 0 | 2 | 2.5 kB/s |",
            ],
        )
