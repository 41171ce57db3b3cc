"""Tests moving an IP address between hosts: after a clean detach, after a host fails, and when that host returns."""

import os
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pytest

from datapath.netns import run_in
from tests.kernel.edge_world import World
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnm{os.getpid()}"
HOSTS = ("A", "B", "C")
MOBILE, CIDR = "10.2.1.7", "10.2.1.7/24"
MAC = "02:00:00:00:77:07"
OUTAGE_MAX_S = 1.0
"""How long a returning host may divert the moved address from its new holder."""
NEVER_EXPIRE = (
    "net.ipv4.neigh.ethwe.base_reachable_time_ms=3600000",
    "net.ipv4.neigh.ethwe.delay_first_probe_time=3600",
)
"""With these settings, only a gratuitous ARP request corrects a watcher's neighbour cache."""
STEADY_S = 2.0
"""How long to watch for the address flapping between hosts. It is announced again within a second."""
PORT = 4242
RESPONSE_TIMEOUT_S = 0.1
"""How long to wait for a response."""
TEXT = lab_file(
    NAME,
    HOSTS,
    launch=consensus(3),
    links=("AB", "BC", "AC"),
    containers=[f"{host}.mobile" for host in HOSTS],
    attached={f"{host}.watch": [f"10.2.1.{number}/24"] for number, host in enumerate(HOSTS, 1)},
)


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    with quiet_lab(TEXT) as lab, ExitStack() as stack:
        world = World(lab)
        for host in HOSTS:
            eventually_equal(lambda host=host: world.weave(host, "status", "peers").count("established"), 6)  # type: ignore[misc]
            world.run(f"{host}.watch", "sysctl", "-qw", *NEVER_EXPIRE)
            stack.enter_context(udp_server(world, host))
        yield world


@pytest.fixture
def world(shared_world: World) -> Iterator[World]:
    yield shared_world
    for one, other in ("AB", "AC"):
        shared_world.lab.heal(one, other)
    for host in HOSTS:
        shared_world.try_to(host, "weave", "detach", CIDR, shared_world.path(f"{host}.mobile"))


@contextmanager
def udp_server(world: World, host: str) -> Iterator[None]:
    """Run a UDP server in a host's mobile container that responds with the host's name."""
    server = run_in(world.path(f"{host}.mobile"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    server.bind(("", PORT))

    def serve() -> None:
        while True:
            request, client = server.recvfrom(16)
            if request == b"end":
                return
            try:
                server.sendto(host.encode(), client)
            except OSError:
                # The request arrived just before the interface was removed.
                continue

    thread = threading.Thread(target=serve)
    thread.start()
    try:
        yield
    finally:
        stopper = run_in(world.path(f"{host}.mobile"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        stopper.sendto(b"end", ("127.0.0.1", PORT))
        thread.join()
        stopper.close()
        server.close()


def responder(world: World, host: str) -> str:
    """Return the host on which a watcher container reaches the mobile address, or "" if it cannot."""
    with run_in(world.path(f"{host}.watch"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
        sock.settimeout(RESPONSE_TIMEOUT_S)
        try:
            sock.sendto(b"where", (MOBILE, PORT))
            return sock.recv(16).decode()
        except OSError:
            return ""


def wait_for_convergence(world: World, where: str, watchers: str = "ABC", *, for_s: float = 0.0) -> None:
    """Wait until all watchers reach the address on `where`. It must stay there for `for_s`."""
    eventually_equal(lambda: {responder(world, host) for host in watchers}, {where})
    deadline = time.monotonic() + for_s
    while time.monotonic() < deadline:
        assert {responder(world, host) for host in watchers} == {where}, "the address flaps between hosts"


def attach(world: World, host: str, *args: str) -> None:
    assert world.weave(host, "attach", CIDR, *args, world.path(f"{host}.mobile")) == MOBILE


@pytest.mark.parametrize("args", [(), ("--mac", MAC)], ids=["its own MAC address", "a fixed one"])
def test_address_moved_by_detach_and_attach_is_announced_to_all_hosts(world: World, args: tuple[str, ...]) -> None:
    attach(world, "A", *args)
    wait_for_convergence(world, "A")
    for before, after in ("AB", "BC"):
        world.weave(before, "detach", CIDR, world.path(f"{before}.mobile"))
        attach(world, after, *args)
        wait_for_convergence(world, after)
    if args:
        assert MAC in world.run("C.mobile", "ip", "link", "show", "ethwe")


@pytest.mark.parametrize("args", [(), ("--mac", MAC)], ids=["its own MAC address", "a fixed one"])
def test_host_that_returns_from_a_partition_does_not_reclaim_a_moved_address(
    world: World, args: tuple[str, ...]
) -> None:
    attach(world, "A", *args)
    wait_for_convergence(world, "A")
    for other in "BC":
        world.lab.cut("A", other)
    attach(world, "B", *args)
    wait_for_convergence(world, "B", "BC")
    assert responder(world, "A") == "A", "the partitioned host must keep the address"
    for other in "BC":
        world.lab.heal("A", other)
    healed, wrong_s = time.monotonic(), 0.0
    while responder(world, "A") != "B":
        since = time.monotonic()
        assert since < healed + TIMEOUT_S
        if {responder(world, host) for host in "BC"} != {"B"}:
            wrong_s += time.monotonic() - since
    assert wrong_s < OUTAGE_MAX_S, "B and C must keep reaching the moved address"
    wait_for_convergence(world, "B", for_s=STEADY_S)
    assert f"{CIDR} is in use by " in world.weave("A", "report")
    world.weave("B", "detach", CIDR, world.path("B.mobile"))
    wait_for_convergence(world, "A")


@pytest.mark.parametrize(("cidr", "own"), [("10.2.1.9/24", "10.2.1.2{}/24"), ("fd00:2:1::9/64", "fd00:2:1::2{}/64")])
def test_address_moved_to_an_existing_interface_gets_the_first_packet(world: World, cidr: str, own: str) -> None:
    address = cidr.partition("/")[0]
    paths = {host: world.path(f"{host}.mobile") for host in "BC"}
    world.weave("A", "attach", own.format(1), world.path("A.watch"))

    def is_reachable() -> bool:
        return world.try_to("A.watch", "ping", "-qn", "-c1", "-W1", address).returncode == 0

    try:
        for number, (host, path) in enumerate(paths.items(), 2):
            world.weave(host, "attach", own.format(number), path)
        for host in "BCB":
            world.weave(host, "attach", cidr, paths[host])
            assert is_reachable(), f"{address} must be reachable on {host}"
            world.weave(host, "detach", cidr, paths[host])
        world.weave("C", "expose", cidr)
        assert is_reachable(), f"{address} must be reachable on C's bridge"
        world.weave("C", "hide", cidr)
        world.weave("B", "attach", cidr, paths["B"])
        assert is_reachable(), f"{address} must be reachable on B again"
        world.weave("B", "detach", cidr, paths["B"])
    finally:
        for number, (host, path) in enumerate(paths.items(), 2):
            world.try_to(host, "weave", "detach", own.format(number), path)
        world.try_to("A", "weave", "detach", own.format(1), world.path("A.watch"))
