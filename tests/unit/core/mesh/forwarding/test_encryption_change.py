"""Tests which password changes need a detour. `tests/sim/test_password_change.py` tests that none loses a frame."""

from dataclasses import replace
from itertools import groupby

import pytest

from core.facts.keys import link_key
from core.facts.types import LinkRecord
from sim.actions import SetPassword
from tests.unit.sim.agents import replica_of
from tests.unit.sim.watched import TWO, A, B, SimulatedNetwork


@pytest.mark.parametrize(("old", "path"), [("none", ["fastdp", "sleeve", "fastdp"]), ("first", ["fastdp"])])
def test_traffic_moves_to_the_sleeve_and_back_only_if_its_protection_changes(old: str, path: list[str]) -> None:
    network = SimulatedNetwork(tuple(replace(host, esp=True) for host in TWO), password=old != "none")
    key, transports = link_key(network.world.hosts[B].config.peer), []
    for host in (A, B):
        network.wait(10_000)
        network.perform(SetPassword(host, "new", old))
    for _ in range(40):
        replica = replica_of(network, A)
        transports.append(replica.facts.get(replica.config.peer, key, LinkRecord).transport)
        network.wait(500)
    assert [transport for transport, _ in groupby(transports)] == path
