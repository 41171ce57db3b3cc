"""Checks that the simulator's packet model forwards and drops frames exactly as the real kernel does."""

from __future__ import annotations

import os
import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    BroadcastTree,
    ContainerLinkUp,
    ContainerVeth,
    DirectedArp,
    Identity,
    NextHop,
    Op,
    Verb,
    VxlanPort,
)
from core.types import ShortId
from sim.world.packets import EVERYBODY, Arp
from tests.kernel.twin_world import HOSTS, Edges, Twins, mac_of

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")

LINE: Edges = ((0, 1), (1, 2), (2, 3))
TRIANGLE: Edges = ((0, 1), (1, 2), (0, 2), (2, 3))
RING: Edges = ((0, 1), (1, 2), (2, 3), (0, 3))
NOBODY = "02:00:00:00:77:77"
MULTICAST = "01:00:5e:01:02:03"
LLDP, GVRP = "01:80:c2:00:00:0e", "01:80:c2:00:00:21"
"""Link-local multicast between switches. The bridge filters the first, and the eBPF programs filter both."""


@pytest.fixture(scope="module")
def made() -> Iterator[Twins]:
    twins = Twins()
    yield twins
    twins.remove()


@pytest.fixture(
    params=[
        (LINE, ()),
        (TRIANGLE, ()),
        (RING, ()),
        (LINE, ((1, 2),)),
        (TRIANGLE, TRIANGLE),
        (RING, ((0, 1), (2, 3))),
    ],
    ids=["line", "triangle", "ring", "line-partly-sleeved", "triangle-sleeved", "ring-partly-sleeved"],
)
def twins(request: pytest.FixtureRequest, made: Twins) -> Twins:
    made.settle(*request.param)
    return made


def test_unicast_and_broadcast_reach_each_receiver_exactly_once(twins: Twins) -> None:
    pairs = twins.pairs()
    for host, pair in pairs:
        others = {(other, (item.container, item.ifname)): item for other, item in pairs if item is not pair}
        for target in (EVERYBODY, MULTICAST):
            assert twins.send(host, pair, target).copies == dict.fromkeys(others, 1)
        for where, item in others.items():
            assert twins.send(host, pair, item.mac).copies == {where: 1}


def test_unknown_unicast_is_flooded_and_link_local_multicast_stays_local(twins: Twins) -> None:
    host, pair = twins.pairs()[0]
    assert twins.send(host, pair, NOBODY).copies == {}
    assert twins.send(host, pair, LLDP).copies == {}
    assert {where for where, _ in twins.send(host, pair, GVRP).copies} == {0}
    assert {where for where, _ in twins.send(host, None, LLDP).copies} == {0}
    assert twins.send(host, None, EVERYBODY).copies
    assert twins.send(host, None, NOBODY).arrivals == {1: 1, 2: 1, 3: 1}


def test_directed_arp_request_goes_to_the_holder_and_is_flooded_on_retry(twins: Twins) -> None:
    (_, asker), (_, beside), *_, (far, holder) = twins.pairs()
    own, near, wanted = (f"10.32.200.{number}" for number in (1, 2, 3))

    def hosts_asked(ip: str, sender: str = own) -> list[int]:
        return sorted(twins.send(0, asker, EVERYBODY, Arp(sender, ip)).arrivals)

    for host, pair, ip in ((0, asker, own), (0, beside, near), (far, holder, wanted)):
        twins.send(host, pair, EVERYBODY, Arp(ip, ip))
    assert hosts_asked(wanted) == [1, 2, 3], "a small network"
    twins.execute(0, Op(Verb.CREATE, DirectedArp()))
    assert [hosts_asked(wanted), hosts_asked(wanted)] == [[far], [1, 2, 3]]
    twins.send(far, holder, asker.mac, Arp(wanted))
    assert hosts_asked(own) == [1, 2, 3], "an announcement"
    twins.send(1, twins.pairs()[2][1], EVERYBODY, Arp("10.32.200.4", "10.32.200.4"))
    assert hosts_asked(wanted, sender="10.32.200.4") == [1, 2, 3], "the sender has just moved here"
    assert hosts_asked(wanted) == [far]
    for answering in (beside, None):
        twins.send(0, answering, asker.mac, Arp(near))
        assert [hosts_asked(near), hosts_asked(near)] == [[], [1, 2, 3]]


def test_missing_next_hops_and_trees_drop_frames_as_in_the_model(twins: Twins) -> None:
    pairs = twins.pairs()
    for item in twins.fakes[0].observe():
        if isinstance(item, NextHop | BroadcastTree):
            twins.execute(0, Op(Verb.REMOVE, item))
    host, pair = pairs[0]
    assert {where for where, _ in twins.send(host, pair, EVERYBODY).copies} == {0}
    for other, item in pairs:
        twins.send(host, pair, item.mac)
        twins.send(other, item, pair.mac)
        twins.send(other, item, EVERYBODY)


