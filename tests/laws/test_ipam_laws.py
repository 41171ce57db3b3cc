"""Property tests of IP address allocation under network faults, crashes and valid operator actions."""

import random
import weakref
from collections.abc import Callable

import pytest

from core.config import SeedMode
from core.events import RemovePeers
from core.facts.keys import is_decided_key
from core.facts.types import RingClaim, SeedAccepted, gone
from core.ipam.allocation.leases import RemoteLeases
from core.ipam.ring import owned_ranges, ring
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.space_grants import SpaceGrants
from core.types import Address, Cidr, PeerName
from tests.laws.ipam_cluster import Cluster, Host

pytestmark = pytest.mark.system
SEEDS = range(40)
STEPS = 400
UNIVERSE = "10.32.0.0/27"
"""A small range, so that hosts run out of addresses and request blocks from each other."""
LAST = 31
IPV6_UNIVERSE = "fd00::/123"
"""An IPv6 range of the same size."""


@pytest.fixture(autouse=True)
def early_compaction(monkeypatch: pytest.MonkeyPatch) -> None:
    """Lower the compaction threshold, so that grants are merged even in short histories."""
    monkeypatch.setattr(owned_ranges, "COMPACT_FROM_CLAIMS", 4)


def churn(cluster: Cluster, rng: random.Random, steps: int = STEPS) -> None:
    """Apply random valid actions and faults, and check the safety invariants after each one."""
    idents = 0
    live: list[tuple[Host, str]] = []
    for _ in range(steps):
        host = rng.choice([host for host in cluster.hosts if host.is_up])
        action = rng.choices(range(9), (8, 4, 9, 26, 30, 1, 16, 1, 1))[0]
        if action == 0:
            idents += 1
            live.append((host, f"c{idents}"))
            host.allocate(f"c{idents}")
        elif action == 1:
            idents += 1
            live.append((host, f"c{idents}"))
            part = rng.choice(cluster.universe.parts)
            host.claim(f"c{idents}", str(Cidr(Address(part.lo + rng.randrange(1, LAST)), part.prefix)))
        elif action == 2 and live:
            owner, ident = live.pop(rng.randrange(len(live)))
            owner.do(lambda owner=owner, ident=ident: owner.allocator.release(ident, owner.allocator.held(ident)))
        elif action == 3:
            other = rng.choice(cluster.hosts)
            origins = host.context.store.origins()
            if origins and other is not host:
                cluster.share(host, other, rng.choice(origins))
        elif action == 4 and cluster.packets:
            cluster.deliver(rng.randrange(len(cluster.packets)), keep=rng.random() < 0.2)
        elif action == 5 and cluster.packets:
            del cluster.packets[rng.randrange(len(cluster.packets))]
        elif action == 6:
            host.commit(rng.randrange(1, 6))
        elif action == 7:
            host.crash()
        elif action == 8:
            cluster.heal()
            if rng.random() < 0.5:
                cluster.partition(*rng.sample(cluster.hosts, rng.randrange(1, len(cluster.hosts))))
        cluster.now_ms += rng.randrange(2000)
        for name in [name for name, due in sorted(host.timers.items()) if due <= cluster.now_ms]:
            host.fire(name)
        cluster.check_safety()
    for host in cluster.hosts:
        reported = {cidr.address: ident for ident, cidrs in host.allocator.describe().held for cidr in cidrs}
        assert reported == host.leases_by_address()


def run(seed: int, universe: str = UNIVERSE) -> Cluster:
    rng = random.Random(seed)
    first_only = SeedMode("seed", (PeerName("01:00:00:00:00:00"),))
    cluster = Cluster(rng.randrange(2, 6), universe, first_only if seed % 2 else None)
    churn(cluster, rng)
    return cluster


@pytest.mark.quick
@pytest.mark.parametrize("seed", SEEDS)
def test_no_address_is_owned_by_two_hosts_or_leased_twice(seed: int) -> None:
    run(seed)


@pytest.mark.parametrize("universe", [IPV6_UNIVERSE, f"{UNIVERSE},{IPV6_UNIVERSE}"])
@pytest.mark.parametrize("seed", range(8))
def test_ipv6_and_dual_stack_ranges_stay_conflict_free_and_fully_owned(seed: int, universe: str) -> None:
    cluster = run(seed, universe)
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    for host in cluster.hosts:
        status = host.allocator.describe()
        assert status is not None
        for part in cluster.universe.parts:
            inside = [entry for entry in status.entries if entry.lo in part]
            assert sum(entry.size for entry in inside) == part.size
        assert not status.conflicts


@pytest.mark.parametrize("seed", range(20))
def test_hosts_converge_after_a_partition_and_serve_requests_while_space_remains(seed: int) -> None:
    cluster = run(seed)
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    first = cluster.hosts[0]
    for host in cluster.hosts[1:]:
        assert host.context.store == first.context.store
    statuses = [host.allocator.describe() for host in cluster.hosts]
    assert len({status.entries for status in statuses if status}) == 1
    assert all(not status.conflicts for status in statuses if status)
    hosts_used = sum(1 for host in cluster.hosts for address in host.leases_by_address() if 0 < address % 32 < LAST)
    if hosts_used < LAST - 1:
        assert [status.pending for status in statuses if status] == [()] * len(statuses)


