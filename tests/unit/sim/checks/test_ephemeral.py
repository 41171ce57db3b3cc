"""Tests that the simulator detects wrong and missing removals of ephemeral hosts (invariant I19)."""

import pytest

from core.facts.causes import Cause, Reason
from core.facts.keys import address_key, retired_key
from core.facts.types import AddressRecord, RetiredRecord, put
from core.types import address_of
from sim.actions import CutPower
from sim.checks.ephemeral import EphemeralChecks
from sim.expected.state import Violation
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.unit.sim.agents import commit_of, running
from tests.unit.sim.watched import TWO, A, B, C, SimulatedNetwork

HOSTS = (*TWO, HostSpec("c", (A,), ephemeral_ms=300_000))


@pytest.mark.parametrize(("target", "missing"), [(B, ()), (C, ("a voter",))], ids=["permanent", "forced"])
def test_only_an_operator_may_remove_a_permanent_host_or_force_a_removal(target: int, missing: tuple[str, ...]) -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    checks, remover = EphemeralChecks(network.simulation), network.world.hosts[A]
    checks.persisted(remover, commit_of(remover, put(retired_key(peer_name(C)), RetiredRecord(1, 1, 0, ()))))
    removal = commit_of(remover, put(retired_key(peer_name(target)), RetiredRecord(1, 1, 0, missing)))
    with pytest.raises(Violation, match=r"I19: a removed .* without an operator"):
        checks.persisted(remover, removal)
    network.simulation.called_dead.add(peer_name(target))
    checks.persisted(remover, removal)


def test_vanished_owner_blocks_convergence_unless_a_permanent_host_is_down() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    checks = EphemeralChecks(network.simulation)
    network.perform(CutPower(C))
    assert "I19: c has vanished, but still owns addresses according to a" in checks.unfinished(running(network))
    network.perform(CutPower(B))
    assert list(checks.unfinished(running(network))) == []


def test_removed_host_may_save_an_old_lease_again_but_no_new_one() -> None:
    network = SimulatedNetwork(HOSTS, kernels=False)
    checks, remover, removed = EphemeralChecks(network.simulation), network.world.hosts[A], network.world.hosts[C]
    old, new = (
        commit_of(removed, put(address_key("web", address), AddressRecord(address, 12, Reason(Cause.ATTACH), 0)))
        for address in map(address_of, ("10.32.0.1", "10.32.0.2"))
    )
    stream = remover.replica.store.stream(remover.replica.facts.me)
    removal = put(retired_key(peer_name(C)), RetiredRecord(1, 1, 0, ()))
    checks.persisted(removed, old)
    checks.persisted(remover, (stream.append([removal]).delta(stream.head.seq),))
    checks.persisted(removed, old)
    with pytest.raises(Violation, match=r"I19: c allocated .* unaware"):
        checks.persisted(removed, new)
