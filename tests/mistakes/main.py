"""Plays random sequences of an operator's actions, and reduces those that break a property."""

import argparse
import json
import shutil
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

from actions import ACTIONS, FIRST_ACTIONS
from generator import Sequence, generate
from player import Player, Report
from reducer import reduce


def numbers(text: str) -> list[int]:
    """Parses a list such as 1,5-7."""
    ranges = [part.partition("-") for part in text.split(",")]
    return [number for first, _, last in ranges for number in range(int(first), int(last or first) + 1)]


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/mistakes.sh", description=__doc__)
    parser.add_argument("seeds", type=numbers, help="such as 7, or 1-50")
    parser.add_argument("--actions", type=int, default=8, help="the length of each sequence (default: 8)")
    parser.add_argument("--only", type=numbers, help="plays only these actions of a sequence, such as 0,3")
    parser.add_argument("--jobs", type=int, default=4, help="the sequences that run at once (default: 4)")
    parser.add_argument("--no-reduce", action="store_true", help="prints a failure as it was found")
    parser.add_argument("--logs", type=Path, default=Path("target/mistakes"), help="(default: target/mistakes)")
    for name in "--tree", "--package", "--previous", "--play-in":
        parser.add_argument(name, type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.actions < 1 or options.jobs < 1 or not options.seeds:
        parser.error("it needs at least one seed, one action and one job")
    if options.only and (options.only[0] != 0 or max(options.only) >= options.actions):
        parser.error("--only must begin with 0, which installs hushwire, and stay below --actions")
    return options


def play(options: argparse.Namespace, seed: int, only: list[int]) -> Report:
    """Plays a sequence in a process with namespaces of its own."""
    selection = ",".join(map(str, only))
    folder = options.logs.absolute() / f"{seed}-{selection.replace(',', '.')}"
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    command = ["setpriv", "--pdeathsig=TERM", "unshare", "--net", "--mount"]
    # systemd-nspawn keeps files for each machine's name in /run.
    command += ["sh", "-c", 'mount -t tmpfs run /run && exec "$@"', "-"]
    command += [sys.executable, "-B", __file__, str(seed), f"--actions={options.actions}", f"--only={selection}"]
    command += [f"--{name}={getattr(options, name)}" for name in ("tree", "package", "previous")]
    done = subprocess.run([*command, f"--play-in={folder}"], capture_output=True, text=True, check=False)
    if done.returncode:
        return Report(broken="setup", evidence=f"the test itself has failed, see {folder}:\n{done.stderr[-1500:]}")
    report = Report(**json.loads(done.stdout))
    if report.broken:
        report.evidence += f"\nlogs: {folder}"
    return report


def run(options: argparse.Namespace) -> bool:
    """Returns true if all seeds pass."""
    only = options.only or list(range(options.actions))

    def play_seed(seed: int) -> Report:
        report = play(options, seed, only)
        print(f"seed {seed}, {report.seconds:.0f} s: {report.evidence or 'passed'}", flush=True)
        return report

    with ThreadPoolExecutor(options.jobs) as pool:
        reports = dict(zip(options.seeds, pool.map(play_seed, options.seeds), strict=True))
    summarize(list(reports.values()))
    for seed, report in reports.items():
        if report.broken:
            explain(options, seed, only[: max(1, len(report.actions))], report)
    return not any(report.broken for report in reports.values())


def summarize(reports: list[Report]) -> None:
    counts = Counter(name for report in reports for name in report.actions)
    print("\ntimes  action")
    for action in [*FIRST_ACTIONS, *ACTIONS]:
        print(f"{counts[action.name]:5}  {action.name}")
    passed, minutes = sum(not it.broken for it in reports), sum(it.seconds for it in reports) / 60
    checks, promises = sum(it.checks for it in reports), sum(it.promises for it in reports)
    print(f"\n{passed} of {len(reports)} sequences passed: {counts.total()} actions, {minutes:.0f} minutes in all")
    print(f"{checks} checks, at {promises} of which doctor or wait --joined passed everywhere")
    print(f"{sum(it.signals for it in reports)} signals reached attach or detach", flush=True)


def explain(options: argparse.Namespace, seed: int, only: list[int], report: Report) -> None:
    def attempt(selection: list[int]) -> Report | None:
        shorter = play(options, seed, selection)
        return shorter if shorter.broken == report.broken else None

    shortest = report
    if not options.no_reduce and report.broken != "setup":
        only, shortest = reduce(only, report, attempt, options.jobs)
    print(f"\n== seed {seed}", *shortest.commands, shortest.evidence, sep="\n")
    print(f"replay: scripts/mistakes.sh {seed} --actions {options.actions} --only {','.join(map(str, only))}")


def terminate(*_: object) -> None:
    """Exits, which removes the machines. The signal comes again for each thread of a parent that has ended."""
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    sys.exit("terminated")


def main() -> None:
    options = parse()
    if not options.play_in:
        # Ctrl-C must not wait for the queued sequences. The running ones end with this process.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        sys.exit(0 if run(options) else 1)
    signal.signal(signal.SIGTERM, terminate)
    whole = generate(options.seeds[0], options.actions)
    player = Player(Sequence(whole.hosts, [whole.steps[index] for index in options.only]), options.play_in)
    print(json.dumps(asdict(player.play(options.tree, options.package, options.previous))))


if __name__ == "__main__":
    main()
