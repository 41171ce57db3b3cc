"""Tests moving an IP address between hosts: after a clean detach, after a host fails, and when that host returns."""

from __future__ import annotations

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
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually_equal

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
NAME = f"wnm{os.getpid()}"
HOSTS = ("A", "B", "C")
MOBILE, CIDR = "10.2.1.7", "10.2.1.7/24"
MAC = "02:00:00:00:77:07"
FOUND_S = 1.0
"""The time limit for all hosts to reach the moved address."""
STEADY_S = 2.0
"""How long to watch for the address flapping between hosts. It is announced again within a second."""
PORT = 4242
PATIENCE_S = 0.1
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
def made() -> Iterator[World]:
    with quiet_lab(TEXT) as lab, ExitStack() as stack:
        world = World(lab)
        for host in HOSTS:
            eventually_equal(lambda host=host: world.weave(host, "status", "peers").count("established"), 6)  # type: ignore[misc]
            stack.enter_context(answering(world, host))
        yield world


@pytest.fixture
def world(made: World) -> Iterator[World]:
    yield made
    for one, other in ("AB", "AC"):
        made.lab.heal(one, other)
    for host in HOSTS:
        made.try_to(host, "weave", "detach", CIDR, made.path(f"{host}.mobile"))


@contextmanager
def answering(world: World, host: str) -> Iterator[None]:
    """Run a UDP server in a host's mobile container that responds with the host's name."""
    ear = run_in(world.path(f"{host}.mobile"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
    ear.bind(("", PORT))

    def answer() -> None:
        while True:
            asked, who = ear.recvfrom(16)
            if asked == b"end":
                return
            try:
                ear.sendto(host.encode(), who)
            except OSError:
                # The request arrived just before the interface was removed.
                continue

    thread = threading.Thread(target=answer)
    thread.start()
    try:
        yield
    finally:
        own = run_in(world.path(f"{host}.mobile"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        own.sendto(b"end", ("127.0.0.1", PORT))
        thread.join()
        own.close()
        ear.close()


def who_answers(world: World, host: str) -> str:
    """Return the host on which a watcher container reaches the mobile address, or "" if it cannot."""
    with run_in(world.path(f"{host}.watch"), lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as mouth:
        mouth.settimeout(PATIENCE_S)
        try:
            mouth.sendto(b"where", (MOBILE, PORT))
            return mouth.recv(16).decode()
        except OSError:
            return ""


def settles(world: World, where: str, watchers: str = "ABC", *, for_s: float = 0.0) -> float:
    """Wait until all watchers reach the address on `where`, and return the delay. It must stay there for `for_s`."""
    begin = time.monotonic()
    eventually_equal(lambda: {who_answers(world, host) for host in watchers}, {where})
    took = time.monotonic() - begin
    until = time.monotonic() + for_s
    while time.monotonic() < until:
        assert {who_answers(world, host) for host in watchers} == {where}, "it goes back and forth"
    return took


def attach(world: World, host: str, *words: str) -> None:
    assert world.weave(host, "attach", CIDR, *words, world.path(f"{host}.mobile")) == MOBILE


@pytest.mark.parametrize("words", [(), ("--mac", MAC)], ids=["its own MAC address", "a fixed one"])
def test_address_moved_by_detach_and_attach_is_reachable_within_a_second(world: World, words: tuple[str, ...]) -> None:
    attach(world, "A", *words)
    assert settles(world, "A") < FOUND_S
    for before, after in ("AB", "BC"):
        world.weave(before, "detach", CIDR, world.path(f"{before}.mobile"))
        attach(world, after, *words)
        assert settles(world, after) < FOUND_S
    if words:
        assert MAC in world.run("C.mobile", "ip", "link", "show", "ethwe")


@pytest.mark.parametrize("words", [(), ("--mac", MAC)], ids=["its own MAC address", "a fixed one"])
def test_host_that_returns_from_a_partition_does_not_reclaim_a_moved_address(
    world: World, words: tuple[str, ...]
) -> None:
    attach(world, "A", *words)
    settles(world, "A")
    for other in "BC":
        world.lab.cut("A", other)
    attach(world, "B", *words)
    assert settles(world, "B", "BC") < FOUND_S
    assert who_answers(world, "A") == "A", "it lives, and knows of nothing"
    for other in "BC":
        world.lab.heal("A", other)
    healed, wrong_s = time.monotonic(), 0.0
    while who_answers(world, "A") != "B":
        since = time.monotonic()
        assert since < healed + TIMEOUT_S
        if {who_answers(world, host) for host in "BC"} != {"B"}:
            wrong_s += time.monotonic() - since
    assert wrong_s < FOUND_S, "who has found it finds it all the time"
    assert settles(world, "B", for_s=STEADY_S) < FOUND_S
    assert f"{CIDR} is in use by " in world.weave("A", "report")
    world.weave("B", "detach", CIDR, world.path("B.mobile"))
    assert settles(world, "A") < FOUND_S, "nobody else wants it any more"


@pytest.mark.parametrize(("cidr", "own"), [("10.2.1.9/24", "10.2.1.2{}/24"), ("fd00:2:1::9/64", "fd00:2:1::2{}/64")])
def test_address_moved_to_an_existing_interface_gets_the_first_packet(world: World, cidr: str, own: str) -> None:
    address = cidr.partition("/")[0]
    places = {host: world.path(f"{host}.mobile") for host in "BC"}
    world.weave("A", "attach", own.format(1), world.path("A.watch"))

    def is_found() -> bool:
        return world.try_to("A.watch", "ping", "-qn", "-c1", "-W1", address).returncode == 0

    try:
        for number, (host, path) in enumerate(places.items(), 2):
            world.weave(host, "attach", own.format(number), path)
        for host in "BCB":
            world.weave(host, "attach", cidr, places[host])
            assert is_found(), f"{address} has come to {host}"
            world.weave(host, "detach", cidr, places[host])
        world.weave("C", "expose", cidr)
        assert is_found(), f"{address} has come to the bridge of C"
        world.weave("C", "hide", cidr)
        world.weave("B", "attach", cidr, places["B"])
        assert is_found(), f"{address} has come back to B"
        world.weave("B", "detach", cidr, places["B"])
    finally:
        for number, (host, path) in enumerate(places.items(), 2):
            world.try_to(host, "weave", "detach", own.format(number), path)
        world.try_to("A", "weave", "detach", own.format(1), world.path("A.watch"))
