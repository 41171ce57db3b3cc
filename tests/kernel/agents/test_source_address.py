"""Tests that `--host` is the source address where the route's does not work, and only there."""

import asyncio
import os
import socket
from collections.abc import Iterator

import pytest

from adapters.agent.mesh import dial
from tests.kernel.agents.transport_lab import reaches, rule, wait_for_transport
from tests.kernel.datapath_world import Namespace, sh
from tests.kernel.edge_world import World
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
TRUST = "--trusted-subnets=192.0.2.0/24,2001:db8::/64"
FAMILIES = {"ip": ("192.0.2.1", "192.0.2.2"), "ip6": ("2001:db8::1", "2001:db8::2")}
"""By the family's name in nftables, a server's address, which is also the route's source, and another local one."""
DROP, REJECT = "drop", "reject with tcp reset"


@pytest.fixture
def host() -> Iterator[Namespace]:
    namespace = Namespace()
    sh("ip", "-n", namespace.name, "link", "set", "lo", "up")
    for address in FAMILIES["ip"]:
        sh("ip", "-n", namespace.name, "address", "add", address, "dev", "lo")
    for address in FAMILIES["ip6"]:
        sh("ip", "-n", namespace.name, "address", "add", address, "dev", "lo", "nodad")
    yield namespace
    namespace.remove()


def source_of_dial(host: Namespace, family: str, verdicts: tuple[str, str], listen_address: str) -> str:
    """Dial a server whose firewall has a verdict for each local address; return the source of the connection."""
    server = FAMILIES[family][0]
    pairs = zip(FAMILIES[family], verdicts, strict=True)
    rules = "".join(f"{family} saddr {source} tcp dport 6783 {verdict}; " for source, verdict in pairs)
    assert not host.sh(
        "nft", f"table inet t {{ chain c {{ type filter hook input priority 0; {rules} }}; }}"
    ).returncode
    kind = socket.AF_INET6 if family == "ip6" else socket.AF_INET
    with (
        host.run(lambda: socket.create_server((server, 6783), family=kind)),
        host.run(lambda: asyncio.run(dial.call(server, 6783, listen_address=listen_address))) as connection,
    ):
        return str(connection.getsockname()[0])


@pytest.mark.parametrize("family", FAMILIES)
@pytest.mark.parametrize("verdict", ["accept", DROP, REJECT])
def test_dial_uses_the_listen_address_only_if_the_routes_source_fails(
    host: Namespace, monkeypatch: pytest.MonkeyPatch, family: str, verdict: str
) -> None:
    monkeypatch.setattr(dial, "HEAD_START_S", 0.05 if verdict == DROP else dial.DIAL_TIMEOUT_S)
    routed, listened = FAMILIES[family]
    assert source_of_dial(host, family, (verdict, "accept"), listened) == (routed if verdict == "accept" else listened)


@pytest.mark.parametrize(
    ("verdicts", "listen_address", "error"),
    [
        ((REJECT, DROP), "192.0.2.2", ConnectionRefusedError),
        ((DROP, REJECT), "192.0.2.2", ConnectionRefusedError),
        ((DROP, "accept"), "192.0.2.99", TimeoutError),
        ((DROP, "accept"), "2001:db8::2", TimeoutError),
    ],
)
def test_error_of_a_dial_tells_whether_the_host_was_reached(
    host: Namespace,
    monkeypatch: pytest.MonkeyPatch,
    verdicts: tuple[str, str],
    listen_address: str,
    error: type[OSError],
) -> None:
    monkeypatch.setattr(dial, "DIAL_TIMEOUT_S", 1.0)
    with pytest.raises(error):
        source_of_dial(host, "ip", verdicts, listen_address)


@pytest.mark.parametrize(("listen_address", "stages"), [("192.0.2.1", 0), ("0.0.0.0", 0), ("192.0.2.2", 2)])
def test_dial_is_repeated_only_from_another_source(host: Namespace, listen_address: str, stages: int) -> None:
    reported: list[object] = []
    with pytest.raises(ConnectionRefusedError):
        host.run(lambda: asyncio.run(dial.call("192.0.2.1", 6783, reported.append, listen_address=listen_address)))
    assert len(reported) == stages


def launch(world: World, options: dict[str, tuple[str, ...]]) -> None:
    """Launch A and B, and check that their containers reach each other over VXLAN."""
    for number, (name, own) in enumerate(options.items(), 1):
        world.weave(
            name, "launch", "--name", f"7e:00:00:00:00:0{number}", "--nickname", name, "--docker-api=", TRUST, *own
        )
        world.lab.attach(name, name.lower())
    wait_for_transport(world.lab, "fastdp")
    eventually(lambda: reaches(world.lab, "B.b", world.address("A.a")))


@pytest.mark.parametrize("family", FAMILIES)
def test_hosts_whose_link_addresses_are_not_admitted_use_vxlan(family: str) -> None:
    own = dict(zip("AB", FAMILIES[family], strict=True))
    link = {"ip": ("198.51.100.1", "198.51.100.2"), "ip6": ("2001:db8:1::1", "2001:db8:1::2")}[family]
    with quiet_lab(lab_file(f"wnsa{os.getpid()}", "AB", launch=None, containers=("A.a", "B.b"))) as lab:
        world, suffix = World(lab), "/64 nodad" if family == "ip6" else "/24"
        for name, other, (near, far) in (("A", "B", link), ("B", "A", link[::-1])):
            addresses = f"ip address add {own[name]} dev lo; ip address add {near}{suffix} dev to-{other}"
            world.run(name, "sh", "-ec", f"{addresses}; ip route add {own[other]} via {far} src {near}")
        with (
            rule(lab, "A", f"{family} saddr {link[1]} meta l4proto {{ tcp, udp }} drop", family),
            rule(lab, "B", f"{family} saddr {link[0]} meta l4proto {{ tcp, udp }} drop", family),
        ):
            launch(world, {"A": ("--host", own["A"]), "B": ("--host", own["B"], own["A"])})


@pytest.mark.nightly("a further choice of addresses")
def test_host_that_listens_on_an_address_which_its_peer_cannot_reach_uses_vxlan() -> None:
    with quiet_lab(lab_file(f"wnsa{os.getpid()}", "AB", launch=None, containers=("A.a", "B.b"))) as lab:
        World(lab).run("B", "ip", "address", "add", "192.0.2.2", "dev", "lo")
        launch(World(lab), {"A": (), "B": ("--host", "192.0.2.2", lab.address("A", "B"))})
