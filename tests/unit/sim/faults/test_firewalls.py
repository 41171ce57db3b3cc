"""Tests the simulated firewall and NAT faults."""

from sim.actions import (
    Block,
    ExpireNatMappings,
    RestartNat,
    Unblock,
)
from sim.faults.injection import GENERATORS
from sim.scenario import HostSpec
from tests.unit.sim.watched import A, B, generated_actions

BEHIND_NAT = (HostSpec("a"), HostSpec("b", (A,)), HostSpec("c", (A, B), behind_nat=True))


def test_firewall_generator_blocks_every_transport_and_also_unblocks() -> None:
    applied = generated_actions(GENERATORS["firewalls"])
    assert {type(item) for item in applied} == {Block, Unblock}
    assert {item.transport for item in applied if isinstance(item, Block)} == {"fastdp", "sleeve", "stream"}


def test_nat_faults_are_generated_only_if_a_host_is_behind_a_nat() -> None:
    assert generated_actions(GENERATORS["nat"]) == []
    assert {type(item) for item in generated_actions(GENERATORS["nat"], BEHIND_NAT)} == {ExpireNatMappings, RestartNat}
