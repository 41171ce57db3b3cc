"""Tests that invariant I45 passes the product, and fails if an export masquerades or ignores return paths."""

from dataclasses import replace
from unittest.mock import patch

import pytest

from core.kernel.nat_objects import Listener
from core.services.local_endpoints import LocalEndpoints
from sim.actions import Attach, DivertReplies, Export
from sim.checks.service_availability import installed_targets
from sim.expected.services import PORT
from sim.expected.state import Violation
from tests.unit.sim.watched import THREE, A, B, SimulatedNetwork

KEEPING = Export(A, 1, keeps_client_address=True)


@pytest.fixture
def network() -> SimulatedNetwork:
    network = SimulatedNetwork(THREE)
    network.perform(Attach(A, "web"), Attach(B, "app"))
    network.wait(3_000)
    return network


def endpoints_after(network: SimulatedNetwork, delay_ms: int) -> int:
    network.wait(delay_ms)
    return len(installed_targets(network.world.hosts[A], PORT + 1))


def masquerading(*fields: object, **options: object) -> Listener:
    return replace(Listener(*fields, **options), keeps_client_address=False)  # type: ignore[arg-type]


def test_endpoint_is_used_only_while_its_return_path_works(network: SimulatedNetwork) -> None:
    assert all(network.perform(KEEPING))
    assert endpoints_after(network, 8_000) == 2
    assert all(network.perform(DivertReplies(B, "app")))
    assert endpoints_after(network, 45_000) == 1
    assert all(network.perform(DivertReplies(B, "app", is_diverted=False)))
    assert endpoints_after(network, 5_000) == 2


def test_masquerading_is_found_at_once(network: SimulatedNetwork) -> None:
    network.perform(KEEPING)
    with patch("core.services.listeners.Listener", masquerading), pytest.raises(Violation, match=r"I45: .* masq"):
        network.wait(8_000)


def test_ignoring_the_option_of_an_existing_export_is_found(network: SimulatedNetwork) -> None:
    network.perform(Export(A, 1))
    network.wait(5_000)
    network.perform(KEEPING)
    with patch("core.services.listeners.Listener", masquerading), pytest.raises(Violation, match="I45: after 15 s"):
        network.wait(30_000)


def test_endpoint_that_never_had_a_path_is_found_at_once(network: SimulatedNetwork) -> None:
    network.perform(DivertReplies(B, "app"), KEEPING)
    with patch("core.services.listeners.has_return_path"), pytest.raises(Violation, match=r"I45: .* never had"):
        network.wait(8_000)


def test_endpoint_that_is_used_after_its_path_broke_is_found(network: SimulatedNetwork) -> None:
    network.perform(KEEPING)
    network.wait(8_000)
    network.perform(DivertReplies(B, "app"))
    with patch.object(LocalEndpoints, "paths_checked"), pytest.raises(Violation, match=r"I45: .* do not return"):
        network.wait(80_000)
