"""Tests that the sleeve replies from the address that was dialled, such as a server's floating IP address."""

from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.events import PathUp
from datapath.sleeve.sockets import text_of
from tests.kernel.datapath_world import sh
from tests.kernel.sleeve.traffic import ping
from tests.kernel.sleeve.worker_world import SECRET, UDP_PORT, SleeveHost, tunnel, wire
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
ADDRESSES = {"ip": ("198.18.0.1", "198.18.0.2", "198.18.0.100"), "ip6": ("fd00::1", "fd00::2", "fd00::100")}
"""The client's address, the source address of the server's route, and the server's floating address."""
UP_S = 30


@pytest.fixture
def client_and_server() -> Iterator[tuple[SleeveHost, SleeveHost]]:
    client, server = SleeveHost(1), SleeveHost(2)
    wire(client, server)
    client.stack(2)
    server.stack(1)
    client.ip("addr", "add", "fd00::1/64", "dev", "wire", "nodad")
    server.ip("addr", "add", "fd00::2/64", "dev", "wire", "nodad")
    server.ip("addr", "add", "fd00::100/128", "dev", "wire", "nodad", "preferred_lft", "0")
    server.ip("addr", "add", "198.18.0.100/32", "dev", "wire")
    yield client, server
    client.remove()
    server.remove()


def connect(client: SleeveHost, server: SleeveHost, family: str, session: str) -> None:
    """Start a session to the floating address, and wait until the sleeve is up in it."""
    client_address, _, floating = ADDRESSES[family]
    for host, wanted in (
        (server, tunnel(1, client_address, outbound=False, is_sealed=True)),
        (client, tunnel(2, floating, outbound=True, is_sealed=True)),
    ):
        host.events.clear()
        host.sleeve.set_tunnel(replace(wanted, session=session), SECRET)
    for host in (client, server):
        host.wait(host.is_up, UP_S)


@pytest.mark.parametrize("family", ADDRESSES)
def test_client_that_accepts_only_replies_from_the_dialled_address_uses_udp(
    client_and_server: tuple[SleeveHost, SleeveHost], family: str
) -> None:
    client, server = client_and_server
    client_address, primary, floating = ADDRESSES[family]
    assert f"src {primary} " in server.sh("ip", "route", "get", client_address).stdout
    chain = "add table inet nat; add chain inet nat in { type filter hook input priority 0; }"
    client.run(lambda: sh("nft", f"{chain}; add rule inet nat in {family} saddr {primary} meta l4proto udp drop"))
    connect(client, server, family, "0" * 16)
    assert "3 received" in ping(client)
    server.replace_agent()
    connect(client, server, family, "1" * 16)
    assert "3 received" in ping(client)
    path = client.last()
    assert isinstance(path, PathUp)
    assert path.address == text_of((floating, UDP_PORT))
