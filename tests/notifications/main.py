"""Counts duplicate, late and missing notifications of real Alertmanager clusters under faults and restarts."""

import argparse
import os
import random
import re
import sys
import time
from pathlib import Path

import play
import report
import scenario_report
import state
from clusters import Cluster, Contestant
from machines import TRANSPORTS, launcher_timers
from record import Run
from scenarios import SCENARIOS, draw_scenario
from schedule import ALL_FAULTS, MAX_SIZE, Alert, Fault, draw_alerts, draw_faults, large_messages

# When the benchmark exits, the kernel stops all its processes and removes its networks.
UNSHARE = ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
CONTESTANTS = ["plain", "plain,timers", "tls,timers", "hushwire"]
SCENARIO_CONTESTANTS = ["plain", "hushwire"]
SIZES = range(2, MAX_SIZE + 1)
STATE_CONTESTANTS = ["hushwire,pushpull-interval=60s", "hushwire"]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/notifications.sh", description=__doc__)
    commands = parser.add_subparsers(required=True)
    run = commands.add_parser("run", help="play the faults of one seed, in 16 minutes")
    scenario = commands.add_parser("scenario", help="crash, restart, remove or lose members, in up to 7 minutes")
    described = "; ".join(f"{name}: {each.description}" for name, each in SCENARIOS.items())
    scenario.add_argument("scenario", choices=SCENARIOS, metavar="scenario", help=described)
    cost = commands.add_parser("state", help="measure the cost of full exchanges with many silences")
    for command, contestants in ((run, CONTESTANTS), (scenario, SCENARIO_CONTESTANTS), (cost, STATE_CONTESTANTS)):
        command.add_argument("folder", type=Path, help="a new folder for logs and results")
        command.add_argument(
            "contestants",
            nargs="*",
            type=parse_contestant,
            default=[Contestant(name) for name in contestants],
            help=f"TRANSPORT[,timers][,tls][,FLAG=VALUE]...; transports: {' '.join(TRANSPORTS)}; `timers` adds those "
            f"of `hushwire exec`, FLAG is one of --cluster.*; default: {' '.join(contestants)}",
        )
        command.add_argument("--prefix", default="10.99.0.", help="an overlay address without the member's number")
    for command in (run, scenario):
        command.add_argument("--seed", type=int, default=1, help="decides the order and times of faults and alerts")
        command.add_argument("--rate", type=float, default=2, help="alerts per second")
    only = (
        "play only the faults with a matching name; the word `sites` selects cuts between two sites, for --sizes 4, "
        "and `short` or `lasting` selects such cuts of a pair, for --sizes 3"
    )
    run.add_argument("--only", default="", metavar="REGEX", help=only)
    run.add_argument("--rounds", type=int, default=1, help="how often each fault occurs")
    run.add_argument("--no-death", action="store_true", help="do not kill the first member at the end")
    scenario.add_argument("--seconds", type=float, help="how long alerts fire; default: until its effects have ended")
    cost.add_argument("--silences", type=int, default=30_000)
    cost.add_argument("--seconds", type=float, default=120, help="how long to measure")
    show = commands.add_parser("report", help="add up earlier runs")
    show.add_argument("folders", type=Path, nargs="+")
    show.add_argument("--why", metavar="CONTESTANT", help="list the causes of its duplicates")
    for command, function, sizes in (
        (run, run_faults, [2, 3]),
        (scenario, run_scenario, [2, 3, 4]),
        (cost, run_state, [2, 3]),
        (show, run_report, SIZES),
    ):
        command.add_argument("--sizes", type=int, nargs="+", default=sizes, choices=SIZES, help="cluster sizes")
        command.set_defaults(function=function)
    return parser.parse_args()


def parse_contestant(name: str) -> Contestant:
    try:
        return Contestant(name)
    except ValueError as error:
        raise argparse.ArgumentTypeError(error) from error


