"""What the site's containers, its monitor and its operator do all day."""

import http.client
import itertools
import re
import socket
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path

from tests.chaos.hosts import EXTERNAL_NAME
from tests.chaos.probes import CLOSED_PORT, DENIED_TIMEOUT_S, Namespace
from tests.docker.versions.docker_pair import EXTERNAL
from tests.endurance.activity import Activity, Kind
from tests.endurance.connections import Route
from tests.endurance.site import (
    BYSTANDERS,
    DB_PORTS,
    HOSTS,
    PLUGIN,
    PROJECT,
    PROJECT_NETWORK,
    PROXY,
    SLEEP,
    Site,
    namespace_of,
)
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually
from tests.support.web_ui import LIVE_REQUEST

STATUS_ADDRESS = ("127.0.0.1", 6784)
MONITORED = ("/healthz", f"/healthz?project={PROJECT}", "/metrics")
VISITORS = ((f"{PLUGIN} --net=weave", "app"), (f"{PLUGIN} --net={PROJECT_NETWORK}", "web"), (PROXY, "crawler"))
"""The ways to start a container that comes and goes, each with a container that can reach it."""
ETH_P_ALL = 3
HEADERS_SIZE = 38
"""Enough of a frame to show its addresses and ports."""
ARP_REQUEST = bytes.fromhex("0806 0001 0800 0604 0001")
"""Like any switch, the bridge floods the unicast probes for a container that is gone. They reveal no more than the
broadcast that follows."""


def routes(site: Site, stack: ExitStack) -> Iterator[tuple[str, Route, float]]:
    """Yield each route with its name and its short connections per second."""
    outside, ns = _router(site), site.namespace
    first = site.hosts[HOSTS[0]]
    eventually(first.namespace.overlay_addresses, "the overlay address of the exporting host")
    (gateway,) = first.namespace.overlay_addresses()
    for client, port in DB_PORTS.items():
        yield f"{client} to db, under a policy", Route(stack, ns(client), ns("db"), (site.address("db"), port)), 4
    yield "app to a service on its host", Route(stack, ns("app"), ns("queue"), (gateway, 8001)), 50
    yield "app to a service on another host", Route(stack, ns("app"), ns("api"), (gateway, 8002)), 4
    yield "outside to an export", Route(stack, outside, ns("api"), (first.address, 8003)), 4


def lookups(site: Site) -> Iterator[Activity]:
    """Yield lookups through the DNS server itself, a relay to other servers, and a relay to Docker's."""
    for client, name, address, per_s in (
        ("crawler", EXTERNAL_NAME, EXTERNAL, 4),
        ("crawler", "api.weave.local", site.address("api"), 4),
        ("mailer", EXTERNAL_NAME, EXTERNAL, 15),
        ("web", "db", site.address("db"), 4),
        ("worker", EXTERNAL_NAME, EXTERNAL, 1),
    ):
        work = partial(_look_up, site.namespace(client), name, address)
        yield Activity(f"{client} looks up {name}", Kind.LOOKUP, per_s, work)


def background(site: Site, stack: ExitStack) -> Iterator[Activity]:
    """Yield all other activities."""
    yield Activity("containers come and go", Kind.CONTAINER, 1 / 10, partial(_visit, site, itertools.count()))
    denied = partial(_check_denied, site.namespace("worker"), site.address("db"))
    yield Activity("the policy holds", Kind.CHECK, 1 / 10, denied)
    for host in site.hosts.values():
        yield Activity(f"the monitor of {host.name}", Kind.CHECK, 1 / 10, partial(_monitor, host.namespace))
    first = site.hosts[HOSTS[0]].namespace
    stream = stack.enter_context(_open_web_ui(first))
    yield Activity("the open web UI", Kind.CHECK, 1, partial(_read_events, stream))
    yield Activity("a web UI that is closed at once", Kind.CHECK, 1 / 10, lambda: _open_web_ui(first).close())
    for name in BYSTANDERS:
        capture = stack.enter_context(_capture(site.namespace(name)))
        yield Activity(f"the bystander {name}", Kind.CHECK, 1, partial(_check_no_unicast, capture))
    loopback = Route(stack, _router(site), _router(site), ("127.0.0.1", 8000))
    yield Activity("loopback without weavenet", Kind.REFERENCE, 10, loopback.request)


def _router(site: Site) -> Namespace:
    return Namespace(Path(f"/proc/{site.cluster.router.pid}"))


def _look_up(client: Namespace, name: str, address: str) -> None:
    addresses = client.resolve(name)
    assert addresses == [address], f"the response has {addresses} instead of {address}"


def _visit(site: Site, numbers: Iterator[int]) -> None:
    """Start a container, reach it by its name, and remove it."""
    number = next(numbers)
    host, name = site.hosts[HOSTS[number % len(HOSTS)]], f"job{number}"
    start, neighbour = VISITORS[number // len(HOSTS) % len(VISITORS)]
    host.machine(*f"{start} --name={name} {SLEEP}".split())
    try:
        client, (address,) = site.namespace(neighbour), namespace_of(host, name).overlay_addresses()
        eventually(lambda: client.resolve(name) == [address], f"the name {name}")
        assert client.connects(address, CLOSED_PORT, TIMEOUT_S), f"{neighbour} does not reach {name}"
    finally:
        host.machine("docker", "rm", "-f", name)


def _check_denied(client: Namespace, address: str) -> None:
    assert not client.connects(address, CLOSED_PORT, DENIED_TIMEOUT_S), "a port that the policy denies has responded"


def _monitor(host: Namespace) -> None:
    with closing(http.client.HTTPConnection(*STATUS_ADDRESS)) as connection:
        connection.sock = host.open_socket(socket.SOCK_STREAM)
        connection.sock.settimeout(TIMEOUT_S)
        connection.sock.connect(STATUS_ADDRESS)
        for path in MONITORED:
            connection.request("GET", path)
            response = connection.getresponse()
            body = response.read()
            assert response.status == http.client.OK, f"GET {path}: {response.status} {body.decode()}"


def _open_web_ui(host: Namespace) -> socket.socket:
    stream = host.open_socket(socket.SOCK_STREAM)
    stream.connect(STATUS_ADDRESS)
    stream.sendall(LIVE_REQUEST)
    stream.setblocking(False)
    return stream


def _read_events(stream: socket.socket) -> None:
    with suppress(BlockingIOError):
        while data := stream.recv(1 << 16):
            assert not re.match(rb"HTTP/1.1 (?!101)", data), data
        raise ConnectionError("the agent has closed the event stream")


def _capture(container: Namespace) -> socket.socket:
    """Return a socket that receives all frames of the container's overlay interface."""
    (interface,) = re.findall(r"^(\S+)\t00[0-9A-F]{4}0A\t", (container.process / "net/route").read_text(), re.MULTILINE)
    capture = container.open_socket(socket.SOCK_RAW, family=socket.AF_PACKET)
    capture.bind((interface, ETH_P_ALL))
    capture.setblocking(False)
    return capture


def _check_no_unicast(capture: socket.socket) -> None:
    frames = []
    with suppress(BlockingIOError):
        while True:
            frame, (_, _, kind, *_) = capture.recvfrom(HEADERS_SIZE)
            if kind == socket.PACKET_OTHERHOST and not frame.startswith(ARP_REQUEST, 12):
                frames.append(frame)
    assert not frames, f"it has received {len(frames)} unicast frames for others, such as {frames[0].hex(' ', -2)}"
