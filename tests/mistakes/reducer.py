"""Shortens a failing sequence until it needs each of its actions."""

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

Failure = TypeVar("Failure")


def reduce(
    steps: list[int], failure: Failure, attempt: Callable[[list[int]], Failure | None], jobs: int
) -> tuple[list[int], Failure]:
    """Returns the shortest selection that `attempt` has made fail, and its failure. The first step always stays."""
    tried = [steps]
    while True:
        first, *rest = steps
        # A fault is usually in the last action, alone or with one other.
        selections = [[], rest[-1:], *([other, rest[-1]] for other in rest[:-1])]
        selections += [[other for other in rest if other != omitted] for omitted in rest]
        candidates: list[list[int]] = []
        for selection in selections:
            if [first, *selection] not in tried + candidates:
                candidates.append([first, *selection])
        found = None
        while candidates and not found:
            batch, candidates = candidates[:jobs], candidates[jobs:]
            tried += batch
            with ThreadPoolExecutor(jobs) as pool:
                results = list(zip(batch, pool.map(attempt, batch), strict=True))
            found = next(((selection, result) for selection, result in results if result), None)
        if not found:
            return steps, failure
        steps, failure = found
