"""Tests name resolution for service endpoints, and the rejection of addresses that containers cannot reach."""

import pytest

from adapters.agent.health_checks.resolver import Resolved, resolve


@pytest.mark.parametrize("address", ["192.0.2.7", "fd00::7"])
def test_ip_literal_resolves_to_itself(address: str) -> None:
    assert resolve(address) == Resolved((address,))


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "::1", "0.0.0.0"])
def test_loopback_and_unspecified_addresses_are_rejected_as_targets(host: str) -> None:
    resolved = resolve(host)
    assert resolved.addresses == ()
    assert resolved.why.startswith(host)
    assert "containers cannot be forwarded to it" in resolved.why


def test_hostname_with_an_overlong_label_fails_to_resolve() -> None:
    resolved = resolve("a" * 64 + ".example")
    assert resolved.addresses == ()
    assert "cannot resolve" in resolved.why
