"""Counts what the on-call saw in scenarios, by scenario, cluster size and contestant."""

import math
import statistics
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from record import Outcome, Run
from report import LATE_AFTER, table
from scenarios import SCENARIOS
from schedule import PEER_TIMEOUT

# A notification with a longer delay has waited for two members.
VERY_LATE_AFTER = PEER_TIMEOUT + LATE_AFTER


@dataclass(frozen=True)
class Sample:
    """One cluster in one scenario."""

    outcome: Outcome
    # For each notified alert in the order of firing: when it was due since the scenario began, and its delay.
    delays: list[tuple[float, float]]
    missing: int

    @classmethod
    def of(cls, run: Run, outcome: Outcome) -> "Sample":
        first = {page.alert: page.at for page in sorted(outcome.pages, key=lambda page: page.at, reverse=True)}
        notified = [alert for alert in run.alerts if alert.number in first]
        delays = [(alert.due - run.faults[0].begin, first[alert.number] - alert.due) for alert in notified]
        return cls(outcome, delays, missing=len(run.alerts) - len(notified))

    @property
    def duplicates(self) -> int:
        return len(self.outcome.pages) - len(self.delays)

    @property
    def late(self) -> int:
        return sum(delay > LATE_AFTER for _, delay in self.delays)

    def late_for(self, threshold: float) -> float:
        """Returns when the last alert with a longer delay was due, or infinity if that was the last one of all."""
        if self.delays and self.delays[-1][1] > threshold:
            return math.inf
        return max([0, *(due for due, delay in self.delays if delay > threshold)])


def is_scenario(run: Run) -> bool:
    return run.faults[0].name in SCENARIOS


def collect(runs: Sequence[Run], sizes: Sequence[int]) -> dict[tuple[str, int, str], list[Sample]]:
    """Returns the samples by scenario, cluster size and contestant."""
    samples = defaultdict(list)
    for run in runs:
        for outcome in run.clusters:
            if outcome.size in sizes:
                samples[run.faults[0].name, outcome.size, outcome.name].append(Sample.of(run, outcome))
    return dict(sorted(samples.items(), key=lambda item: (list(SCENARIOS).index(item[0][0]), item[0][1])))


def summary(samples: dict[tuple[str, int, str], list[Sample]]) -> str:
    """Returns the table. Counts are sums over all runs."""

    def row(group: list[Sample]) -> list[object]:
        return [
            len(group),
            sum(each.late for each in group),
            f"{max((delay for each in group for _, delay in each.delays), default=0):.0f} s",
            span([each.late_for(LATE_AFTER) for each in group]),
            span([each.late_for(VERY_LATE_AFTER) for each in group]),
            sum(each.duplicates for each in group),
            sum(each.missing for each in group),
            max(each.outcome.failed_peers or 0 for each in group),
            f"{statistics.fmean(each.outcome.sent or 0 for each in group) / 1000:.1f} kB/s",
        ]

    late = ["late", "longest delay", f"over {LATE_AFTER} s late for", f"over {VERY_LATE_AFTER} s late for"]
    head = ["scenario", "members", "contestant", "runs", *late, "duplicates", "missing", "failed peers", "sent"]
    return table(head, ([*key, *row(group)] for key, group in samples.items()))


def span(seconds: Sequence[float]) -> str:
    """Returns the range of some durations."""
    low, high = (f"{each:.0f} s" if each < math.inf else "the whole run" for each in (min(seconds), max(seconds)))
    return low if low == high else f"{low} to {high}"