def create_clusters(options: argparse.Namespace) -> list[Cluster]:
    """Restarts the benchmark in its own namespaces, and creates the machines there."""
    if options.folder.exists():
        raise RuntimeError(f"{options.folder} exists; name a new folder")
    if not os.environ.get("NOTIFICATIONS_INSIDE"):
        os.execvpe("unshare", [*UNSHARE, sys.executable, *sys.argv], {**os.environ, "NOTIFICATIONS_INSIDE": "1"})
    print("timers:", *launcher_timers(), flush=True)
    return [
        Cluster.create(options.folder, contestant, size, index, options.prefix)
        for index, contestant in enumerate(dict.fromkeys(options.contestants))
        for size in dict.fromkeys(options.sizes)
    ]


def start(clusters: list[Cluster]) -> None:
    for cluster in clusters:
        cluster.start()
    for cluster in clusters:
        cluster.wait_until_ready()


def run_faults(options: argparse.Namespace) -> None:
    rng = random.Random(options.seed)
    faults = draw_faults(rng, options.only, options.rounds, death=not options.no_death, size=max(options.sizes))
    if not faults:
        raise RuntimeError(f"no fault matches; there are: {'; '.join(fault.name for fault in ALL_FAULTS)}")
    alerts = draw_alerts(rng, options.rate, faults[-1].end)
    play_and_report(options, faults, alerts + large_messages(faults, len(alerts)))


def run_scenario(options: argparse.Namespace) -> None:
    min_size = SCENARIOS[options.scenario].min_size
    options.sizes = [size for size in options.sizes if size >= min_size]
    if not options.sizes:
        raise RuntimeError(f"{options.scenario} needs --sizes of {min_size} or more")
    fault, alerts = draw_scenario(random.Random(options.seed), options.scenario, options.rate, options.seconds)
    play_and_report(options, [fault], alerts)


def play_and_report(options: argparse.Namespace, faults: list[Fault], alerts: list[Alert]) -> None:
    clusters = create_clusters(options)
    start(clusters)
    play.record(clusters, faults, alerts).save(options.folder)
    print_report([options.folder], options.sizes, why=None)
    for cluster in clusters:
        cluster.check_running()


def run_state(options: argparse.Namespace) -> None:
    clusters = create_clusters(options)
    file = options.folder / "silences"
    file.write_bytes(state.snapshot(options.silences, int(time.time())))
    for cluster in clusters:
        state.preload(cluster, file)
    start(clusters)
    print(f"state: {file.stat().st_size / 1e6:.1f} MB\n")
    print(state.measure(clusters, options.silences, options.seconds))


def run_report(options: argparse.Namespace) -> None:
    print_report(options.folders, options.sizes, options.why)


def print_report(folders: list[Path], sizes: list[int], why: str | None) -> None:
    """Prints all tables. A missing notification is an error."""
    runs = [Run.load(folder) for folder in folders]
    for folder, run in zip(folders, runs, strict=True):
        print(f"{folder}: {report.lateness(run)}")
    missing = []
    if fault_runs := [run for run in runs if not scenario_report.is_scenario(run)]:
        missing += print_faults(report.Tally(fault_runs, sizes), why)
    if samples := scenario_report.collect([run for run in runs if scenario_report.is_scenario(run)], sizes):
        print("", scenario_report.summary(samples), sep="\n")
        missing += [name for (_, _, name), group in samples.items() if any(each.missing for each in group)]
    if missing:
        raise RuntimeError(f"notifications are missing: {' '.join(dict.fromkeys(missing))}")


def print_faults(tally: report.Tally, why: str | None) -> list[str]:
    """Prints the tables of network faults, and returns the contestants that missed a notification."""
    if why and why not in tally.names:
        raise RuntimeError(f"{why} is not in all runs; these are: {' '.join(tally.names)}")
    print("", *map(tally.by_fault, report.Measure), tally.summary(), sep="\n")
    for cause, count in sorted(tally.causes[why].items() if why else ()):
        print(f"{count:5}  {cause}")
    return [name for name in tally.names if tally.total(report.Measure.MISSING, name)]


if __name__ == "__main__":
    arguments = parse_arguments()
    try:
        arguments.function(arguments)
    except (RuntimeError, OSError, re.error) as failure:
        sys.exit(f"notifications: {failure}")