def test_down_or_unbridged_interface_drops_frames_as_in_the_model(twins: Twins) -> None:
    pairs = twins.pairs()
    host, pair = pairs[-1]
    twins.execute(host, Op(Verb.REMOVE, ContainerLinkUp(pair.container, pair.ifname, pair.netns)))
    for other, item in pairs:
        twins.send(other, item, pair.mac)
        twins.send(other, item, EVERYBODY)
    twins.execute(host, Op(Verb.CREATE, ContainerLinkUp(pair.container, pair.ifname, pair.netns)))
    twins.unplug(host, pair)
    for other, item in pairs:
        twins.send(other, item, pair.mac)
        twins.send(other, item, EVERYBODY)
        twins.send(host, pair, item.mac)
    assert twins.send(host, pair, EVERYBODY).copies == {}


def test_broadcast_that_loops_back_to_its_source_is_dropped(twins: Twins) -> None:
    host, pair = twins.pairs()[0]
    there, back = twins.addresses[0, 1], twins.addresses[1, 0]
    one, two = ShortId(1), ShortId(2)
    twins.execute(0, Op(Verb.CHANGE, BroadcastTree(one, there, ((two, there),))))
    twins.execute(1, Op(Verb.CHANGE, BroadcastTree(one, back, ((one, back),))))
    assert [drop.why for drop in twins.send(host, pair, EVERYBODY).drops] == ["loop"]


@pytest.mark.parametrize("seed", range(6))
def test_kernel_and_model_agree_on_randomly_changed_forwarding_tables(made: Twins, seed: int) -> None:
    entropy = random.Random(seed)
    edges = entropy.choice((LINE, TRIANGLE, RING))
    made.settle(edges, tuple(edge for edge in edges if entropy.random() < 0.5))
    for _ in range(12):
        disturb(made, entropy)
        for _ in range(3):
            host, pair = entropy.choice(made.pairs())
            macs = [item.mac for _, item in made.pairs()]
            target = entropy.choice((*macs, *macs, EVERYBODY, EVERYBODY, MULTICAST, NOBODY, LLDP, mac_of(2, 99)))
            made.send(host, entropy.choice((pair, pair, pair, None)), target)


def disturb(twins: Twins, entropy: random.Random) -> None:
    """Make one random change on one host."""
    host = entropy.randrange(HOSTS)
    number, via = (ShortId(entropy.randint(1, HOSTS + 1)) for _ in range(2))
    neighbours = {other: address for (one, other), address in twins.addresses.items() if one == host}
    address = entropy.choice(sorted(neighbours.values()))
    pairs = [pair for where, pair in twins.pairs() if where == host]
    draw = entropy.randrange(10)
    if draw < 2:
        twins.execute(host, Op(Verb.CHANGE, NextHop(number, via, address, 6784, entropy.choice((FASTDP, SLEEVE)))))
    elif draw < 5:
        children = entropy.sample(sorted(neighbours.items()), entropy.randint(0, len(neighbours)))
        branches = tuple((ShortId(other + 1), child) for other, child in sorted(children))
        parent = entropy.choice((None, address, address))
        sleeved = tuple(child for child, _ in branches if entropy.random() < 0.5)
        twins.execute(
            host, Op(Verb.CHANGE, BroadcastTree(number, parent, branches, entropy.choice((None, via)), sleeved))
        )
    elif draw < 6:
        known = [item for item in twins.fakes[host].observe() if isinstance(item, NextHop | BroadcastTree)]
        twins.execute(host, Op(Verb.REMOVE, entropy.choice(known or [Identity(number)])))
    elif draw < 7:
        twins.execute(host, Op(entropy.choice((Verb.CHANGE, Verb.REMOVE)), Identity(number)))
    elif draw < 8:
        twins.cut(*entropy.sample(range(HOSTS), 2))
    elif pairs:
        meddle(twins, entropy, host, entropy.choice(pairs))


def meddle(twins: Twins, entropy: random.Random, host: int, pair: ContainerVeth) -> None:
    """Apply a random fault or repair to a container interface or the VXLAN device."""
    up = ContainerLinkUp(pair.container, pair.ifname, pair.netns)
    port = next((item for item in twins.fakes[host].observe() if isinstance(item, VxlanPort)), None)
    draw = entropy.randrange(6)
    if draw == 0 and pair.is_whole:
        twins.unplug(host, pair)
    elif draw == 1:
        twins.lose(host, pair)
    elif draw == 2 and port is not None:
        twins.lose(host, port)
    elif draw == 3:
        twins.execute(host, Op(Verb.CHANGE, replace(pair, is_whole=True)))
    else:
        twins.execute(host, Op(entropy.choice((Verb.CREATE, Verb.REMOVE)), up))
