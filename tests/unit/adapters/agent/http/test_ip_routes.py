"""Tests the IPAM routes: the commands that they send, and the requests that they refuse."""

from __future__ import annotations

from pathlib import Path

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
