"""Tests that a new container does not inherit access from a kernel whose agent has missed an address's release.

The database on b admits only `web`. Packets through the simulated kernels decide who reaches it.
"""

import pytest

from core.facts.types import ReleasedRecord
from core.ipam.allocation import released_addresses
from core.ipam.removal.unreachable_peers import HELD_LINKS_MS
from core.ipam.slots import HOLDER, SLOT_SIZE
from sim.actions import ApplyPolicyYaml, HostIndex, Kill, Pause, Start
from sim.checks.expectations import check_expectation
from sim.expected.state import Violation
from sim.faults.docker_plugin import RestartPluginContainer, StartPluginContainer, StopPluginContainer
from sim.scenario import Expectation, HostSpec
from tests.unit.sim.watched import THREE, TWO, A, B, C, SimulatedNetwork

POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}]}]
"""
ON_BOTH_KINDS = pytest.mark.parametrize("network", ["", "shop"], ids=["weave", "compose"])


class Shop(SimulatedNetwork):
    """The host a runs `web`, and b runs `db`."""

    def __init__(
        self,
        network: str,
        hosts: tuple[HostSpec, ...] = TWO,
        *,
        has_policy: bool = True,
        position: int = 0,
        **fields: str,
    ) -> None:
        super().__init__(hosts, **{"universe": "10.32.0.0/12", "kernels": True, **fields})
        self.network = network
        self.wait(5_000)
        self.start("db", B)
        self.start("early")
        self.web = self.start("web", position=position)
        if has_policy:
            self.perform(ApplyPolicyYaml(B, POLICY))
        self.wait(3_000)
        assert (self.reaches_db("web"), self.reaches_db("early")) == (True, not has_policy)

    def start(self, name: str, host: HostIndex = A, position: int = 0) -> str:
        """Start a container, and return its address."""
        step = StartPluginContainer(host, name, False, self.network, position, f"app={name}", "shop")
        assert self.perform(step) == [True]
        # I27 limits this wait.
        while not (address := self.simulation.plugin_containers[host][name].address):
            self.wait(500)
        self.wait(1_000)
        return address

    def stop(self, name: str, host: HostIndex = A) -> None:
        assert self.perform(StopPluginContainer(host, name)) == [True]
        self.wait(300)

    def lose_b(self) -> None:
        self.perform(Kill(B))
        self.wait(2_000)

    def reaches_db(self, name: str) -> bool:
        try:
            check_expectation(self.simulation, Expectation(self.now_ms, (A,), "reaches", f"{name} -> db:80"))
        except Violation:
            return False
        return True

    def records(self) -> int:
        return len(list(self.world.hosts[A].replica.facts.all(ReleasedRecord)))


@ON_BOTH_KINDS
def test_next_container_does_not_inherit_access(network: str) -> None:
    shop = Shop(network)
    shop.lose_b()
    assert shop.reaches_db("web"), "the kernel of b keeps enforcing the policy"
    shop.stop("web")
    assert shop.start("worker") != shop.web
    assert not shop.reaches_db("worker")


@ON_BOTH_KINDS
def test_order_survives_a_restart_of_the_agent_and_a_long_outage(network: str) -> None:
    shop = Shop(network)
    shop.lose_b()
    shop.stop("web")
    shop.perform(Kill(A), Start(A))
    shop.wait(400_000)
    assert shop.start("worker") != shop.web


@ON_BOTH_KINDS
def test_release_while_the_own_agent_is_down_counts(network: str) -> None:
    shop = Shop(network)
    shop.lose_b()
    shop.perform(Kill(A))
    shop.stop("web")
    shop.perform(Start(A))
    shop.wait(100_000)
    assert shop.start("worker") != shop.web


def test_stopped_agent_behind_a_relay_counts_at_once() -> None:
    shop = Shop("shop", (HostSpec("a", (C,), behind_nat=True), HostSpec("b", (C,), behind_nat=True), HostSpec("c")))
    assert shop.links(A) == 1
    shop.lose_b()
    shop.stop("web")
    shop.start("worker")
    assert not shop.reaches_db("worker")


def test_release_before_the_failure_is_noticed_counts() -> None:
    shop = Shop("shop")
    shop.perform(Pause(B, 300_000))
    shop.stop("web")
    assert shop.links(A) == 1
    shop.wait(60_000)
    assert shop.start("worker") != shop.web


def test_second_release_of_an_address_renews_its_record() -> None:
    shop = Shop("shop")
    shop.stop("web")
    shop.wait(2 * HELD_LINKS_MS - 10_000)
    assert (shop.records(), shop.start("next")) == (1, shop.web)
    shop.stop("next")
    shop.wait(20_000)
    assert shop.records() == 1, "a host that has missed this release may not have been noticed yet"


@ON_BOTH_KINDS
@pytest.mark.parametrize(("has_policy", "is_lost"), [(False, True), (True, False)])
def test_lowest_address_is_reused_without_a_policy_or_an_outage(network: str, has_policy: bool, is_lost: bool) -> None:
    shop = Shop(network, has_policy=has_policy)
    if is_lost:
        shop.lose_b()
    shop.stop("web")
    assert shop.start("worker") == shop.web


def test_records_are_deleted_after_the_outage() -> None:
    shop = Shop("shop")
    shop.lose_b()
    shop.stop("web")
    assert shop.records() == 1
    shop.perform(Start(B))
    shop.wait(250_000)
    assert shop.records() == 0


@pytest.mark.parametrize("limit", [3, 1024])
def test_churn_in_a_slot_never_gets_the_address_of_an_older_container(
    monkeypatch: pytest.MonkeyPatch, limit: int
) -> None:
    monkeypatch.setattr(released_addresses, "RECORDS_MAX", limit)
    shop = Shop("shop")
    shop.lose_b()
    shop.stop("web")
    for number in range(4 * SLOT_SIZE + 4):
        assert shop.start(f"job{number}") != shop.web
        shop.stop(f"job{number}")
    assert len(shop.world.hosts[A].replica.allocator.held(HOLDER)) <= 4
    assert shop.records() <= limit


@pytest.mark.parametrize(("slots", "is_reused"), [(1, False), (4, True)])
def test_host_with_full_slots_leases_up_to_four_before_it_reuses_the_address(slots: int, is_reused: bool) -> None:
    shop = Shop("shop")
    for number in range(slots * SLOT_SIZE - 2):
        shop.start(f"other{number}")
    shop.lose_b()
    shop.stop("web")
    assert (shop.start("worker") == shop.web) == is_reused


def test_service_with_a_position_keeps_its_address_and_its_access() -> None:
    shop = Shop("shop", position=1)
    shop.lose_b()
    shop.perform(RestartPluginContainer(A, "web"))
    shop.wait(5_000)
    assert shop.reaches_db("web")


def test_small_range_is_used_up_on_all_reachable_hosts_first() -> None:
    shop = Shop("", THREE, universe="10.32.0.0/28")
    shop.lose_b()
    shop.stop("web")
    owners = shop.world.hosts[A].replica.allocator.space.owners()
    # Neither the first nor the last address of the range is used, and `early` has one.
    free = sum(owners[shop.world.hosts[host].config.peer] for host in (A, C)) - 3
    addresses = [shop.start(f"job{number}", (C, A, A)[number % 3]) for number in range(free)]
    assert addresses.index(shop.web) == free - 1
