"""The record of a run, as stored in run.json. All times are seconds since its start."""

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import NamedTuple

from schedule import Alert, Fault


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
            [Fault(**each | {"drops": tuple(each["drops"])}) for each in run["faults"]],
            [Alert(**each) for each in run["alerts"]],
            [Outcome(**each | {"pages": [Page(*page) for page in each["pages"]]}) for each in run["clusters"]],
        )
