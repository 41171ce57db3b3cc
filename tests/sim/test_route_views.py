"""Tests that the views name the relays that the simulated kernels use, and the links that lose packets."""

import random
from dataclasses import replace
from itertools import permutations

import pytest

from adapters.agent.http.metrics import Metrics
from core.effects import Ok
from core.health.drop_counters import Counters
from core.health.link_quality import LinkQuality
from core.kernel.objects import NextHop
from core.types import PeerName
from core.views.problem_list import list_notices
from core.views.routes import Routes
from core.views.snapshot import Snapshot
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.snapshot import link_id
from core.views.why import host_routes
from core.views.why.connection import explain_connection
from sim.actions import Attach, Cut, HostIndex
from sim.scenario import HostSpec
from sim.world.names import peer_name
from tests.sim.sites import ANN, BOB, TWO_HOMES, VPS, network_of, replica_of, status_of
from tests.unit.sim.watched import SimulatedNetwork

RING_SIZE = 6
LOSSY = LinkQuality(20_000, 0.19, is_loss_lasting=True)
FINE = "the network is fine"


@pytest.fixture(scope="module")
def homes() -> SimulatedNetwork:
    """Two homes and their server. Each has a container, which is named after it."""
    network = network_of(TWO_HOMES)
    network.wait(15_000)
    network.perform(*(Attach(host, f"on-{TWO_HOMES[host].nickname}") for host in (VPS, ANN, BOB)))
    network.wait(5_000)
    return network


def snapshot_of(network: SimulatedNetwork, host: int, links: dict[int, LinkQuality] | None = None) -> Snapshot:
    """Return a snapshot with the measurements of some links, which the agent adds from outside the replica."""
    snapshot = replica_of(network, host).snapshot(network.world.hosts[host].clock.at(network.world.now_us))
    quality = {peer_name(other): figures for other, figures in (links or {}).items()}
    return replace(snapshot, reported=replace(snapshot.reported, link_quality=quality))


def why(snapshot: Snapshot, source: str, target: str) -> str:
    reply = explain_connection(snapshot, source, target, "80")
    assert isinstance(reply, Ok), reply
    return reply.text


def relays_in_kernels(network: SimulatedNetwork, source: int, destination: int) -> tuple[PeerName, ...]:
    """Follow the kernels' forwarding tables."""
    short_ids = replica_of(network, source).mesh.short_ids.of_peers()
    hosts = {short_ids[peer_name(host.index)]: host.index for host in network.world.hosts}
    relays, sender = [], source
    while sender != destination:
        table = (item for item in network.world.hosts[sender].kernel.observe() if isinstance(item, NextHop))
        sender = hosts[next(hop.via for hop in table if hosts[hop.destination] == destination)]
        relays.append(peer_name(sender))
    return tuple(relays[:-1])


@pytest.mark.parametrize("seed", range(3))
def test_every_host_knows_the_routes_of_all_kernels_in_a_ring_with_backup_relays(seed: int) -> None:
    rng, indices = random.Random(seed), list(map(HostIndex, range(RING_SIZE)))
    ring = rng.sample(indices, RING_SIZE)
    neighbours = {frozenset(pair) for pair in zip(ring, [*ring[1:], ring[0]], strict=True)}
    specs = (HostSpec(f"h{host}", tuple(indices[:host]), backup_relay=rng.random() < 0.3) for host in indices)
    network = network_of(tuple(specs))
    network.perform(*(Cut(*pair) for pair in permutations(indices, 2) if frozenset(pair) not in neighbours))
    network.wait(20_000)
    pairs = list(permutations(indices, 2))
    expected = [relays_in_kernels(network, *pair) for pair in pairs]
    assert max(map(len, expected)) == 2
    for viewer in indices:
        routes = Routes(status_of(network, viewer))
        assert [routes.relays(peer_name(one), peer_name(two)) for one, two in pairs] == expected


def test_why_names_the_relay_on_every_host(homes: SimulatedNetwork) -> None:
    for viewer in (VPS, ANN, BOB):
        snapshot = snapshot_of(homes, viewer)
        assert f"traffic from ann to bob is relayed through vps\n  {FINE}" in why(snapshot, "on-ann", "on-bob")
        assert "relayed" not in why(snapshot, "on-ann", "on-vps") + why(snapshot, "on-ann", "on-ann")


@pytest.mark.parametrize(
    ("viewer", "neighbour", "source", "target", "link"),
    [
        (ANN, VPS, "on-ann", "on-vps", "ann and vps"),
        (ANN, VPS, "on-ann", "on-bob", "ann and vps"),
        (ANN, VPS, "on-bob", "on-ann", "ann and vps"),
        (VPS, BOB, "on-ann", "on-bob", "vps and bob"),
    ],
)
def test_why_names_a_lossy_link_on_the_route_and_gives_no_all_clear(
    homes: SimulatedNetwork, viewer: int, neighbour: int, source: str, target: str, link: str
) -> None:
    text = why(snapshot_of(homes, viewer, {neighbour: LOSSY}), source, target)
    assert text.startswith("allowed")
    assert text.count(f"the link between {link} keeps losing packets: 19% of round trips") == 1
    assert FINE not in text


def test_why_ignores_loss_that_is_brief_or_not_on_the_route(homes: SimulatedNetwork) -> None:
    assert FINE in why(snapshot_of(homes, VPS, {BOB: LOSSY}), "on-ann", "on-vps")
    assert FINE in why(snapshot_of(homes, ANN, {VPS: replace(LOSSY, is_loss_lasting=False)}), "on-ann", "on-vps")


def test_why_counts_the_routes_beyond_its_limits(homes: SimulatedNetwork, monkeypatch: pytest.MonkeyPatch) -> None:
    snapshot = snapshot_of(homes, VPS, {ANN: LOSSY, BOB: LOSSY})
    monkeypatch.setattr(host_routes, "LINES_MAX", 1)
    assert "lossy links that are not shown: 1" in why(snapshot, "on-ann", "on-bob")
    monkeypatch.setattr(host_routes, "HOSTS_MAX", 0)
    assert "hosts whose routes were not checked: 1" in why(snapshot, "on-ann", "on-bob")


def test_map_has_the_doctors_advice_for_an_own_pair_and_marks_a_lossy_link(homes: SimulatedNetwork) -> None:
    snapshot = snapshot_of(homes, ANN, {VPS: LOSSY})
    picture = draw(snapshot.status, snapshot.facts)
    (notice,) = (item for item in list_notices(snapshot.status) if item.peer == peer_name(BOB))
    pair = picture["relayed"][link_id(peer_name(ANN), peer_name(BOB))]
    assert pair["findings"] == ({"message": notice.result, "advice": notice.advice},)
    lossy = [key for key, link in picture["links"].items() if link["is_lossy"]]
    assert lossy == [link_id(peer_name(ANN), peer_name(VPS))]


def test_metric_says_whether_a_peer_is_relayed(homes: SimulatedNetwork) -> None:
    status = status_of(homes, ANN)
    large = replace(status, config=replace(status.config, full_mesh_max=2))
    by_design = replace(large, mesh=replace(large.mesh, behind_nat=()))
    series = []
    for variant in (status, large, by_design):
        lines = Metrics().text(variant, (), Counters()).decode().splitlines()
        series.append({line.split('"')[1]: line[-1] for line in lines if line.startswith("weave_peer_relayed{")})
    assert series == [{"vps": "0", "bob": "1"}, {"vps": "0", "bob": "1"}, {"vps": "0"}]
