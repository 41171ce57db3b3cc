"""Tests how hosts agree on the initial division of the IP range (the ring)."""

from dataclasses import replace

from core.config import SeedMode
from core.effects import EmitLog
from core.events import Allocate
from core.facts.keys import decided_key, peer_key, promise_key, proposal_key
from core.facts.types import PeerRecord, RingClaim, SeedAccepted, SeedPromise, SeedProposal, TargetRecord, put
from core.ipam.address_range import universe_of
from core.ipam.ring.bootstrap import divide, ring_id_of
from core.types import Address, Instant, PeerName
from crdt.fact import Origin
from crdt.store import Store
from crdt.stream import Stream
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.ipam.clusters import deliver_stream
from tests.unit.core.playbook import HIGH, ME, Playbook, config, of


def reseed(host: Host, seed: SeedMode) -> None:
    """Relaunch a host with an empty disk and another `--ipalloc-init`."""
    host.config = replace(host.config, seed=seed)
    host.disk = Store()
    host.boot()


def state(host: Host) -> str:
    status = host.allocator.describe()
    assert status is not None
    return status.state


def test_ip_range_is_divided_by_repeated_halving_as_in_weave_net() -> None:
    names = (PeerName("a"), PeerName("b"), PeerName("c"))
    assert divide(Address(0), Address(100), names) == ((0, 50, "a"), (50, 75, "b"), (75, 100, "c"))
    assert divide(Address(0), Address(2), names) == ((0, 1, "a"), (1, 2, "b"))
    assert divide(Address(0), Address(9), names[:1]) == ((0, 9, "a"),)


def test_ring_id_depends_on_the_peer_names_and_the_ip_range() -> None:
    slash_12, slash_13 = universe_of("10.32.0.0/12"), universe_of("10.32.0.0/13")
    ids = [ring_id_of(slash_12, ("a", "b")), ring_id_of(slash_13, ("a", "b")), ring_id_of(slash_12, ("a",))]
    assert len(dict.fromkeys(ids)) == 3


def test_explicit_seed_list_creates_the_ring_immediately() -> None:
    cluster = Cluster(2)
    request = cluster.hosts[1].allocate("c")
    cluster.hosts[1].commit()
    assert cluster.hosts[1].reply(request) == "10.32.0.32/26"
    assert state(cluster.hosts[0]) == "ready"


def test_consensus_does_not_start_before_the_first_allocation() -> None:
    cluster = Cluster(3, mode=SeedMode("consensus", count=3))
    cluster.settle()
    assert [state(host) for host in cluster] == ["idle"] * 3


def test_a_majority_decides_and_the_other_hosts_learn_it() -> None:
    cluster = Cluster(3, mode=SeedMode("consensus", count=3))
    cluster.partition(cluster.hosts[2])
    request = cluster.hosts[0].allocate("c")
    assert state(cluster.hosts[0]) == "awaiting consensus (quorum: 2, known: 1)"
    cluster.settle()
    assert cluster.hosts[0].reply(request) == "10.32.0.1/26"
    assert state(cluster.hosts[2]) == "idle"
    cluster.heal()
    cluster.settle()
    assert state(cluster.hosts[2]) == "ready"


def test_minority_partition_waits_for_consensus() -> None:
    cluster = Cluster(3, mode=SeedMode("consensus", count=3))
    cluster.partition(cluster.hosts[0])
    request = cluster.hosts[0].allocate("c")
    cluster.settle()
    assert cluster.hosts[0].reply(request) is None
    assert state(cluster.hosts[0]).startswith("awaiting consensus (quorum: 2")


def test_rival_proposers_agree_after_a_partition() -> None:
    cluster = Cluster(4, mode=SeedMode("consensus", count=4))
    cluster.partition(cluster.hosts[0], cluster.hosts[1])
    for host in cluster:
        host.allocate("c")
    cluster.settle()
    assert all(state(host).startswith("awaiting") for host in cluster)
    cluster.heal()
    cluster.settle()
    cluster.check_safety()
    assert [len(host.leases_by_address()) for host in cluster] == [1, 1, 1, 1]


