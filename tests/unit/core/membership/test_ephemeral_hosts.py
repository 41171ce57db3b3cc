"""Tests the lease and the timeout of ephemeral hosts. `tests/sim/test_ephemeral_hosts.py` tests whole networks."""

from dataclasses import replace
from types import SimpleNamespace

from core.context import FixedNetwork
from core.facts.types import RetiredRecord, TakeoverRecord
from core.membership.ephemeral_hosts import CHECK_MS, REJOIN_MS, TIMER, EphemeralHosts
from tests.laws.ipam_cluster import Cluster, Host

TIMEOUT_MS = 600_000


class Member:
    """A host of the model cluster, which also stands in for its mesh."""

    gossip = SimpleNamespace(has_caught_up=True)

    def __init__(self, host: Host, *, is_ephemeral: bool) -> None:
        # The model's hosts publish the version 0.
        host.config = replace(host.config, version="0", ephemeral_ms=TIMEOUT_MS * is_ephemeral)
        host.boot()
        self.host, self.component = host, EphemeralHosts(host.context, self, host.allocator)

    @property
    def sessions(self) -> SimpleNamespace:
        return SimpleNamespace(links=dict.fromkeys(self.host.reached - {self.host.name}))

    def check(self, for_ms: int = 0) -> None:
        """Run the periodic check now, and at its interval for this long."""
        cluster = self.host.cluster
        # Unlike the mesh, the model does not count a host as reachable from itself.
        self.host.context.network = FixedNetwork(reached=self.host.reached | {self.host.name})
        for now_ms in range(cluster.now_ms, cluster.now_ms + for_ms + 1, CHECK_MS):
            cluster.now_ms = now_ms
            self.host.do(lambda: self.component.timer(TIMER))

    @property
    def may_allocate(self) -> bool:
        return not self.host.allocator.is_suspended

    @property
    def is_removing(self) -> bool:
        """Whether it has begun or completed a takeover."""
        return any(map(self.host.context.facts.has, (TakeoverRecord, RetiredRecord)))


def network(kinds: str) -> tuple[Cluster, *tuple[Member, ...]]:
    """Return a cluster and its hosts: `p` is a permanent one, and `e` an ephemeral one that has no lease yet."""
    cluster = Cluster(len(kinds))
    cluster.settle()
    members = [Member(host, is_ephemeral=kind == "e") for host, kind in zip(cluster, kinds, strict=True)]
    for member in members:
        member.host.in_sync = False
        member.host.do(member.component.facts_changed)
        member.host.in_sync = True
    while cluster.exchange():
        pass
    return (cluster, *members)


def test_host_that_has_caught_up_gets_its_lease_at_once() -> None:
    _, _, ephemeral = network("pe")
    assert not ephemeral.may_allocate
    ephemeral.check()
    assert ephemeral.may_allocate


def test_host_that_was_cut_off_waits_to_learn_whether_it_was_removed() -> None:
    cluster, _, ephemeral = network("pe")
    cluster.partition(ephemeral.host)
    ephemeral.check()
    cluster.heal()
    ephemeral.check()
    assert not ephemeral.may_allocate
    ephemeral.check(REJOIN_MS)
    assert ephemeral.may_allocate


def test_lease_ends_without_a_permanent_host_even_among_a_majority() -> None:
    cluster, permanent, ephemeral, _ = network("pee")
    ephemeral.check()
    cluster.partition(permanent.host)
    ephemeral.check(TIMEOUT_MS // 2 - CHECK_MS)
    assert ephemeral.may_allocate
    ephemeral.check(CHECK_MS)
    assert not ephemeral.may_allocate


def test_timeout_runs_only_while_the_host_is_unreachable() -> None:
    cluster, permanent, ephemeral = network("pe")
    permanent.check(TIMEOUT_MS)
    cluster.partition(ephemeral.host)
    permanent.check(TIMEOUT_MS - CHECK_MS)
    assert not permanent.is_removing
    permanent.check(2 * CHECK_MS)
    assert permanent.is_removing


def test_absent_permanent_host_is_reported_only_if_it_delays_a_removal() -> None:
    cluster, permanent, absent, ephemeral = network("ppe")
    permanent.host.do(permanent.component.facts_changed)
    cluster.partition(absent.host)
    permanent.check()
    assert not permanent.component.warnings()
    cluster.partition(ephemeral.host)
    permanent.check()
    assert permanent.component.warnings()
