"""Tests the IPAM routes: the commands that they send, and the requests that they refuse."""

from pathlib import Path

import pytest

from adapters.agent.http.ip_routes import IPAM_DISABLED
from core.events import Allocate, Claim, Command, Free, Lookup
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_claim_of_a_network_broadcast_or_loopback_address_returns_400(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        socket_path = str(tmp_path / "control.sock")
        for cidr in ("10.2.1.0/24", "10.2.1.255/24", "127.0.0.1/8"):
            status, text = await get(socket_path, f"PUT /ip/script/{cidr}")
            assert (status, text.startswith(f"Unable to claim: {cidr} is ")) == (400, True)
        for cidr in ("10.2.1.5/24", "10.2.1.0/32", "nonsense/24"):
            assert await get(socket_path, f"PUT /ip/script/{cidr}") == (204, ""), "the allocator decides"

    assert len(with_server(tmp_path, (), scenario)) == 3


@pytest.mark.parametrize(
    ("line", "status", "command"),
    [
        ("GET /ip/c1", 200, Lookup("c1", "10.32.0.0/12")),
        ("POST /ip/c1/10.33.0.0/16", 200, Allocate("c1", "10.33.0.0/16")),
        ("PUT /ip/_/10.32.0.7/12", 204, Claim("10.32.0.7", "10.32.0.7/12")),
        ("DELETE /ip/c1/10.32.0.7", 204, Free("c1", "10.32.0.7")),
    ],
)
def test_requests_of_weave_nets_api_keep_their_meaning(
    tmp_path: Path, line: str, status: int, command: Command
) -> None:
    outcome = send(tmp_path, line)
    assert (outcome.status, outcome.sent) == (status, [command])


def test_allocation_without_an_owner_is_refused(tmp_path: Path) -> None:
    status, text, sent = send(tmp_path, "POST /ip/_")
    assert (status, text.startswith("an address needs an owner"), sent) == (400, True, [])


@pytest.mark.parametrize("line", ["POST /ip/c1", "GET /ipinfo/defaultsubnet"])
def test_requests_get_404_without_an_allocation_range(tmp_path: Path, line: str) -> None:
    assert send(tmp_path, line, args=["--ipalloc-range="]) == (404, IPAM_DISABLED, [])
