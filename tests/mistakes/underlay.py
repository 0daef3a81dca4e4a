"""The network between the machines, as others see it: a capture, a bystander and the pager.

The bystander is the machines' default gateway. It has no key, and answers for all overlay addresses.
"""

import http.server
import json
import socket
import socketserver
import struct
import threading
import time
import uuid
from collections import defaultdict
from contextlib import suppress

from actions import GATEWAY, PAGER, Host
from machine import shell

GOSSIP_PORT = 9094
ETH_P_ALL, IP_TRANSPARENT = 3, 19
# A memberlist request for the whole state.
STATE_REQUEST = b"\x06\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen\x00"


class Underlay:
    def __init__(self, hosts: list[Host]) -> None:
        routes = "\n".join(f"ip route add {host.overlay} via {host.underlay}" for host in hosts)
        shell(f"""
            ip link set lo up
            ip link add br0 address 02:00:00:00:00:01 up promisc on type bridge
            ip address add {GATEWAY}/24 dev br0
            ip address add {PAGER}/24 dev br0
            ip rule add iif br0 lookup 100
            ip route add local 10.99.0.0/24 dev lo table 100
            {routes}
        """)
        # The gossip that was readable, and the times at which each alert was paged.
        self.plaintext: list[str] = []
        self.pages: dict[str, list[float]] = defaultdict(list)
        capture = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL))
        capture.bind(("br0", 0))
        self.capture = threading.Thread(target=self._capture, args=[capture], daemon=True)
        self.capture.start()
        for port in 80, GOSSIP_PORT:
            threading.Thread(target=_Server(port, self.pages).serve_forever, daemon=True).start()

    def _capture(self, capture: socket.socket) -> None:
        while True:
            packet, (_, protocol, *_) = capture.recvfrom(200)
            if protocol == 0x0800 and (found := readable_gossip(packet)):
                self.plaintext.append(found)


def readable_gossip(packet: bytes) -> str | None:
    """Describes an IPv4 packet if a machine has sent it with data from or to the gossip port."""
    source, destination = socket.inet_ntoa(packet[12:16]), socket.inet_ntoa(packet[16:20])
    payload = packet[(packet[0] & 15) * 4 :]
    name = {socket.IPPROTO_TCP: "TCP", socket.IPPROTO_UDP: "UDP"}.get(packet[9])
    is_fragment = int.from_bytes(packet[6:8]) & 0x1FFF
    if not name or is_fragment or source in (GATEWAY, PAGER) or destination == PAGER:
        return None
    ports = struct.unpack("!HH", payload[:4])
    data = payload[8 if name == "UDP" else (payload[12] >> 4) * 4 :]
    if GOSSIP_PORT not in ports or not data:
        return None
    return f"{name} {source}:{ports[0]} > {destination}:{ports[1]}: {data[:16]!r}"


def reads_state(address: str) -> bool:
    """Returns true if a gossip port gives the bystander its state."""
    with suppress(OSError), socket.create_connection((address, GOSSIP_PORT), timeout=1) as connection:
        connection.sendall(STATE_REQUEST)
        return bool(connection.recv(1))
    return False


def inject_silence(address: str) -> str:
    """Sends a silence as gossip, and returns its id."""
    identifier, now = str(uuid.uuid4()), int(time.time())
    start, end = (b"\x08" + _varint(seconds) for seconds in (now, now + 3600))
    matcher = _field(2, b"alertname") + _field(3, b"bystander")
    silence = _field(1, identifier.encode()) + _field(2, matcher) + _field(3, start) + _field(4, end) + _field(5, start)
    entry = _field(1, silence) + _field(2, end)
    part = _field(1, b"sil") + _field(2, _varint(len(entry)) + entry)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"\x08" + part, (address, GOSSIP_PORT))
    return identifier


def _varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + _varint(number >> 7)


def _field(number: int, value: bytes) -> bytes:
    """Returns a length-delimited field of a protocol buffer."""
    return bytes([number << 3 | 2]) + _varint(len(value)) + value


class _Server(socketserver.ThreadingTCPServer):
    """Records pages. It accepts connections to any address, so that escaping gossip gets as far as its data."""

    daemon_threads = True

    def __init__(self, port: int, pages: dict[str, list[float]]) -> None:
        self.pages = pages
        super().__init__(("", port), _Handler)

    def server_bind(self) -> None:
        self.socket.setsockopt(socket.SOL_IP, IP_TRANSPARENT, 1)
        super().server_bind()

    def handle_error(self, request: object, client_address: object) -> None:
        """Gossip is no HTTP, and machines lose power."""


class _Handler(http.server.BaseHTTPRequestHandler):
    server: _Server
    timeout = 2

    def do_POST(self) -> None:
        page = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        for alert in page["alerts"]:
            self.server.pages[alert["labels"]["alertname"]].append(time.monotonic())
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass
