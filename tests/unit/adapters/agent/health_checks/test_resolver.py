"""Tests name resolution for service endpoints, and the rejection of addresses that containers cannot reach."""

from __future__ import annotations

import pytest

from adapters.agent.health_checks.resolver import Resolved, resolve


@pytest.mark.parametrize("address", ["192.0.2.7", "fd00::7"])
def test_an_address_is_its_own_answer(address: str) -> None:
    assert resolve(address) == Resolved((address,))


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1", "::1", "0.0.0.0"])
def test_containers_are_not_led_to_what_is_the_host_s_own_to_itself(host: str) -> None:
    found = resolve(host)
    assert found.addresses == ()
    assert found.why.startswith(host)
    assert "containers cannot be forwarded to it" in found.why


def test_a_name_that_cannot_be_one_leads_nowhere() -> None:
    found = resolve("a" * 64 + ".example")
    assert found.addresses == ()
    assert "cannot resolve" in found.why
