"""Tests `weave service` end to end with real agents: exported and imported ports, updates and faults."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterator

import pytest

from adapters.command.lab import kernel as lab_kernel
from adapters.command.lab.file import parse
from adapters.command.lab.hosts import Lab
from adapters.shared import agent_process
from tests.kernel.services_lab import Asking, World, said, text
from tests.support.waiting import eventually_equal

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="agents and namespaces need root")
NAME = f"wnv{os.getpid()}"
DATABASE = "203.0.113.7"
"""An address of `far` that is reachable over either of its links."""
DEAF = "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; policy drop; }"
"""An nftables ruleset that drops all of a container's input."""
DEAD_S = 3.0
"""The time limit, on an idle machine, until no connection is forwarded to a dead endpoint."""
PATIENCE = 3.0
"""The factor by which time limits are extended, because the test machine is shared."""


@pytest.fixture(scope="module")
def made() -> Iterator[World]:
    with Lab(parse(text(NAME)), text=text(NAME), say=lambda _: None) as lab:
        world = World(lab)
        for host in ("A", "B", "C"):
            eventually_equal(lambda host=host: world.weave(host, "status", "peers").count("established"), 4)  # type: ignore[misc]
        world.run("far", "ip", "addr", "add", f"{DATABASE}/32", "dev", "lo")
        for host in ("B", "C"):
            world.run(host, "ip", "route", "add", DATABASE, "via", lab.address("far", host))
        yield world


@pytest.fixture
def world(made: World) -> Iterator[World]:
    """The lab without services. Afterwards, checks that the services have left nothing behind."""
    yield made
    for host in ("A", "D"):
        names = [line.split()[0] for line in made.weave(host, "service", "ls").splitlines()[1:] if line[0] != " "]
        if names:
            made.weave(host, "service", "rm", *names)
    for host in ("A", "B", "C", "D"):
        eventually_equal(lambda host=host: tables(made, host) - {"weave-agent-ports", "weave-names"}, set())  # type: ignore[misc]
        assert made.weave(host, "ps").splitlines()[0].split()[2:] == [], "it has an address only while it needs one"


def tables(world: World, host: str) -> set[str]:
    return {word for word in world.run(host, "nft", "list", "tables").split() if word.startswith("weave")}


def test_exported_port_forwards_to_healthy_endpoints_on_any_host(world: World) -> None:
    doors = [world.lab.address(host, "out") for host in ("A", "B")]
    for host in ("B", "C"):
        world.weave(host, "dns-add", world.path(f"{host}.{host.lower()}1"), "-h", "web.weave.local")
    with world.serve("B.b1", 8000):
        server = world.serve("C.c1", 8000)
        world.weave("A", "service", "export", "web", "80", "--to", "web:8000")
        world.seconds_until(("B.b1", "C.c1"), "out", doors[0], 80)
        assert world.ask("out", doors[1], 80) == ""
        with world.serve("A", 80, "127.0.0.1"):
            world.seconds_until(("A",), "A", "127.0.0.1", 80)
        world.seconds_until(("B.b1", "C.c1"), "A", "localhost", 80)
        world.weave("A", "service", "export", "web", "80", "--to", "web:8000", "--on", "all")
        world.seconds_until(("B.b1", "C.c1"), "out", doors[1], 80)
        world.run(
            "C.c1", "nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; policy drop; }"
        )
        assert world.seconds_until(("B.b1",), "out", doors[0], 80) < DEAD_S * PATIENCE
        assert "no answer" in world.weave("C", "service", "ls", "web")
        world.run("C.c1", "nft", "delete table ip deaf")
        world.seconds_until(("B.b1", "C.c1"), "out", doors[0], 80)
        server.close()
        assert world.seconds_until(("B.b1",), "out", doors[0], 80) < DEAD_S * PATIENCE
        with world.serve("C.c1", 8000):
            world.seconds_until(("B.b1", "C.c1"), "out", doors[0], 80)
    for host in ("B", "C"):
        world.weave(host, "dns-remove", world.path(f"{host}.{host.lower()}1"))


