"""Tests `weave service` end to end with real agents: exported and imported ports, updates and faults."""

import json
import os
import re
import shlex
import signal
import socket
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from adapters.shared import agent_process
from adapters.tools.lab import kernel as lab_kernel
from adapters.tools.lab.file import parse
from adapters.tools.lab.hosts import Lab
from datapath.netns import run_in
from tests.kernel.agents.services_lab import WAIT_S, Poller, World, exchange, lab_text
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnv{os.getpid()}"
DATABASE = "203.0.113.7"
"""An address of `far` that is reachable over either of its links."""
DROP_INPUT = "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; policy drop; }"
"""An nftables ruleset that drops all of a container's input."""
OTHER_TABLES = {"weave-agent-ports", "weave-forwarding", "weave-names"}
"""Tables that do not belong to services."""


@pytest.fixture(scope="module")
def shared_world() -> Iterator[World]:
    with Lab(parse(lab_text(NAME)), text=lab_text(NAME), say=lambda _: None) as lab:
        world = World(lab)
        for host in ("A", "B", "C"):
            eventually_equal(lambda host=host: world.weave(host, "status", "peers").count("established"), 4)  # type: ignore[misc]
        world.run("far", "ip", "addr", "add", f"{DATABASE}/32", "dev", "lo")
        for host in ("B", "C"):
            world.run(host, "ip", "route", "add", DATABASE, "via", lab.address("far", host))
        yield world


@pytest.fixture
def world(shared_world: World) -> Iterator[World]:
    """The lab without services. Afterwards, checks that the services have left nothing behind."""
    yield shared_world
    for host in ("A", "D"):
        names = [
            line.split()[0] for line in shared_world.weave(host, "service", "ls").splitlines()[1:] if line[0] != " "
        ]
        if names:
            shared_world.weave(host, "service", "rm", *names)
    for host in ("A", "B", "C", "D"):
        eventually_equal(lambda host=host: tables(shared_world, host) - OTHER_TABLES, set())  # type: ignore[misc]
        assert shared_world.weave(host, "ps").splitlines()[0].split()[2:] == [], "the bridge address must be released"


def tables(world: World, host: str) -> set[str]:
    return {word for word in world.run(host, "nft", "list", "tables").split() if word.startswith("weave")}


def test_exported_port_forwards_to_healthy_endpoints_on_any_host(world: World) -> None:
    host_ips = [world.lab.address(host, "out") for host in ("A", "B")]
    for host in ("B", "C"):
        world.weave(host, "dns-add", world.path(f"{host}.{host.lower()}1"), "-h", "web.weave.local")
    with world.serve("B.b1", 8000):
        server = world.serve("C.c1", 8000)
        world.weave("A", "service", "export", "web", "80", "--to", "web:8000")
        world.wait_until_served_by(("B.b1", "C.c1"), "out", host_ips[0], 80)
        assert world.query("out", host_ips[1], 80) == ""
        with world.serve("A", 80, "127.0.0.1"):
            world.wait_until_served_by(("A",), "A", "127.0.0.1", 80)
        world.wait_until_served_by(("B.b1", "C.c1"), "A", "localhost", 80)
        world.weave("A", "service", "export", "web", "80", "--to", "web:8000", "--on", "all")
        world.wait_until_served_by(("B.b1", "C.c1"), "out", host_ips[1], 80)
        world.run("C.c1", "nft", DROP_INPUT)
        world.wait_until_served_by(("B.b1",), "out", host_ips[0], 80)
        assert "no answer" in world.weave("C", "service", "ls", "web")
        world.run("C.c1", "nft", "delete table ip deaf")
        world.wait_until_served_by(("B.b1", "C.c1"), "out", host_ips[0], 80)
        server.close()
        world.wait_until_served_by(("B.b1",), "out", host_ips[0], 80)
        with world.serve("C.c1", 8000):
            world.wait_until_served_by(("B.b1", "C.c1"), "out", host_ips[0], 80)
    for host in ("B", "C"):
        world.weave(host, "dns-remove", world.path(f"{host}.{host.lower()}1"))


