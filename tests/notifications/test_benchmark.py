"""Tests the schedule and the counting, on runs written by hand."""

import json
import random
import tempfile
import unittest
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

from clusters import Contestant
from machines import without_first_peer
from record import Outcome, Page, Run
from report import FLOOR, Measure, Tally, unavoidable
from schedule import (
    DEATH,
    DOWN,
    FAULTS,
    LASTING_CUT,
    PEER_TIMEOUT,
    SHORT_FAULTS,
    SITE_FAULTS,
    TO_FIRST,
    Alert,
    Fault,
    Step,
    draw_alerts,
    draw_faults,
    large_messages,
    rest,
)

OUTAGE = Fault("down 30 s", 30, DOWN, begin=100)


def alert(number: int, due: float, silenced_on: int = 0) -> Alert:
    return Alert(number, due - 1, is_large=False, silenced_on=silenced_on)


def run(alerts: list[Alert], pages: list[Page], name: str = "plain") -> Run:
    return Run(0, [0], [OUTAGE, replace(DEATH, begin=200)], alerts, [Outcome(name, 2, pages, lost=[106])])


class Schedule(unittest.TestCase):
    def test_seed_decides_everything(self) -> None:
        def draw(seed: int) -> tuple[list[Fault], list[Alert]]:
            rng = random.Random(seed)
            return draw_faults(rng, "", 1), draw_alerts(rng, 2, 100)

        self.assertEqual(draw(1), draw(1))
        self.assertNotEqual(draw(1), draw(2))

    def test_each_fault_has_time_to_show_before_the_next(self) -> None:
        faults = draw_faults(random.Random(1), "", 2)
        self.assertEqual((len(faults), faults[-1].name), (2 * len(FAULTS) + 1, DEATH.name))
        for earlier, later in pairwise(faults):
            self.assertGreaterEqual(later.begin, earlier.end + rest(3))

    def test_rest_covers_the_wait_of_the_fourth_member(self) -> None:
        for earlier, later in pairwise(draw_faults(random.Random(1), "", 1, size=4)):
            self.assertGreater(later.begin, earlier.end + 45)

    def test_sites_are_cut_only_on_request(self) -> None:
        def cuts(only: str) -> int:
            return sum("sites" in fault.name for fault in draw_faults(random.Random(1), only, 1, size=4))

        self.assertEqual([cuts(""), cuts("30 s"), cuts("sites")], [0, 0, len(SITE_FAULTS)])

    def test_lasting_cut_is_played_only_on_request_and_after_a_quiet_time(self) -> None:
        for only in ("", "pair", "short"):
            self.assertNotIn(LASTING_CUT.name, [fault.name for fault in draw_faults(random.Random(1), only, 1)])
        first, second = draw_faults(random.Random(1), "lasting", 2, death=False)
        self.assertEqual((first.name, second.name), (LASTING_CUT.name, LASTING_CUT.name))
        self.assertGreaterEqual(min(first.begin, second.begin - first.end), 90)

    def test_each_short_cut_gets_a_large_log_entry_and_a_large_silence(self) -> None:
        self.assertEqual(large_messages(draw_faults(random.Random(1), "", 1), 0), [])
        cuts = draw_faults(random.Random(1), "short", 2, death=False)
        alerts = large_messages(cuts, 7)
        self.assertEqual([each.number for each in alerts], list(range(7, 7 + 4 * len(SHORT_FAULTS))))
        for cut, paged, silenced in zip(cuts, alerts[::2], alerts[1::2], strict=True):
            self.assertTrue(paged.is_large and cut.begin < paged.due < cut.end)
            self.assertTrue(silenced.is_large and cut.begin < silenced.fires - silenced.silence_lead < cut.end)
            self.assertTrue(cut.end < silenced.fires < cut.end + rest(3) - PEER_TIMEOUT)


class Floor(unittest.TestCase):
    def test_cut_between_sites_counts_if_it_separates_the_first_two_members(self) -> None:
        found = [fault.name for fault in SITE_FAULTS if unavoidable(alert(0, 1), fault)]
        self.assertEqual(found, ["sites 1+3 and 2+4 cut 20 s", "sites 1+3 and 2+4 cut 30 s"])
        self.assertEqual(unavoidable(alert(0, 10, 1), SITE_FAULTS[-1]), Measure.SILENCED)

    def test_duplicate_is_unavoidable_if_the_outage_outlasts_the_peer_timeout(self) -> None:
        found = [unavoidable(alert(0, due), OUTAGE) for due in (99.9, 100, 114.9, 115, 130)]
        self.assertEqual(found, [None, Measure.DUPLICATES, Measure.DUPLICATES, None, None])
        self.assertIsNone(unavoidable(alert(0, 101), replace(OUTAGE, drops=(TO_FIRST,))))

    def test_silence_fails_if_made_and_needed_while_its_direction_is_down(self) -> None:
        found = [unavoidable(alert(0, due, 2), OUTAGE) for due in (103.9, 104, 129.9, 130)]
        self.assertEqual(found, [None, Measure.SILENCED, Measure.SILENCED, None])
        self.assertIsNone(unavoidable(alert(0, 110, 1), replace(OUTAGE, drops=(TO_FIRST,))))


