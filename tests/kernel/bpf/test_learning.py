"""Tests that the bridge and the map `macs` both follow a MAC address that moves, from its first frame (`learning.h`).

All neighbour entries are permanent, so no broadcast corrects either table.
"""

import itertools
import socket
from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import Verb
from core.kernel.policy_objects import NO_SET, PolicyPort, SetId
from tests.kernel.bystander import Bystander
from tests.kernel.datapath_world import Namespace, devices, endpoint, ip, pair
from tests.kernel.sleeve_world import frame, sniff, without_ipv6
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
HOST, CONTAINER, MACHINE, GUEST = "10.32.0.9", "10.32.0.1", "10.32.0.8", "10.32.0.77"
MACS = {HOST: "02:00:00:00:01:01", CONTAINER: "02:00:00:00:02:01", MACHINE: "02:00:00:00:08:08"}
MACS[GUEST] = "02:00:00:00:07:07"
PLACES = ("local container", "remote container", "plain port")
MOVES = (*itertools.permutations(PLACES, 2), ("local container", "other local container"))
DENY_ALL = SetId(7)
LEARNING = 0x9000
"""The EtherType of learning frames."""


class World:
    """Host A has an address, three containers, and a machine on a plain port. `GUEST` makes the `MOVES`."""

    def __init__(self) -> None:
        self.a, self.b, _ = pair()
        self.a.create(BridgeAddress("weave", f"{HOST}/12"))
        self.parent, self.machine, self.guest = Namespace(), Namespace(), Namespace()
        self.a.containers += [self.parent, self.machine, self.guest]
        self.a.create(*endpoint(self.parent, 3, "10.32.0.3/12"))
        other_parent = Namespace()
        self.a.containers.append(other_parent)
        self.a.create(*endpoint(other_parent, 4, "10.32.0.4/12"))
        self._parents = {
            "local container": self.parent,
            "other local container": other_parent,
            "remote container": self.b.containers[0],
        }
        self.ends = {HOST: self.a, CONTAINER: self.a.containers[0], MACHINE: self.machine}
        for namespace in (self.machine, self.guest):
            without_ipv6(namespace)
        ip(self.a, f"link add lan master weave up type veth peer name ethwe netns {self.machine.name}")
        self._configure(self.machine, MACHINE)
        for address in (HOST, CONTAINER):
            self._pin(self.ends[address], address)

    def remove(self) -> None:
        for host in (self.a, self.b):
            host.remove()

    def move_guest(self, place: str) -> None:
        self.guest.sh("ip", "link", "del", "ethwe")
        if place == "plain port":
            ip(self.a, f"link add guest master weave up type veth peer name ethwe netns {self.guest.name}")
        else:
            ip(self._parents[place], f"link add link ethwe name ethwe netns {self.guest.name} type macvlan")
        self._configure(self.guest, GUEST)

    def _configure(self, namespace: Namespace, address: str) -> None:
        ip(namespace, f"link set ethwe address {MACS[address]} up", f"address add {address}/12 dev ethwe")
        self._pin(namespace, address)

    def _pin(self, namespace: Namespace, own: str) -> None:
        device = "weave" if namespace is self.a else "ethwe"
        ip(namespace, *(f"neighbour replace {to} lladdr {mac} dev {device}" for to, mac in MACS.items() if to != own))


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    created = World()
    yield created
    created.remove()


def pings(namespace: Namespace, address: str, *options: str) -> bool:
    return namespace.sh("ping", "-c1", "-W5", *options, address).returncode == 0


@pytest.mark.parametrize("first_peer", [CONTAINER, HOST])
@pytest.mark.parametrize(("old", "new"), MOVES)
def test_one_unicast_frame_tells_both_tables_of_a_move(world: World, old: str, new: str, first_peer: str) -> None:
    world.move_guest(old)
    assert all(pings(world.guest, address) for address in world.ends)
    world.move_guest(new)
    assert pings(world.guest, first_peer)
    assert {address: pings(end, GUEST) for address, end in world.ends.items()} == dict.fromkeys(world.ends, True)


