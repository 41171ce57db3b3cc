"""Tests that unicast for a known container reaches no other one on a bridge that has forgotten its address."""

import shlex
import socket
from collections.abc import Iterator

import pytest

from core.kernel.anti_spoofing import ReservedMacs
from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import NextHop, Verb
from datapath.netns import run_in
from tests.kernel.bystander import Bystander
from tests.kernel.datapath_world import PORT, Host, Namespace, devices, endpoint, ip, pair, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
GATEWAY, GATEWAY_MAC = "10.32.0.9", "02:00:00:00:01:01"
REMOTE, REMOTE_MAC = "10.32.0.2", "02:00:00:00:02:02"
OTHER, OTHER_MAC = "10.32.0.77", "02:00:00:00:07:07"


class World:
    """Host A has an address, a container, a bystander, and a machine on a plain port. `REMOTE` is on host B."""

    def __init__(self) -> None:
        self.a, self.b, _ = pair()
        self.container, self.remote = self.a.containers[0], self.b.containers[0]
        self.a.create(BridgeAddress("weave", f"{GATEWAY}/12"))
        self.guest, self.lan = Namespace(), Namespace()
        self.a.containers += [self.guest, self.lan]
        self.a.create(*endpoint(self.guest, 3, "10.32.0.3/12"))
        ip(self.a, f"link add lan master weave up mtu 1376 type veth peer name ethwe netns {self.lan.name}")
        # Router solicitations are multicast, from which the bridge and the programs would learn.
        for namespace in (self.remote, self.lan):
            assert namespace.sh("sysctl", "-qw", "net.ipv6.conf.ethwe.disable_ipv6=1").returncode == 0
        ip(self.lan, "address add 10.32.0.8/12 dev ethwe", "link set ethwe up")
        for namespace in (self.a, self.container, self.lan):
            assert pings(namespace, REMOTE)
            pin(namespace, REMOTE, REMOTE_MAC)
        pin(self.remote, GATEWAY, GATEWAY_MAC)
        ip(self.a, "link set vxlan-6784 type bridge_slave fdb_flush")
        self.bystander, self.on_lan = Bystander(self.guest.path), Bystander(self.lan.path)

    def remove(self) -> None:
        for item in (self.bystander, self.on_lan):
            item.close()
        for host in (self.a, self.b):
            host.remove()


@pytest.fixture
def world() -> Iterator[World]:
    created = World()
    yield created
    created.remove()


def tc(host: Host, command: str) -> None:
    sh("tc", "-n", host.name, *shlex.split(command))


def pin(namespace: Namespace, address: str, mac: str) -> None:
    """Add a permanent neighbour entry, so that no ARP request teaches anybody where an address is."""
    ip(namespace, f"neighbour replace {address} lladdr {mac} dev {'weave' if isinstance(namespace, Host) else 'ethwe'}")


def pings(namespace: Namespace, address: str) -> bool:
    return namespace.sh("ping", "-c1", "-W5", address).returncode == 0


def send(namespace: Namespace, address: str) -> None:
    with run_in(namespace.path, lambda: socket.socket(type=socket.SOCK_DGRAM)) as sock:
        sock.sendto(b"private", (address, 9))


def reconcile_port(host: Host) -> None:
    port = devices(host.number)[1]
    assert port not in host.observe()
    host.create(port)
    assert port in host.observe()


def test_hosts_frames_for_a_remote_container_are_not_flooded(world: World) -> None:
    assert pings(world.a, REMOTE)
    assert world.bystander.overheard() == world.on_lan.overheard() == []


def test_frames_from_a_plain_port_for_a_remote_container_reach_no_local_one(world: World) -> None:
    assert pings(world.lan, REMOTE)
    assert world.bystander.overheard() == []


def test_frames_for_a_container_on_an_unreachable_host_reach_no_local_one(world: World) -> None:
    world.a.execute(Verb.REMOVE, NextHop(world.b.number, world.b.number, "198.18.1.2", PORT))
    send(world.container, REMOTE)
    assert world.on_lan.overheard() == [REMOTE_MAC], "it may have moved to the LAN"
    assert world.bystander.overheard() == []


