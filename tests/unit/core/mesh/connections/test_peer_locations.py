"""Tests which addresses count as public."""

import pytest

from core.mesh.connections.peer_locations import is_public


@pytest.mark.parametrize("host", ["203.0.113.5", "100.128.0.1", "2001:db8::1"])
def test_routed_address_is_public(host: str) -> None:
    assert is_public(host)


@pytest.mark.parametrize(
    "host", ["10.0.0.5", "100.101.1.2", "fd7a:115c:a1e0::1", "169.254.1.1", "127.0.0.1", "::1", "fe80::1%2", "vps"]
)
def test_private_network_tailnet_and_local_addresses_are_not_public(host: str) -> None:
    assert not is_public(host)