def test_value_accepted_by_a_quorum_survives_the_loss_of_its_proposer() -> None:
    cluster = Cluster(3, mode=SeedMode("consensus", count=3))
    cluster.settle()
    first, voter, late = cluster.hosts
    request = first.allocate("c")
    for _ in range(2):
        deliver_stream(first, voter)
        deliver_stream(voter, first)
    assert first.reply(request) == "10.32.0.1/26"
    assert state(voter) == "idle"
    cluster.partition(first)
    late.allocate("d")
    deliver_stream(voter, late)
    late.fire("ipam/seed")
    for _ in range(2):
        deliver_stream(late, voter)
        deliver_stream(voter, late)
    assert state(late) != "idle"
    assert not state(late).startswith("awaiting")
    cluster.heal()
    cluster.settle()
    rings = [status.ring_id for host in cluster if (status := host.allocator.describe())]
    assert rings[0]
    assert rings == [rings[0]] * 3
    cluster.check_safety()


def test_observer_triggers_consensus_but_does_not_vote() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    observer = cluster.hosts[1]
    observer.config = type(observer.config)(
        observer.name, "h2", universe=observer.config.universe, seed=SeedMode("observer")
    )
    observer.boot()
    request = observer.allocate("c")
    assert state(observer) == "priming"
    cluster.settle()
    assert observer.reply(request) is None
    assert state(cluster.hosts[0]) == "awaiting consensus (quorum: 2, known: 1)"


def test_default_quorum_counts_targets_added_before_the_first_allocation() -> None:
    cluster = Cluster(1, mode=SeedMode("consensus"))
    host = cluster.hosts[0]
    host.do(host.allocator.facts_changed)
    for target in ("x", "y"):
        host.do(lambda target=target: host.context.write(put(f"target/{target}:6783", TargetRecord(target))))
    host.allocate("c")
    assert state(host) == "awaiting consensus (quorum: 2, known: 1)"


def test_idle_host_does_not_mistake_a_single_vote_for_a_decision() -> None:
    """Our own quorum may be one while that of the others is three."""
    cluster = Cluster(2, mode=SeedMode("consensus", count=3))
    single = cluster.hosts[1]
    single.config = type(single.config)(
        single.name, "h2", universe=single.config.universe, seed=SeedMode("consensus", count=1)
    )
    single.boot()
    vote = SeedAccepted(1 << 16, "x", ("x", "y"))
    host = cluster.hosts[0]
    host.do(lambda: host.context.write(put(f"seed/accepted/{host.config.universe}", vote)))
    cluster.exchange()
    assert state(single) == "idle"


def test_a_host_that_has_lost_its_journal_does_not_vote() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    first, second = cluster.hosts
    cluster.settle()
    second.wipe()
    second.in_sync = True
    cluster.exchange()
    first.allocate("c")
    cluster.settle()
    assert state(first) == "awaiting consensus (quorum: 2, known: 1)"


def test_ring_claim_under_a_malformed_key_does_not_crash_the_allocator() -> None:
    cluster = Cluster(2)
    h1, h2 = cluster.hosts
    h2.do(lambda: h2.context.write(put("nonsense", RingClaim(0, 1, 0, 0, "", 0, "", 0))))
    cluster.settle()
    assert h1.allocator.describe() is not None


def test_seed_proposals_are_deleted_once_the_ring_exists() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=2))
    for host in cluster:
        host.do(lambda host=host: host.requests.allocate(cluster.new_request(), Allocate("c", "")))
    cluster.settle()
    for host in cluster:
        assert host.context.facts.get(host.name, proposal_key(host.config.universe), SeedProposal) is None


def test_voter_relaunched_as_an_observer_still_gets_a_ring() -> None:
    cluster = Cluster(3, mode=SeedMode("consensus", count=3))
    cluster.partition(cluster.hosts[0])
    first = cluster.hosts[0]
    first.allocate("c")
    cluster.settle(1_000)
    assert state(first) == "awaiting consensus (quorum: 2, known: 1)"
    first.config = replace(first.config, seed=SeedMode("observer"))
    first.boot()
    request = first.allocate("c")
    cluster.heal()
    cluster.settle()
    assert first.reply(request) is not None


