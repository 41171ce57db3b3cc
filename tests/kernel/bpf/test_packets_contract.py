"""Checks that the simulator's packet model forwards and drops frames exactly as the real kernel does."""

import itertools
import random
from collections.abc import Iterator
from dataclasses import replace

import pytest

from core.kernel.anti_spoofing import ReservedMacs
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
from core.kernel.policy_objects import (
    ANY_CLASS,
    ANY_PROTOCOL,
    AddressClass,
    BlockClass,
    PolicyChange,
    PolicyPort,
    PolicyRule,
)
from core.kernel.subnets import IsolatedSubnet, Membership
from core.types import ShortId, address_of, cidr_of
from sim.checks.policies import TESTED_PORTS
from sim.world.packet_filter import Packet
from sim.world.packets import EVERYBODY, Arp
from tests.kernel.bpf.twin_world import HOSTS, Edges, Twins, mac_of
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.system, NEEDS_PRIVILEGES]

LINE: Edges = ((0, 1), (1, 2), (2, 3))
TRIANGLE: Edges = ((0, 1), (1, 2), (0, 2), (2, 3))
RING: Edges = ((0, 1), (1, 2), (2, 3), (0, 3))
UNKNOWN_MAC = "02:00:00:00:77:77"
MULTICAST = "01:00:5e:01:02:03"
LLDP, GVRP = "01:80:c2:00:00:0e", "01:80:c2:00:00:21"
"""Link-local multicast between switches. The bridge filters the first, and the eBPF programs filter both."""


@pytest.fixture(scope="module")
def shared_twins() -> Iterator[Twins]:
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
def twins(request: pytest.FixtureRequest, shared_twins: Twins) -> Twins:
    shared_twins.settle(*request.param)
    return shared_twins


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
    assert twins.send(host, pair, UNKNOWN_MAC).copies == {}
    assert twins.send(host, pair, LLDP).copies == {}
    assert {where for where, _ in twins.send(host, pair, GVRP).copies} == {0}
    assert {where for where, _ in twins.send(host, None, LLDP).copies} == {0}
    assert twins.send(host, None, EVERYBODY).copies
    assert twins.send(host, None, UNKNOWN_MAC).arrivals == {1: 1, 2: 1, 3: 1}


def test_directed_arp_request_goes_to_the_holder_and_is_flooded_on_retry(twins: Twins) -> None:
    (_, requester), (_, local_peer), *_, (far, holder) = twins.pairs()
    own, near, wanted = (f"10.32.200.{number}" for number in (1, 2, 3))

    def hosts_reached(ip: str, sender: str = own) -> list[int]:
        return sorted(twins.send(0, requester, EVERYBODY, Arp(sender, ip)).arrivals)

    for host, pair, ip in ((0, requester, own), (0, local_peer, near), (far, holder, wanted)):
        twins.send(host, pair, EVERYBODY, Arp(ip, ip))
    assert hosts_reached(wanted) == [1, 2, 3], "requests are flooded without directed ARP"
    twins.execute(0, Op(Verb.CREATE, DirectedArp()))
    assert [hosts_reached(wanted), hosts_reached(wanted)] == [[far], [1, 2, 3]]
    twins.send(far, holder, requester.mac, Arp(wanted))
    assert hosts_reached(own) == [1, 2, 3], "a gratuitous ARP must be flooded"
    twins.send(1, twins.pairs()[2][1], EVERYBODY, Arp("10.32.200.4", "10.32.200.4"))
    assert hosts_reached(wanted, sender="10.32.200.4") == [1, 2, 3], "the sender has just moved here"
    assert hosts_reached(wanted) == [far]
    for responder in (local_peer, None):
        twins.send(0, responder, requester.mac, Arp(near))
        assert [hosts_reached(near), hosts_reached(near)] == [[], [1, 2, 3]]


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
def test_kernel_and_model_agree_on_randomly_changed_forwarding_tables(shared_twins: Twins, seed: int) -> None:
    rng = random.Random(seed)
    edges = rng.choice((LINE, TRIANGLE, RING))
    shared_twins.settle(edges, tuple(edge for edge in edges if rng.random() < 0.5))
    for _ in range(12):
        disturb(shared_twins, rng)
        for _ in range(3):
            host, pair = rng.choice(shared_twins.pairs())
            macs = [item.mac for _, item in shared_twins.pairs()]
            target = rng.choice((*macs, *macs, EVERYBODY, EVERYBODY, MULTICAST, UNKNOWN_MAC, LLDP, mac_of(2, 99)))
            shared_twins.send(host, rng.choice((pair, pair, pair, None)), target)


@pytest.mark.parametrize("seed", range(4))
def test_kernel_and_model_agree_on_isolation_and_policies(shared_twins: Twins, seed: int) -> None:
    rng, twins, outcomes = random.Random(seed), shared_twins, set()
    twins.settle(TRIANGLE, ((0, 1),))
    pairs = twins.pairs()
    ips = {pair.mac: f"10.48.{int(number == seed + 1)}.{number + 1}" for number, (_, pair) in enumerate(pairs)}
    restrict(twins, rng, ips)
    for (host, pair), mac, is_honest in itertools.product(pairs, (*ips, MULTICAST), (True, False)):
        addresses = [ips[pair.mac], ips.get(mac, "239.1.2.3")]
        if not is_honest:
            addresses[rng.randrange(2)] = rng.choice((*ips.values(), "10.48.0.99", "192.0.2.1"))
        trace = twins.send(host, pair, mac, packet=Packet(*map(address_of, addresses), *rng.choice(TESTED_PORTS)))
        outcomes |= {drop.why for drop in trace.drops} | {"delivered" for _ in trace.copies}
    assert outcomes >= {"delivered", "subnet", "policy", "forged"}