@pytest.mark.parametrize("seed", range(10))
def test_one_host_can_allocate_the_whole_range_after_all_leases_are_released(seed: int) -> None:
    cluster = run(seed)
    cluster.heal()
    cluster.settle()
    while any(host.leases_by_address() for host in cluster.hosts):
        for host in cluster.hosts:
            for ident in list(host.leases_by_address().values()):
                host.do(lambda host=host, ident=ident: host.allocator.release(ident, host.allocator.held(ident)))
        cluster.settle()
    sole_allocator = cluster.hosts[seed % len(cluster.hosts)]
    requests = [sole_allocator.allocate(f"all{index}") for index in range(LAST - 1)]
    cluster.settle(600_000)
    assert sorted({sole_allocator.reply(request) for request in requests}, key=str) == sorted(
        f"10.32.0.{index}/27" for index in range(1, LAST)
    )


@pytest.mark.parametrize("seed", range(30))
def test_takeover_is_safe_whichever_final_updates_of_the_dead_peer_arrived(seed: int) -> None:
    rng = random.Random(seed)
    cluster = Cluster(rng.randrange(3, 6), UNIVERSE)
    churn(cluster, rng, 150)
    dead, remover, *_ = rng.sample(cluster.hosts, 2)
    dead.is_up = False
    cluster.hosts.remove(dead)
    request = cluster.new_request()
    remover.do(lambda: remover.allocator.remove_peers(request, RemovePeers((dead.name,))))
    churn(cluster, rng, 200)
    cluster.check_safety()
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    if (remover.reply(request) or "!").startswith("!"):
        # A voter or the removing host was unreachable for too long. Retry now that all are connected.
        remover.do(lambda: remover.allocator.remove_peers(request, RemovePeers((dead.name,))))
        cluster.settle()
    for host in cluster.hosts:
        status = host.allocator.describe()
        assert status is not None
        assert dead.name not in [owner.peer for owner in status.owners]
        assert status.conflicts == ()


@pytest.mark.parametrize("seed", range(60))
def test_consensus_decides_one_value_despite_message_loss_and_crashes(seed: int) -> None:
    rng = random.Random(seed)
    count = rng.randrange(2, 6)
    cluster = Cluster(count, mode=SeedMode("consensus", count=count))
    churn(cluster, rng, 200)
    cluster.heal()
    cluster.hosts[0].allocate("last")
    cluster.settle()
    decided = {
        body.value
        for host in cluster.hosts
        for _, key, body in host.context.facts.all(SeedAccepted)
        if is_decided_key(key)
    }
    assert len(decided) == 1
    assert len({host.allocator.describe().ring_id for host in cluster.hosts}) == 1


class ApiServer:
    """A model API server that stores the initial division of the range. Messages are delayed, and some are lost."""

    def __init__(self, cluster: Cluster, rng: random.Random) -> None:
        self.division: tuple[str, ...] = ()
        self._cluster = cluster
        self._rng = rng
        self._in_flight: list[Callable[[], None]] = []

    def step(self) -> None:
        """Have a random node propose a division among random nodes, or deliver or drop a message in flight."""
        host = self._rng.choice(self._cluster.hosts)
        if host.allocator.ring is None and self._rng.random() < 0.5:
            names = sorted(self._rng.sample([node.name for node in self._cluster.hosts], self._rng.randrange(1, 3)))
            self._in_flight.append(lambda: self._arrive(host, tuple(names)))
        elif self._in_flight:
            delivery = self._in_flight.pop(self._rng.randrange(len(self._in_flight)))
            if self._rng.random() < 0.8:
                delivery()

    def _arrive(self, host: Host, names: tuple[str, ...]) -> None:
        self.division = division = self.division or names
        self._in_flight.append(lambda: host.do(lambda: host.allocator.bootstrap.decided(division)))


def run_nodes(seed: int) -> None:
    """Allocate on Kubernetes nodes under random partitions, and assert that there is only one ring."""
    rng = random.Random(seed)
    cluster = Cluster(rng.randrange(2, 6), mode=SeedMode("consensus"), are_nodes=True)
    server = ApiServer(cluster, rng)
    for _ in range(60):
        churn(cluster, rng, 5)
        server.step()
        rings = {host.allocator.ring.ring_id for host in cluster.hosts if host.allocator.ring is not None}
        assert len(rings) <= 1, "there are two rings"
    cluster.heal()
    for host in cluster.hosts:
        host.do(lambda host=host: host.allocator.bootstrap.decided(server.division or (host.name,)))
        host.allocate("last")
        cluster.settle()
    assert len({host.allocator.describe().ring_id for host in cluster.hosts}) == 1


