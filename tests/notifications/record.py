"""The record of a run, as stored in run.json. All times are seconds since its start."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any, NamedTuple

from schedule import Alert, Fault, Step


class Page(NamedTuple):
    """One notification."""

    alert: int
    at: float
    member: int


@dataclass(frozen=True)
class Outcome:
    """What one cluster did."""

    name: str
    size: int
    pages: list[Page]
    lost: list[float]  # when a member declared another one dead
    # Older records lack these.
    sent: float | None = None  # bytes per second and running member, during the last alerts
    failed_peers: int | None = None  # the most that a member counts at the end


@dataclass(frozen=True)
class Run:
    """A schedule, and the outcome of each cluster."""

    zero: float  # the start in Unix time, for reading the logs
    lags: list[float]  # how late each step of the schedule was
    faults: list[Fault]
    alerts: list[Alert]
    clusters: list[Outcome]

    def save(self, folder: Path) -> None:
        (folder / "run.json").write_text(json.dumps(asdict(self)))

    @classmethod
    def load(cls, folder: Path) -> "Run":
        run = json.loads((folder / "run.json").read_text())
        return cls(
            run["zero"],
            run["lags"],
            [load_fault(each) for each in run["faults"]],
            [Alert(**each) for each in run["alerts"]],
            [Outcome(**each | {"pages": [Page(*page) for page in each["pages"]]}) for each in run["clusters"]],
        )


def load_fault(stored: dict[str, Any]) -> Fault:
    # Older records have at most one step, as `action` and `action_after`.
    steps = [(stored["action_after"], stored["action"])] if stored.get("action") else stored.get("steps", ())
    drops = tuple(stored["drops"])
    return Fault(stored["name"], stored["seconds"], drops, tuple(Step(*step) for step in steps), stored["begin"])
