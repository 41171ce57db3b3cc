"""Tests when private addresses are not dialled. `tests/sim/test_shared_subnets.py` tests whole sites."""

from __future__ import annotations

from core.effects import Dial
from sim.actions import CutPower
from sim.scenario import HostSpec
from sim.world.names import address_of
from tests.unit.sim.watched import A, B, C, SimulatedNetwork


def test_private_address_is_no_longer_dialled_once_its_peer_is_unreachable() -> None:
    sites = (HostSpec(lan, (A,), behind_nat=True, lan=lan) for lan in ("home", "office"))
    network = SimulatedNetwork((HostSpec("vps"), *sites), password=True, kernels=False)
    network.run.snapshot_every_ms = 60_000

    def is_dialled_within(for_ms: int) -> bool:
        network.wait(for_ms)
        effects = [effect for _, host, _, effects in network.history if host == B for effect in effects]
        network.clear_history()
        return Dial(f"{address_of(C)}:6783") in effects

    assert is_dialled_within(30_000)
    network.perform(CutPower(C))
    network.wait(120_000)
    network.clear_history()
    assert not is_dialled_within(1_200_000)