def test_imported_service_fails_over_to_hosts_that_still_reach_it(world: World) -> None:
    with world.serve("far", 5432):
        world.weave("A", "service", "import", "db", f"{DATABASE}:5432", "--on", "B", "--on", "C")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "db").split()), 2)
        gateways = world.weave("A", "dns-lookup", "db").split()
        for gateway in gateways:
            eventually_equal(lambda gateway=gateway: world.query("A.a1", gateway, 5432), "far")  # type: ignore[misc]
        world.lab.cut("B", "far")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "db").split()), 1)
        assert world.query("A.a1", world.weave("A", "dns-lookup", "db"), 5432) == "far"
        world.lab.heal("B", "far")
        world.run("B", "ip", "route", "replace", DATABASE, "via", world.lab.address("far", "B"))
        eventually_equal(lambda: world.weave("A", "dns-lookup", "db").split(), gateways)


def test_bind_redirects_new_connections_and_keeps_established_ones(world: World) -> None:
    host_ip = world.lab.address("A", "out")
    with world.serve("A.a1", 8000), world.serve("C.c1", 9000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.path('A.a1')}:8000")
        world.wait_until_served_by(("A.a1",), "out", host_ip, 80)
        with world.open("out", host_ip, 80) as sock:
            assert exchange(sock) == "A.a1"
            world.weave("B", "service", "bind", "web", f"{world.address('C.c1')}:9000")
            world.wait_until_served_by(("C.c1",), "out", host_ip, 80)
            assert exchange(sock) == "A.a1"


def test_route_forwards_an_external_client_to_an_imported_service(world: World) -> None:
    with world.serve("far", 5432):
        assert world.query("out", DATABASE, 5432) == ""
        world.weave("C", "service", "import", "db", f"{DATABASE}:5432")
        world.weave("A", "service", "route", "gate", "15432", "db")
        world.wait_until_served_by(("far",), "out", world.lab.address("A", "out"), 15432)


def test_export_and_import_connect_two_overlays_with_the_same_ip_range(world: World) -> None:
    with world.serve("D.d1", 8000), world.serve("A.a1", 8000):
        world.weave("D", "service", "export", "shop", "80", "--to", f"{world.address('D.d1')}:8000")
        world.weave("C", "service", "import", "shop", f"{world.lab.address('D', 'C')}:80")
        eventually_equal(lambda: len(world.weave("A", "dns-lookup", "shop").split()), 1)
        world.wait_until_served_by(("D.d1",), "A.a1", world.weave("A", "dns-lookup", "shop"), 80)


def test_services_keep_working_during_an_agent_crash_and_restart(world: World) -> None:
    host_ip = world.lab.address("A", "out")
    with world.serve("A.a1", 8000), world.serve("B.b1", 8000):
        targets = [word for location in ("A.a1", "B.b1") for word in ("--to", f"{world.address(location)}:8000")]
        world.weave("A", "service", "export", "web", "80", *targets)
        world.wait_until_served_by(("A.a1", "B.b1"), "out", host_ip, 80)
        pid = agent_process.running_pid(lab_kernel.directory(NAME, "A") / "run")
        assert pid is not None
        with Poller(world, "out", host_ip, 80) as poller:
            os.kill(pid, signal.SIGKILL)
            eventually_equal(lambda: agent_process.is_alive(pid), False)
            world.lab.launch("A")
            eventually_equal(lambda: ": healthy" in world.weave("A", "service", "ls"), True)
            # Long enough for the new agent to recheck everything.
            time.sleep(2)
        assert poller.responses.keys() == {"A.a1", "B.b1"}, poller.responses


def test_manual_dnat_rule_works_alongside_services(world: World) -> None:
    """Source: Weave Net's documentation, "Exporting Services"."""
    host_ip, container_ip = world.lab.address("A", "out"), world.address("C.c1")
    with world.serve("C.c1", 8000), world.serve("B.b1", 8000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.address('B.b1')}:8000")
        world.weave("A", "expose")
        rule = f"PREROUTING -p tcp -i to-out --dport 2211 -j DNAT --to-destination {container_ip}:8000".split()
        world.run("A", "iptables-nft", "-t", "nat", "-A", *rule)
        try:
            assert world.query("out", host_ip, 2211) == "C.c1"
            world.wait_until_served_by(("B.b1",), "out", host_ip, 80)
        finally:
            world.run("A", "nft", "delete", "table", "ip", "nat")
            world.weave("A", "hide")


