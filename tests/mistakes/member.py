"""Observes the Alertmanager of a machine by its API and its sockets."""

import http.client
import json
from contextlib import closing
from typing import Any

from machine import Machine
from underlay import STATE_REQUEST

# For Alertmanager to start and to settle, which takes 60 s at most.
START_TIMEOUT = 90


def api(machine: Machine, path: str, body: object = None) -> Any:  # noqa: ANN401
    """Returns the reply of a machine's Alertmanager; None if there is none."""
    method, data = ("GET", None) if body is None else ("POST", json.dumps(body))
    try:
        with closing(http.client.HTTPConnection(machine.host.underlay, 9093, timeout=5)) as connection:
            connection.request(method, f"/api/v2/{path}", data, {"Content-Type": "application/json"})
            reply = connection.getresponse()
            return json.loads(reply.read() or "true") if reply.status == 200 else None
    except (OSError, http.client.HTTPException):
        return None


def view(machine: Machine) -> tuple[str, dict[str, str]]:
    """Returns the member's name, and the addresses of all that it lists, by name. Both are empty without gossip."""
    cluster = (api(machine, "status") or {}).get("cluster", {})
    return cluster.get("name", ""), {peer["name"]: peer["address"] for peer in cluster.get("peers") or []}


def members(machine: Machine) -> list[str]:
    return sorted(view(machine)[1].values())


def cluster_of(machine: Machine, machines: list[Machine]) -> dict[Machine, str]:
    """Returns the running members that this one lists, directly or through others, with their advertised addresses."""
    views = {it: view(it) for it in machines}
    known = dict(views[machine][1])
    for _ in machines:
        for name, listed in views.values():
            if name in known:
                known |= listed
    return {it: known[name] for it, (name, _) in views.items() if name in known}


def is_ready(machine: Machine) -> bool:
    status = api(machine, "status")
    return bool(status) and status["cluster"]["status"] != "settling"


def gossip_port(machine: Machine) -> str:
    """Returns the address at which the gossip port is open; empty if it is closed."""
    sockets = machine.run(machine.host.beside_member("ss -Hltn 'sport = 9094'")).output
    return " ".join(line.split()[3] for line in sockets.splitlines())


def has_interface(machine: Machine) -> bool:
    return machine.run(machine.host.beside_member("ip link show hush0")).status == 0


def reaches(machine: Machine, other: Machine) -> bool:
    """Returns true if the member of another machine sends its state through the tunnel."""
    request = "".join(f"\\x{byte:02x}" for byte in STATE_REQUEST)
    ask = f"""timeout 3 bash -c 'exec 3<>/dev/tcp/{other.host.overlay}/9094; printf "{request}" >&3; read -n 1 <&3'"""
    # Without the interface, the gateway would answer.
    return has_interface(machine) and machine.run(machine.host.beside_member(ask)).status == 0