def test_learning_frames_reach_nobody(world: World) -> None:
    bystanders = [Bystander(namespace.path) for namespace in (world.machine, world.ends[CONTAINER])]
    for place in ("remote container", "local container") * 2:
        world.move_guest(place)
        assert pings(world.guest, HOST)
    assert [bystander.overheard() for bystander in bystanders] == [[], []]
    for bystander in bystanders:
        bystander.close()


def test_announcement_by_the_agent_leaves_a_containers_address_in_place(world: World) -> None:
    assert pings(world.ends[CONTAINER], HOST)
    world.a.run(lambda: world.a.driver.announce(MACS[CONTAINER], (f"{CONTAINER}/12",)))
    assert MACS[CONTAINER] in world.a.run(lambda: world.a.driver._programs.macs())


def test_fragments_that_br_netfilter_has_made_are_no_sign_of_a_move(world: World) -> None:
    remote = world.b.containers[0]
    rules = "table inet tracked { chain forward { type filter hook forward priority 0; ct state new accept; }; }"
    assert world.a.sh("nft", rules).returncode == 0
    assert world.a.sh("sysctl", "-qw", "net.bridge.bridge-nf-call-ip6tables=1").returncode == 0
    ip(remote, "address add fe80::2/64 dev ethwe nodad")
    with (
        remote.run(lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) as sender,
        world.parent.run(lambda: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)) as receiver,
    ):
        receiver.bind(("", 9000))
        receiver.settimeout(10)
        sender.sendto(bytes(4000), ("ff02::1", 9000, 0, remote.run(lambda: socket.if_nametoindex("ethwe"))))
        assert len(receiver.recv(5000)) == 4000
    assert "02:00:00:00:02:02" in world.a.run(lambda: world.a.driver._programs.macs())


@pytest.mark.parametrize("qdisc", ["noqueue", "pfifo"], ids=["default", "an administrator's qdisc"])
def test_host_reaches_an_isolated_container_by_a_mac_address_that_the_bridge_has_forgotten(qdisc: str) -> None:
    world = World()
    try:
        assert world.a.sh("tc", "qdisc", "replace", "dev", "weave", "root", qdisc).returncode == 0
        world.a.create(devices(1)[1])
        assert world.parent.sh("sysctl", "-qw", "net.ipv6.conf.ethwe.disable_ipv6=1").returncode == 0
        ip(world.parent, f"link set ethwe address {MACS[GUEST]}", f"address add {GUEST}/12 dev ethwe")
        ip(world.parent, *(f"neighbour replace {to} lladdr {MACS[to]} dev ethwe" for to in (HOST, MACHINE)))
        assert pings(world.machine, GUEST)
        world.a.create(PolicyPort(world.parent.name, "ethwe", "vethwepl0000003", DENY_ALL, NO_SET, (GUEST,)))
        for size in ("50", "4000"):
            ip(world.a, "link set weave type bridge fdb_flush")
            assert pings(world.a, GUEST, "-s", size)
        assert world.machine.sh("ping", "-c1", "-W1", GUEST).returncode != 0
    finally:
        world.remove()


def test_frame_of_the_same_type_for_another_address_obeys_the_policy(world: World) -> None:
    port = PolicyPort(world.parent.name, "ethwe", "vethwepl0000003", DENY_ALL, NO_SET, ("10.32.0.3",))
    with sniff(world.machine, "ethwe", LEARNING) as receiver, sniff(world.parent, "ethwe", LEARNING) as sender:
        receiver.settimeout(10)
        for verb, payload in ((Verb.CREATE, b"denied"), (Verb.REMOVE, b"allowed")):
            world.a.execute(verb, port)
            sender.send(frame(MACS[MACHINE], "02:00:00:00:02:03", payload, LEARNING))
        assert b"allowed" in receiver.recv(100)
