"""Measures the CPU time and traffic of an idle cluster with many silences, which each full exchange sends again."""

import os
import random
import time
import uuid
from pathlib import Path

from clusters import Cluster
from report import table


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def message(*fields: tuple[int, bytes]) -> bytes:
    """Returns a protobuf message whose fields are strings or messages."""
    return b"".join(varint(number << 3 | 2) + varint(len(value)) + value for number, value in fields)


def snapshot(count: int, now: int) -> bytes:
    """Returns Alertmanager's file `silences`, with active silences that have two matchers and a comment each."""
    rng, entries = random.Random(0), []
    for number in range(count):
        start, end = (b"\x08" + varint(now + sign * rng.randrange(3600, 86400)) for sign in (-1, 1))
        silence = message(
            (1, str(uuid.UUID(int=rng.getrandbits(128), version=4)).encode()),
            (2, message((2, b"alertname"), (3, b"DiskAlmostFull"))),
            (2, message((2, b"instance"), (3, f"host{number}.example.org:9100".encode()))),
            (3, start),
            (4, end),
            (5, start),
            (8, b"oncall@example.org"),
            (9, f"Planned maintenance, ticket {rng.randrange(10**6)}".encode()),
        )
        entry = message((1, silence), (2, end))
        entries.append(varint(len(entry)) + entry)
    return b"".join(entries)


def preload(cluster: Cluster, file: Path) -> None:
    """Gives each Alertmanager a snapshot, before its start."""
    for machine in cluster.machines:
        machine.run(f"install -D '{file.resolve()}' /run/alertmanager/silences")


def usage(cluster: Cluster) -> tuple[float, float]:
    """Returns the CPU seconds of an average member's Alertmanager, and the bytes that its machine has sent."""
    ticks = sent = 0
    for machine in cluster.machines:
        process = Path("/proc", str(machine.running["alertmanager"].pid))
        ticks += sum(map(int, (process / "stat").read_text().rpartition(")")[2].split()[11:13]))
        sent += machine.bytes_sent()
    return ticks / os.sysconf("SC_CLK_TCK") / len(cluster.machines), sent / len(cluster.machines)


def measure(clusters: list[Cluster], silences: int, seconds: float) -> str:
    """Returns the table of what one member of each cluster uses."""
    before = [usage(cluster) for cluster in clusters]
    time.sleep(seconds)
    after = [usage(cluster) for cluster in clusters]
    rows = []
    for cluster, (cpu_before, sent_before), (cpu, sent) in zip(clusters, before, after, strict=True):
        first = cluster.machines[0]
        if (loaded := first.metric('alertmanager_silences{state="active"}')) != silences:
            raise RuntimeError(f"{cluster.contestant.name} has {loaded:.0f} of {silences} silences")
        rows.append(
            [
                f"{cluster.contestant.name}, {len(cluster.machines)} members",
                f"{(cpu - cpu_before) / seconds * 100:.1f} %",
                f"{(sent - sent_before) / seconds / 1000:.0f} kB/s",
                len(first.members_lost()),
            ]
        )
    return table([f"{silences} silences", "CPU of one core", "sent", "members declared dead"], rows)