def test_seed_list_is_ignored_with_a_warning_if_the_range_is_already_divided() -> None:
    universe = config().universe
    assert universe is not None
    before = put(decided_key(universe), SeedAccepted(0, ME, (ME,)))
    journal = Stream.empty(Origin(ME, 1)).append((before,)).delta(0)
    host = Playbook(config(seed=SeedMode("seed", (HIGH, ME))), (journal,))
    (note,) = of(host.start(), EmitLog)
    assert note.text.startswith(
        f"--ipalloc-init seed={ME},{HIGH} is ignored: the range is already divided among {ME}; run"
    )
    status = host.replica.describe(Instant(host.now_ms, 0)).ipam
    assert status is not None
    assert [owner.peer for owner in status.owners] == [ME]


def large_cluster() -> Cluster:
    """Return a large network of twelve hosts, all of which know the initial division at startup."""
    cluster = Cluster(12)
    for host in cluster:
        host.config = replace(host.config, full_mesh_max=8)
        host.boot()
    return cluster


def hosts_with_decision(cluster: Cluster) -> list[int]:
    return [number for number, host in enumerate(cluster, 1) if host.context.facts.of(host.name, SeedAccepted)]


def test_only_five_hosts_of_a_large_network_store_the_seed_decision() -> None:
    cluster = large_cluster()
    assert hosts_with_decision(cluster) == [1, 2, 3, 4, 5]
    cluster.settle()
    assert hosts_with_decision(cluster) == [1, 2, 3, 4, 5]


def test_other_hosts_store_the_seed_decision_while_the_five_are_unreachable() -> None:
    cluster = large_cluster()
    cluster.partition(*cluster.hosts[:5])
    cluster.settle()
    assert len(hosts_with_decision(cluster)) == 10
    cluster.heal()
    cluster.settle()
    assert hosts_with_decision(cluster) == [1, 2, 3, 4, 5]


def test_changing_facts_do_not_prolong_the_wait_for_copies_of_the_seed_decision() -> None:
    cluster = large_cluster()
    host = cluster.hosts[-1]
    for now_ms in range(0, 4_000, 500):
        cluster.now_ms = now_ms
        host.do(lambda now_ms=now_ms: host.context.write(put(peer_key(), PeerRecord(f"h{now_ms}", "0", 6783, 0))))
        host.do(host.allocator.facts_changed)
        for name in [name for name, due_ms in host.timers.items() if due_ms <= now_ms]:
            host.fire(name)
    assert hosts_with_decision(cluster) == [1, 2, 3, 4, 5, 12]


def test_acceptor_refuses_a_lower_ballot_even_if_the_promised_proposal_is_gone() -> None:
    cluster = Cluster(2, mode=SeedMode("consensus", count=3))
    proposer, voter = cluster.hosts
    voter.do(lambda: voter.context.write(put(promise_key(cluster.universe), SeedPromise(2, HIGH))))
    for number, accepted in ((1, []), (3, [3])):
        proposal = put(proposal_key(cluster.universe), SeedProposal(number, (proposer.name,)))
        proposer.do(lambda proposal=proposal: proposer.context.write(proposal))
        deliver_stream(proposer, voter)
        assert [vote.round for _, vote in voter.context.facts.of(voter.name, SeedAccepted)] == accepted


def proposed_rounds(host: Host) -> list[int]:
    return [proposal.round for _, proposal in host.context.facts.of(host.name, SeedProposal)]


def test_host_without_its_journal_proposes_only_in_sync_and_reuses_no_round() -> None:
    (host,) = Cluster(1, mode=SeedMode("consensus", count=3)).hosts
    host.allocate("c")
    (first,) = proposed_rounds(host)
    host.wipe()
    host.allocate("c")
    assert proposed_rounds(host) == []
    host.in_sync = True
    host.do(host.allocator.facts_changed)
    (second,) = proposed_rounds(host)
    assert second != first