def receives_datagram(world: World, sender: str, receiver: str) -> bool:
    """Return whether a packet passes in one direction. The receiver need not be able to reply."""
    client, server = (
        run_in(world.path(it), lambda: socket.socket(type=socket.SOCK_DGRAM)) for it in (sender, receiver)
    )
    with client, server:
        server.bind((world.address(receiver), 0))
        server.settimeout(WAIT_S)
        client.sendto(b"hello", server.getsockname())
        try:
            return server.recv(5) == b"hello"
        except TimeoutError:
            return False


def test_removal_of_the_package_closes_every_way_in_and_a_launch_restores_them(world: World) -> None:
    host_ip, container_ip = world.lab.address("A", "out"), world.address("A.a1")
    with world.serve("A.a1", 8000), world.route("out", container_ip, "via", host_ip):
        world.weave("A", "service", "export", "web", "80", "--to", f"{container_ip}:8000")
        world.weave("A", "expose")

        def open_ways() -> list[bool]:
            forwarded = (world.query("out", *end) == "A.a1" for end in ((host_ip, 80), (container_ip, 8000)))
            return [*forwarded, receives_datagram(world, "A.a1", "B.b1"), receives_datagram(world, "B.b1", "A.a1")]

        eventually(lambda: all(open_ways()))
        with world.open("out", host_ip, 80) as established:
            assert exchange(established) == "A.a1"
            for verb in ("uninstall", "disconnect"):
                world.run("A", sys.executable, "-m", "adapters.agent", verb)
            assert open_ways() == [False] * 4
            with pytest.raises((TimeoutError, ConnectionResetError)):
                exchange(established)
        world.lab.launch("A")
        eventually(lambda: all(open_ways()))
    world.weave("A", "hide")


def test_reset_removes_service_ports_only_on_that_host(world: World) -> None:
    host_ips = [world.lab.address(host, "out") for host in ("A", "B")]
    with world.serve("C.c1", 8000):
        world.weave("A", "service", "export", "web", "80", "--to", f"{world.address('C.c1')}:8000", "--on", "all")
        for host_ip in host_ips:
            world.wait_until_served_by(("C.c1",), "out", host_ip, 80)
        world.weave("A", "reset")
        assert world.query("out", host_ips[0], 80) == ""
        assert "weave" not in world.run("A", "nft", "list", "ruleset")
        assert world.query("out", host_ips[1], 80) == "C.c1"
        world.weave("B", "service", "rm", "web")
        eventually_equal(lambda: world.query("out", host_ips[1], 80), "")
        world.lab.launch("A")


def test_export_at_a_terminal_names_its_addresses_and_a_policy_that_blocks_its_clients(
    world: World, tmp_path: Path
) -> None:
    head = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "closed"}}
    (tmp_path / "policy").write_text(json.dumps({**head, "spec": {"podSelector": {}, "policyTypes": ["Ingress"]}}))
    world.weave("A", "policy", "apply", str(tmp_path / "policy"))
    export: tuple[str, ...] = (
        "weave",
        "service",
        "export",
        "web",
        "8080",
        "--on=B",
        f"--to={world.address('C.c1')}:8000",
    )
    address = world.lab.address("B", "out")
    with world.serve("C.c1", 8000):
        try:
            piped = world.try_to("A", *export)
            assert (piped.returncode, piped.stdout) == (0, "")
            assert piped.stderr.startswith("a network policy denies all outside clients of web")
            export = (*export, "--masquerade")
            world.weave("A", *export[1:])
            eventually(lambda: "note: a network policy denies the connections" in world.weave("A", "service", "ls"))
            output = world.run("A", "script", "-qec", shlex.join(export), "/dev/null")
            assert re.search(rf"^  B: .*{re.escape(address)}\b", output, re.MULTILINE)
            assert output.count("a network policy denies the connections that B forwards") == 1
            assert world.query("out", address, 8080) == ""
        finally:
            world.weave("A", "policy", "rm", "closed")
        world.wait_until_served_by(("C.c1",), "out", address, 8080)