@pytest.mark.parametrize("seed", range(15))
def test_kubernetes_nodes_never_create_two_rings(seed: int) -> None:
    run_nodes(seed)


def test_mutant_api_server_that_overwrites_the_division_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutant: a node writes its division without checking for an existing one."""

    def overwrite_division(self: ApiServer, host: Host, names: tuple[str, ...]) -> None:
        self.division = names
        self._in_flight.append(lambda: host.do(lambda: host.allocator.bootstrap.decided(names)))

    def run_all() -> None:
        for seed in range(30):
            run_nodes(seed)

    monkeypatch.setattr(ApiServer, "_arrive", overwrite_division)
    with pytest.raises(AssertionError, match="there are two rings"):
        run_all()


def finds_a_double_owner(monkeypatch: pytest.MonkeyPatch, first: int) -> bool:
    """Return whether some seed leads to an address with two owners or two leases.

    Remote leases are hidden from the hosts, because they would mask the bug. `first` is a seed that is known to
    expose it, which keeps the search short.
    """
    monkeypatch.setattr(RemoteLeases, "between", lambda _self, _lo, _hi: [])
    for seed in (first, *SEEDS):
        try:
            run(seed)
        except AssertionError as error:
            return "both own" in str(error) or " and c" in str(error)
    return False


def chain_two_grants() -> None:
    """Grant a block from the first host to the second, and on to the third without the first seeing its facts."""
    cluster = Cluster(3, mode=SeedMode("seed", (PeerName("01:00:00:00:00:00"),)))
    h1, h2, h3 = cluster.hosts
    h2.allocate("a")
    cluster.settle()
    h2.free("a")
    cluster.settle()
    cluster.partition(h1)
    h3.allocate("b")
    cluster.settle()
    assert len(h3.leases_by_address()) == 1
    cluster.check_safety()
    cluster.heal()
    cluster.share(h2, h1, h2.origin)
    cluster.deliver(0)
    cluster.check_safety()


def test_mutant_that_deletes_confirmed_grants_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutant: delete a grant once its receiver has claimed the block. Delivering streams one by one exposes it."""
    settle = Space.settle
    chain_two_grants()

    def settle_and_delete_grants(self: Space) -> bool:
        has_granted = settle(self)
        view = self._ring.view()
        for key, claim in list(self._context.facts.of(self._context.me, RingClaim)):
            runs = view.between(claim.lo, claim.hi)
            if claim.owner != self._context.me and all(run.rank[:2] > (claim.generation, claim.epoch) for run in runs):
                self._context.write(gone(key, RingClaim))
        return has_granted

    monkeypatch.setattr(Space, "settle", settle_and_delete_grants)
    with pytest.raises(AssertionError, match="both own"):
        chain_two_grants()


@pytest.mark.nightly("it tests the law itself")
def test_mutant_that_extends_claims_to_the_next_known_claim_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutant: like Weave Net's tokens, a claim extends to the next locally known claim instead of its own end."""
    view = ring.Ring.view
    cache: weakref.WeakKeyDictionary = weakref.WeakKeyDictionary()
    """Caches the last view of each ring with its inputs, since it is read much more often than it changes."""

    def tokens(self):
        parts, ring_claims = self._division, view(self).claims
        state = view(self).version, tuple(parts), tuple(ring_claims)
        if self not in cache or cache[self][0] != state:
            cache[self] = state, stretched(self, parts, ring_claims)
        return cache[self][1]

    def stretched(self, parts, ring_claims):
        starts = sorted({claim.lo for _, claim in ring_claims} | {lo for lo, _, _ in parts} | {parts[-1][1]})
        tokens = [
            (
                writer,
                RingClaim(
                    claim.lo,
                    next(start for start in starts if start > claim.lo),
                    claim.generation,
                    claim.epoch,
                    claim.owner,
                    claim.free,
                    claim.why,
                    claim.at_ms,
                ),
            )
            for writer, claim in ring_claims
        ]
        stretched_view = ring.RingView(parts, tokens)
        stretched_view.version = view(self).version
        return stretched_view

    monkeypatch.setattr(ring.Ring, "view", tokens)
    assert finds_a_double_owner(monkeypatch, first=13)


def test_mutant_that_grants_leased_addresses_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    """Mutant: grant from all owned addresses instead of only the free ones."""

    def owned_runs(self: Space, lo: int, hi: int):
        for run in self.ranges():
            if max(lo, run.lo) < min(hi, run.hi):
                yield max(lo, run.lo), min(hi, run.hi)

    original_answer = SpaceGrants.answer

    def grant_leased_addresses(self, requester, send_request, **options) -> str:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Space, "free_runs", owned_runs)
            patch.setattr(
                Space, "free_count", lambda self, lo, hi: sum(end - at for at, end in owned_runs(self, lo, hi))
            )
            return original_answer(self, requester, send_request, **options)

    monkeypatch.setattr(SpaceGrants, "answer", grant_leased_addresses)
    assert finds_a_double_owner(monkeypatch, first=49)