@pytest.mark.parametrize("seed", range(2))
def test_kernel_and_model_agree_on_the_subnets_of_non_ip_frames(shared_twins: Twins, seed: int) -> None:
    rng, twins, outcomes = random.Random(seed), shared_twins, set()
    twins.settle(TRIANGLE, ((0, 1),))
    pairs, subnets = twins.pairs(), ("10.48.0.0/16", "10.48.0.0/24", "10.48.1.0/24", "fd00:48::/64")
    for host, pair in pairs:
        membership = Membership(tuple(rng.sample(subnets, rng.randint(1, 2))), is_open=rng.random() < 0.5)
        twins.execute(host, Op(Verb.CHANGE, replace(pair, membership=membership)))
    for host, octet in itertools.product(range(HOSTS), ("00", "01")):
        macs = tuple(pair.mac for _, pair in pairs if pair.mac.endswith(octet))
        entries = tuple((mac, subnet) for mac in macs for subnet in sorted(rng.sample(subnets, rng.randint(0, 2))))
        twins.execute(host, Op(Verb.CREATE, ReservedMacs(octet, macs, entries)))
    for (host, pair), mac in itertools.product((*pairs, (0, None)), (*(it.mac for _, it in pairs), EVERYBODY)):
        trace = twins.send(host, pair, mac)
        outcomes |= {drop.why for drop in trace.drops} | {"delivered" for _ in trace.copies}
    assert outcomes == {"delivered", "subnet"}


def restrict(twins: Twins, rng: random.Random, ips: dict[str, str]) -> None:
    """Put each container into the /24 of its address, and write random policies. Hosts lack some of the entries."""
    services = ((ANY_PROTOCOL, 0, 0), (6, 80, 16), (17, 0, 0))
    for host in range(HOSTS):
        for subnet in rng.sample(("10.48.0.0/24", "10.48.1.0/24"), rng.randint(1, 2)):
            twins.execute(host, Op(Verb.CREATE, IsolatedSubnet(subnet)))
        keys = rng.sample(list(itertools.product((1, 2), (ANY_CLASS, 1, 2, 3), services)), 16)
        entries = (
            *(PolicyRule(set_id, class_id, *service, rng.random() < 0.7) for set_id, class_id, service in keys),
            *(AddressClass(ip, 1) for ip in rng.sample(list(ips.values()), 2)),
            BlockClass("10.48.0.0/16", 2),
            BlockClass("10.48.0.0/30", 3),
        )
        twins.execute(host, Op(Verb.CHANGE, PolicyChange(entries, ())))
    for host, pair in twins.pairs():
        membership = Membership((str(cidr_of(f"{ips[pair.mac]}/24").subnet),), is_open=rng.random() < 0.5)
        twins.execute(host, Op(Verb.CHANGE, replace(pair, membership=membership)))
        if rng.random() < 0.8:
            sets = (rng.randrange(3), rng.randrange(3))
            twins.execute(host, Op(Verb.CREATE, PolicyPort(*pair.key[1:], pair.host_ifname, *sets, (ips[pair.mac],))))


def disturb(twins: Twins, rng: random.Random) -> None:
    """Make one random change on one host."""
    host = rng.randrange(HOSTS)
    number, via = (ShortId(rng.randint(1, HOSTS + 1)) for _ in range(2))
    neighbours = {other: address for (near, other), address in twins.addresses.items() if near == host}
    address = rng.choice(sorted(neighbours.values()))
    pairs = [pair for where, pair in twins.pairs() if where == host]
    draw = rng.randrange(10)
    if draw < 2:
        twins.execute(host, Op(Verb.CHANGE, NextHop(number, via, address, 6784, rng.choice((FASTDP, SLEEVE)))))
    elif draw < 5:
        children = rng.sample(sorted(neighbours.items()), rng.randint(0, len(neighbours)))
        branches = tuple((ShortId(other + 1), child) for other, child in sorted(children))
        parent = rng.choice((None, address, address))
        sleeved = tuple(child for child, _ in branches if rng.random() < 0.5)
        twins.execute(host, Op(Verb.CHANGE, BroadcastTree(number, parent, branches, rng.choice((None, via)), sleeved)))
    elif draw < 6:
        known = [item for item in twins.fakes[host].observe() if isinstance(item, NextHop | BroadcastTree)]
        twins.execute(host, Op(Verb.REMOVE, rng.choice(known or [Identity(number)])))
    elif draw < 7:
        twins.execute(host, Op(rng.choice((Verb.CHANGE, Verb.REMOVE)), Identity(number)))
    elif draw < 8:
        twins.cut(*rng.sample(range(HOSTS), 2))
    elif pairs:
        disturb_interface(twins, rng, host, rng.choice(pairs))


def disturb_interface(twins: Twins, rng: random.Random, host: int, pair: ContainerVeth) -> None:
    """Apply a random fault or repair to a container interface or the VXLAN device."""
    up = ContainerLinkUp(pair.container, pair.ifname, pair.netns)
    port = next((item for item in twins.fakes[host].observe() if isinstance(item, VxlanPort)), None)
    draw = rng.randrange(6)
    if draw == 0 and pair.is_intact:
        twins.unplug(host, pair)
    elif draw == 1:
        twins.lose(host, pair)
    elif draw == 2 and port is not None:
        twins.lose(host, port)
    elif draw == 3:
        twins.execute(host, Op(Verb.CHANGE, replace(pair, is_intact=True)))
    else:
        twins.execute(host, Op(rng.choice((Verb.CREATE, Verb.REMOVE)), up))