def test_imported_service_fails_over_to_hosts_that_still_reach_it(world: World) -> None:
    with world.serve("far", 5432):
        world.weave("A", "service", "import", "db", f"{DATABASE}:5432", "--on", "B", "--on", "C")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "db").split()), 2)
        gates = world.weave("A", "dns-lookup", "db").split()
        for gate in gates:
            eventually_equal(lambda gate=gate: world.ask("A.a1", gate, 5432), "far")  # type: ignore[misc]
        world.lab.cut("B", "far")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "db").split()), 1)
        assert world.ask("A.a1", world.weave("A", "dns-lookup", "db"), 5432) == "far"
        world.lab.heal("B", "far")
        world.run("B", "ip", "route", "replace", DATABASE, "via", world.lab.address("far", "B"))
        eventually_equal(lambda: world.weave("A", "dns-lookup", "db").split(), gates)


def test_bind_redirects_new_connections_and_keeps_established_ones(world: World) -> None:
    door = world.lab.address("A", "out")
    with world.serve("A.a1", 8000), world.serve("C.c1", 9000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.path('A.a1')}:8000")
        world.seconds_until(("A.a1",), "out", door, 80)
        with world.open("out", door, 80) as talk:
            assert said(talk) == "A.a1"
            world.weave("B", "service", "bind", "web", f"{world.address('C.c1')}:9000")
            world.seconds_until(("C.c1",), "out", door, 80)
            assert said(talk) == "A.a1"


def test_route_forwards_an_external_client_to_an_imported_service(world: World) -> None:
    with world.serve("far", 5432):
        assert world.ask("out", DATABASE, 5432) == ""
        world.weave("C", "service", "import", "db", f"{DATABASE}:5432")
        world.weave("A", "service", "route", "gate", "15432", "db")
        world.seconds_until(("far",), "out", world.lab.address("A", "out"), 15432)


def test_export_and_import_connect_two_overlays_with_the_same_ip_range(world: World) -> None:
    with world.serve("D.d1", 8000), world.serve("A.a1", 8000):
        world.weave("D", "service", "export", "shop", "80", "--to", f"{world.address('D.d1')}:8000")
        world.weave("C", "service", "import", "shop", f"{world.lab.address('D', 'C')}:80")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "shop").split()), 1)
        world.seconds_until(("D.d1",), "A.a1", world.weave("A", "dns-lookup", "shop"), 80)


def test_services_keep_working_during_an_agent_crash_and_restart(world: World) -> None:
    door = world.lab.address("A", "out")
    with world.serve("A.a1", 8000), world.serve("B.b1", 8000):
        targets = [word for place in ("A.a1", "B.b1") for word in ("--to", f"{world.address(place)}:8000")]
        world.weave("A", "service", "export", "web", "80", *targets)
        world.seconds_until(("A.a1", "B.b1"), "out", door, 80)
        pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
        assert pid is not None
        with Asking(world, "out", door, 80) as asking:
            os.kill(pid, signal.SIGKILL)
            eventually_equal(lambda: agent_process.is_alive(pid), False)
            world.lab.launch("A")
            eventually_equal(lambda: ": healthy" in world.weave("A", "service", "ls"), True)
            # Long enough for the new agent to recheck everything.
            time.sleep(2)
        assert asking.answers.keys() == {"A.a1", "B.b1"}, asking.answers


def test_manual_dnat_rule_works_alongside_services(world: World) -> None:
    """Source: Weave Net's documentation, "Exporting Services"."""
    door, inside = world.lab.address("A", "out"), world.address("C.c1")
    with world.serve("C.c1", 8000), world.serve("B.b1", 8000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.address('B.b1')}:8000")
        world.weave("A", "expose")
        rule = f"PREROUTING -p tcp -i to-out --dport 2211 -j DNAT --to-destination {inside}:8000".split()
        world.run("A", "iptables-nft", "-t", "nat", "-A", *rule)
        try:
            assert world.ask("out", door, 2211) == "C.c1"
            world.seconds_until(("B.b1",), "out", door, 80)
        finally:
            world.run("A", "nft", "delete", "table", "ip", "nat")
            world.weave("A", "hide")


def test_reset_removes_service_ports_only_on_that_host(world: World) -> None:
    doors = [world.lab.address(host, "out") for host in ("A", "B")]
    with world.serve("C.c1", 8000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.address('C.c1')}:8000", "--on", "all")
        for door in doors:
            world.seconds_until(("C.c1",), "out", door, 80)
        world.weave("A", "reset")
        assert world.ask("out", doors[0], 80) == ""
        assert "weave" not in world.run("A", "nft", "list", "ruleset")
        assert world.ask("out", doors[1], 80) == "C.c1"
        world.weave("B", "service", "rm", "web")
        eventually_equal(lambda: world.ask("out", doors[1], 80), "")
        world.lab.launch("A")