class Counting(unittest.TestCase):
    def test_each_mistake_is_counted_with_its_cause(self) -> None:
        alerts = [alert(0, 101), alert(1, 120), alert(2, 125), alert(3, 140), alert(4, 110, 2), alert(5, 150, 2)]
        pages = [Page(0, 101, 1), Page(0, 116, 2), Page(1, 120, 1), Page(1, 135, 2), Page(2, 125, 2), Page(2, 125, 1)]
        tally = Tally([run(alerts, [*pages, Page(4, 110, 1)])], [2])
        self.assertEqual([tally.total(measure, "plain") for measure in Measure], [3, 1, 1, 1, 0])
        self.assertEqual([tally.total(measure, FLOOR) for measure in Measure], [1, 0, 1, 0, 0])
        causes = [
            "no packet passed within the peer timeout",
            "member 2 missed a small log entry from during the fault",
            "member 2 had declared the first one dead, during the fault",
        ]
        self.assertEqual(list(tally.causes["plain"]), [f"down 30 s: {cause}" for cause in causes])
        self.assertIn("| plain | 3 (3.00) | 1 (1.00) | 1 |", tally.summary())

    def test_takeover_ends_with_the_last_late_notification(self) -> None:
        alerts = [alert(0, 201), alert(1, 228), alert(2, 231)]
        tally = Tally([run(alerts, [Page(0, 216, 2), Page(1, 243, 2), Page(2, 231, 2)])], [2])
        self.assertEqual((tally.takeovers["plain"], tally.longest_delay["plain"]), ([28], 15))

    def test_runs_add_up_for_common_contestants_only(self) -> None:
        one = run([alert(0, 101)], [Page(0, 101, 1), Page(0, 116, 2)])
        both = replace(one, clusters=[*one.clusters, replace(one.clusters[0], name="tls")])
        tally = Tally([both, one], [2, 3])
        self.assertEqual(tally.names, ["plain"])
        self.assertEqual([tally.total(Measure.DUPLICATES, name) for name in (FLOOR, "plain", "tls")], [2, 2, 0])

    def test_saved_run_loads_unchanged(self) -> None:
        saved = run([alert(0, 101)], [Page(0, 101, 1)])
        with tempfile.TemporaryDirectory() as folder:
            saved.save(Path(folder))
            self.assertEqual(Run.load(Path(folder)), saved)

    def test_record_without_steps_and_traffic_loads(self) -> None:
        fault = {"name": "f", "seconds": 4, "drops": [], "action": "kill_tunnel", "action_after": 3, "begin": 9}
        cluster = {"name": "plain", "size": 2, "pages": [], "lost": []}
        stored = {"zero": 0, "lags": [], "faults": [fault, fault | {"action": ""}], "alerts": [], "clusters": [cluster]}
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "run.json").write_text(json.dumps(stored))
            loaded = Run.load(Path(folder))
        self.assertEqual([each.steps for each in loaded.faults], [(Step(3, "kill_tunnel"),), ()])
        self.assertIsNone(loaded.clusters[0].sent)


class Removal(unittest.TestCase):
    def test_settings_and_other_peers_stay(self) -> None:
        config = "[filter]\na = 1\n[[peer]]\nb = 1\n[[peer]]\nb = 2\n"
        self.assertEqual(without_first_peer(config, "[[peer]]"), "[filter]\na = 1\n[[peer]]\nb = 2\n")


class Contestants(unittest.TestCase):
    def test_explicit_flag_replaces_a_timer(self) -> None:
        def timers() -> list[str]:
            return ["--cluster.a=1s", "--cluster.b=1s"]

        self.assertEqual(Contestant("tls,timers,b=2s").flags(timers), ["--cluster.a=1s", "--cluster.b=2s"])
        self.assertEqual(Contestant("tls").flags(timers), [])

    def test_tls_is_a_transport_or_a_setting_and_no_flag(self) -> None:
        names = ("tls", "hushwire,tls", "hushwire")
        self.assertEqual([Contestant(name).has_tls for name in names], [True, True, False])
        self.assertEqual(Contestant("hushwire,tls").flags(), [])

    def test_unknown_transport_or_setting_is_refused(self) -> None:
        for name in ("pigeon", "plain,timer"):
            self.assertRaises(ValueError, Contestant, name)
