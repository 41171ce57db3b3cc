"""Tests that nothing in a replica grows with the number of containers, hosts or other objects that have come and gone.

Each round creates something under a new name, and removes it. The limits of the caches are lowered, so that a few
rounds fill them. After that, no collection that can be reached from a replica may keep growing.
"""

from collections import Counter
from collections.abc import Callable
from itertools import pairwise

import pytest

from sim.actions import (
    Action,
    AddName,
    AllocateAddresses,
    ApplyPolicy,
    Attach,
    Detach,
    ExitContainer,
    Export,
    ReleaseAddresses,
    RemoveContainer,
    RemoveName,
    RemovePolicy,
    RemoveService,
    ReplaceMachine,
    SetContainerState,
    StartPluginContainer,
    StopPluginContainer,
)
from sim.scenario import HostSpec
from tests.sim.sites import network_of, replica_of
from tests.support.memory import entry_counts
from tests.unit.sim.watched import TWO, A, B, C, SimulatedNetwork

pytestmark = pytest.mark.nightly("large or long simulations")
Round = Callable[[int], tuple[Action, ...]]
"""Returns the actions of the round with a given number."""

CACHE_LIMITS = (
    "core.dns.withdrawn.SELECTIONS_MAX",
    "core.membership.lost_records.REMOVED_MAX",
    "core.persistence.saved_container_settings.ENDED_MAX",
    "core.policy.registry.REMOVED_MAX",
    "core.policy.workloads.GONE_MAX",
    "core.services.commands.REMOVED_MAX",
    "core.views.topology_map.event_log.LINES_MAX",
    "crdt.stream.DELETIONS_KEPT_MAX",
)
SMALL_LIMIT = 4
EXEMPT = {
    "MacOwners._objects": "It has at most one entry for each value of an octet.",
    "PurgeList._positions": "It keeps the name of each purged host, so that its streams cannot return.",
}
PERIOD_ROUNDS = 10
PERIODS = 4
"""The first one fills the caches. Tombstones are dropped in batches, so growth counts only if all others show it."""
PURGE_MS = 8_000
REST_MS = 400_000
"""Longer than anything is remembered for a time, such as a released address or a departed host."""

ROUNDS: dict[str, Round] = {
    "addresses": lambda n: (AllocateAddresses(A, (f"c{n}",)), ReleaseAddresses(A, (f"c{n}",))),
    "exited containers": lambda n: (Attach(A, f"c{n}", label=f"app=a{n}"), ExitContainer(A, f"c{n}")),
    "detached containers": lambda n: (Attach(A, f"c{n}"), Detach(A, f"c{n}")),
    "plugin containers": lambda n: (StartPluginContainer(A, f"c{n}"), StopPluginContainer(A, f"c{n}")),
    "projects": lambda n: (SetContainerState(A, f"c{n}", project=f"p{n}"), RemoveContainer(A, f"c{n}")),
    "names": lambda n: (AddName(A, "web", f"n{n}", has_port=True, has_text=True), RemoveName(A, f"n{n}")),
    "services": lambda n: (Export(A, n, "web", is_everywhere=True), RemoveService(A, n)),
    "policies": lambda n: (ApplyPolicy(A, n, 0), RemovePolicy(A, n)),
    "networks": lambda n: (
        StartPluginContainer(A, f"c{n}", network=f"n{n}"),
        StartPluginContainer(B, f"d{n}", network=f"n{n}"),
        StopPluginContainer(A, f"c{n}"),
        StopPluginContainer(B, f"d{n}"),
    ),
}


@pytest.fixture(autouse=True)
def _small_caches(monkeypatch: pytest.MonkeyPatch) -> None:
    for limit in CACHE_LIMITS:
        monkeypatch.setattr(limit, SMALL_LIMIT)


def entries_after(network: SimulatedNetwork, actions_of: Round, numbers: range, pause_ms: int) -> Counter[str]:
    for number in numbers:
        for action in actions_of(number):
            assert network.perform(action) == [True], action
            network.wait(pause_ms)
    network.wait(REST_MS)
    return entry_counts([replica_of(network, host) for host in (A, B)])


def growth(network: SimulatedNetwork, actions_of: Round, pause_ms: int = 1_000) -> dict[str, int]:
    """Return the attributes that gain an entry in at least every other round, with their least gain in a period."""
    periods = (range(period * PERIOD_ROUNDS, (period + 1) * PERIOD_ROUNDS) for period in range(PERIODS))
    counts = [entries_after(network, actions_of, numbers, pause_ms) for numbers in periods]
    gains = [after - before for before, after in pairwise(counts)]
    least = {name: min(gain[name] for gain in gains) for name in gains[0] if name not in EXEMPT}
    return {name: count for name, count in least.items() if count >= PERIOD_ROUNDS // 2}


def with_container() -> SimulatedNetwork:
    network = network_of(TWO, password=False, universe="10.32.0.0/12")
    network.perform(Attach(A, "web"))
    network.wait(10_000)
    return network


@pytest.mark.parametrize("kind", ROUNDS)
def test_nothing_grows_with_past_objects(kind: str) -> None:
    assert growth(with_container(), ROUNDS[kind]) == {}


def test_nothing_grows_with_past_hosts() -> None:
    hosts = (*TWO, HostSpec("c", (A,), ephemeral_ms=60_000))
    network = network_of(hosts, password=False, universe="10.32.0.0/12", purge_ms=PURGE_MS, is_ageing=True)
    assert growth(network, lambda n: (ReplaceMachine(C, n + 1), Attach(C, f"c{n}")), pause_ms=10_000) == {}


def test_growth_is_noticed_if_nothing_is_removed() -> None:
    grown = growth(with_container(), lambda n: (AllocateAddresses(A, (f"c{n}",)),))
    assert grown["Leases._by_address"] == PERIOD_ROUNDS