def test_unknown_address_is_flooded_unless_it_is_a_containers(world: World) -> None:
    for sender in (world.a, world.container):
        pin(sender, OTHER, OTHER_MAC)
        send(sender, OTHER)
        assert world.bystander.overheard() == [OTHER_MAC]
    world.a.create(ReservedMacs(OTHER_MAC[-2:], (OTHER_MAC,)))
    send(world.container, OTHER)
    assert world.bystander.overheard() == []


def test_nested_guest_gets_its_frames_and_no_other_container_does(world: World) -> None:
    ip(world.container, f"address add {OTHER}/32 dev ethwe", f"link set ethwe address {OTHER_MAC}")
    pin(world.a, OTHER, OTHER_MAC)
    pin(world.container, GATEWAY, GATEWAY_MAC)
    assert pings(world.a, OTHER)
    for bystander in (world.bystander, world.on_lan):
        bystander.overheard()
    ip(world.a, "link set vethwepl0000001 type bridge_slave fdb_flush")
    assert pings(world.a, OTHER)
    assert world.bystander.overheard() == world.on_lan.overheard() == []


def test_address_that_moves_to_a_plain_port_is_followed_from_its_first_frame(world: World) -> None:
    ip(world.remote, "link set ethwe down")
    ip(world.lan, "address flush ethwe", f"link set ethwe address {REMOTE_MAC}", f"address add {REMOTE}/12 dev ethwe")
    pin(world.lan, GATEWAY, GATEWAY_MAC)
    assert pings(world.lan, GATEWAY)


def test_address_that_moves_to_a_local_container_is_followed_before_that_sends(world: World) -> None:
    ip(world.remote, "link set ethwe down")
    moved = Namespace()
    world.a.containers.append(moved)
    assert moved.sh("sysctl", "-qw", "net.ipv6.conf.default.disable_ipv6=1").returncode == 0
    world.a.create(*endpoint(moved, 2, f"{REMOTE}/12"))
    assert pings(world.a, REMOTE)


def test_outdated_hooks_are_replaced_beside_an_administrators_filter(world: World) -> None:
    tc(world.a, "filter add dev weave egress prio 5 bpf bytecode '1,6 0 0 0'")
    tc(world.a, "filter del dev weave ingress")
    reconcile_port(world.a)
    shown = [world.a.sh("tc", "filter", "show", "dev", "weave", hook).stdout for hook in ("egress", "ingress")]
    assert ("from_host" in shown[0], "bytecode" in shown[0], "to_host" in shown[1]) == (True, True, True)


def test_hook_on_which_an_administrators_filter_came_first_is_left_alone(world: World) -> None:
    tc(world.a, "filter del dev weave egress")
    tc(world.a, "filter add dev weave egress prio 1 handle 1 bpf bytecode '1,6 0 0 0'")
    reconcile_port(world.a)
    assert "bytecode" in world.a.sh("tc", "filter", "show", "dev", "weave", "egress").stdout


def test_deleted_hooks_are_repaired(world: World) -> None:
    tc(world.a, "qdisc del dev weave clsact")
    reconcile_port(world.a)
    assert pings(world.a, REMOTE)
    assert world.on_lan.overheard() == []


@pytest.mark.quick
@pytest.mark.parametrize(
    "commands",
    [
        ("qdisc add dev weave root pfifo",),
        ("filter add dev weave egress prio 5 bpf bytecode '1,6 0 0 0'",),
        ("qdisc del dev weave clsact", "qdisc add dev weave ingress"),
    ],
    ids=["root qdisc", "filter", "ingress qdisc"],
)
def test_bridge_with_an_administrators_traffic_control_is_not_bypassed(world: World, commands: tuple[str, ...]) -> None:
    for command in commands:
        tc(world.a, command)
    reconcile_port(world.a)
    assert pings(world.a, REMOTE)
    assert world.on_lan.overheard() == [REMOTE_MAC]
    assert world.bystander.overheard() == []
