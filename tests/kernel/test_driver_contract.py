"""Contract tests that run against both the simulator's fake kernel and the real kernel, to keep the fake accurate."""

import itertools
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Protocol

import pytest

from core.attach.interface_settings import NUMBER_MAX
from core.defaults import DNS_SERVER, DNS_SERVER_DEVICE
from core.kernel.anti_spoofing import AgentPortFirewall, ReservedMacs
from core.kernel.nat_objects import BridgeAddress, Listener, NatRules, Services
from core.kernel.objects import (
    Bridge,
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    DirectedArp,
    DnsPort,
    Done,
    Identity,
    KernelObject,
    LibnetworkVeth,
    NextHop,
    Op,
    OpResult,
    Refused,
    RetryLater,
    Tap,
    Unchanged,
    Verb,
    VxlanPort,
)
from core.kernel.plan import creation_order, plan
from core.kernel.policy_objects import NO_SET, PolicyPort, SetId
from core.kernel.subnets import FREE, IsolatedSubnet, Membership
from core.types import CONTAINER_SIZE_MAX, ShortId
from datapath.devices import tap
from sim.world.kernel import FakeKernel
from tests.kernel.datapath_world import MTU, PORT, Host, Namespace, devices, endpoint
from tests.support.privileges import why_unprivileged

NUMBER = 7


class Subject:
    """One kernel under test, with two containers."""

    def __init__(
        self,
        execute: Callable[[Op], OpResult],
        observe: Callable[[], tuple[KernelObject, ...]],
        containers: tuple[tuple[str, str], tuple[str, str]],
        interferer: Interferer,
    ) -> None:
        self.execute = execute
        self.interferer = interferer
        self._observe = observe
        self._containers = containers

    def run(self, *desired: KernelObject) -> None:
        """Reconcile to the desired state, and assert that no operation fails."""
        for op in plan(desired, self.observe(), may_remove=True):
            result = self.execute(op)
            assert not isinstance(result, RetryLater | Refused), f"{op}: {result}"
        observed = self.observe()
        assert plan(desired, observed, may_remove=True) == (), "a converged host changes nothing"
        assert observed == tuple(sorted(desired, key=creation_order))

    def observe(self) -> tuple[KernelObject, ...]:
        return tuple(sorted(self._observe(), key=creation_order))

    def create(self, item: KernelObject) -> OpResult:
        return self.execute(Op(Verb.CREATE, item))

    def remove(self, item: KernelObject) -> OpResult:
        return self.execute(Op(Verb.REMOVE, item))

    def parts(self, index: int) -> tuple[KernelObject, ...]:
        """Return the kernel objects that attach one of the containers."""
        name, path = self._containers[index]
        container = type("Place", (), {"name": name, "path": path})()
        return endpoint(container, NUMBER + index, f"10.32.0.{NUMBER + index}/12")

    def all_objects(self) -> tuple[KernelObject, ...]:
        """Return all kernel objects of a fully configured host."""
        one = ShortId(1)
        routes: tuple[KernelObject, ...] = (
            NextHop(one, one, "198.18.0.1", PORT),
            BroadcastTree(ShortId(NUMBER), None, ((one, "198.18.0.1"),)),
            IsolatedSubnet("10.32.0.0/12"),
            IsolatedSubnet("fd00:7::/64"),
        )
        return tuple(sorted((*devices(NUMBER), *routes, *self.parts(0), *self.parts(1)), key=creation_order))


class Interferer(Protocol):
    """Another program or an administrator that changes the same kernel."""

    def lose(self, item: KernelObject) -> None:
        """Delete one of weavenet's objects."""

    def unplug(self, pair: ContainerVeth) -> None:
        """Remove a veth pair from the bridge."""

    def squat(self, item: Bridge | VxlanPort | ContainerVeth) -> None:
        """Replace one of weavenet's devices, if it exists, with a foreign device of the same name."""

    def remove_foreign(self) -> None:
        """Delete the foreign device."""

    def is_foreign_unchanged(self) -> bool:
        """Return whether the foreign device is unchanged."""

    def replace_agent(self) -> None:
        """Stop the agent, delete the VXLAN device, and start another agent."""


class FakeInterferer:
    """Changes the fake kernel."""

    def __init__(self, kernel: FakeKernel) -> None:
        self._kernel = kernel
        self.lose = kernel.lose
        self.unplug = kernel.unplug
        self.squat = kernel.squat

    def remove_foreign(self) -> None:
        self._kernel.foreign = ()

    def is_foreign_unchanged(self) -> bool:
        return len(self._kernel.foreign) == 1

    def replace_agent(self) -> None:
        self._kernel.lose(next(item for item in self._kernel.observe() if isinstance(item, VxlanPort)), is_held=False)


class RealInterferer:
    """Changes the real kernel with `ip`."""

    def __init__(self, host: Host) -> None:
        self._host = host
        self._name = ""

    def lose(self, item: KernelObject) -> None:
        match item:
            case Bridge(name) | VxlanPort(name):
                self._ip("link", "del", name)
            case ContainerVeth():
                self._ip("link", "del", item.host_ifname)
            case ContainerAddress():
                self._ip("addr", "del", item.cidr, "dev", item.ifname, inside=item.netns)
            case ContainerLinkUp():
                self._ip("link", "set", item.ifname, "down", inside=item.netns)
            case ContainerRoute():
                self._ip("route", "del", item.destination, "dev", item.ifname, inside=item.netns)
            case _:
                self._host.execute(Verb.REMOVE, item)

    def unplug(self, pair: ContainerVeth) -> None:
        self._ip("link", "set", pair.host_ifname, "nomaster")

    def squat(self, item: Bridge | VxlanPort | ContainerVeth) -> None:
        self._name = item.host_ifname if isinstance(item, ContainerVeth) else item.name
        self._host.sh("ip", "link", "del", self._name)
        self._ip("link", "add", self._name, "type", "veth", "peer", "name", "other")
        self._ip("link", "set", self._name, "alias", "somebody else")

    def remove_foreign(self) -> None:
        self._ip("link", "del", self._name)

    def is_foreign_unchanged(self) -> bool:
        output = self._host.sh("ip", "-d", "link", "show", self._name).stdout
        return "somebody else" in output and "master" not in output and "state DOWN" in output

    def replace_agent(self) -> None:
        self._host.stop()
        self._ip("link", "del", f"vxlan-{PORT}")
        self._host.restart()

    def _ip(self, *args: str, inside: str = "") -> None:
        nsenter = ("nsenter", f"--net={inside}") if inside else ()
        result = self._host.sh(*nsenter, "ip", *args)
        assert result.returncode == 0, f"ip {' '.join(args)}: {result.stderr}"


@pytest.fixture(params=["fake", "real"])
def subject(request: pytest.FixtureRequest) -> Iterator[Subject]:
    if request.param == "fake":
        kernel = FakeKernel()
        containers = (("c0", "/run/netns/c0"), ("c1", "/run/netns/c1"))
        yield Subject(kernel.execute, kernel.observe, containers, FakeInterferer(kernel))
        return
    if reason := why_unprivileged():
        pytest.skip(reason)
    host = Host(NUMBER)
    namespaces = (Namespace(), Namespace())
    host.containers += namespaces
    containers = ((namespaces[0].name, namespaces[0].path), (namespaces[1].name, namespaces[1].path))
    yield Subject(lambda op: host.run(lambda: host.driver.execute(op)), host.observe, containers, RealInterferer(host))
    host.remove()


def test_objects_are_created_in_order_observed_and_removed_in_reverse(subject: Subject) -> None:
    for item in subject.all_objects():
        assert subject.create(item) == Done(), item
    assert subject.observe() == subject.all_objects()
    for item in reversed(subject.all_objects()):
        assert subject.remove(item) in (Done(), Unchanged()), item
    assert subject.observe() == ()


def test_creating_objects_is_idempotent(subject: Subject) -> None:
    for item in subject.all_objects():
        subject.create(item)
    for item in subject.all_objects():
        assert subject.create(item) in (Done(), Unchanged()), item
    assert subject.observe() == subject.all_objects()


def test_removing_a_missing_object_reports_unchanged(subject: Subject) -> None:
    for item in devices(NUMBER)[:1]:
        subject.create(item)
    for item in (*subject.parts(0), NextHop(ShortId(9), ShortId(9), "198.18.0.9", PORT)):
        assert subject.remove(item) == Unchanged(), item


def test_object_with_a_missing_dependency_is_retried_later(subject: Subject) -> None:
    bridge, port, _ = devices(NUMBER)
    assert isinstance(subject.create(port), RetryLater)
    assert isinstance(subject.create(subject.parts(0)[0]), RetryLater)
    assert subject.create(bridge) == Done()
    for item in subject.parts(0)[1:]:
        assert isinstance(subject.create(item), RetryLater), item


def test_removing_a_veth_pair_removes_its_addresses_and_routes(subject: Subject) -> None:
    for item in subject.all_objects():
        subject.create(item)
    pair = next(item for item in subject.parts(0) if isinstance(item, ContainerVeth))
    assert subject.remove(pair) == Done()
    assert subject.observe() == tuple(item for item in subject.all_objects() if item not in subject.parts(0))


def test_next_hops_and_broadcast_trees_change_in_place(subject: Subject) -> None:
    for item in subject.all_objects():
        subject.create(item)
    hop = NextHop(ShortId(1), ShortId(2), "198.18.0.2", PORT)
    tree = BroadcastTree(ShortId(NUMBER), None, ((ShortId(2), "198.18.0.2"), (ShortId(3), "198.18.0.3")))
    for item in (hop, tree):
        assert subject.execute(Op(Verb.CHANGE, item)) == Done()
        assert item in subject.observe()


def test_plans_converge_to_each_desired_state(subject: Subject) -> None:
    for desired in (subject.all_objects(), devices(NUMBER), (*devices(NUMBER), *subject.parts(1)), ()):
        for op in plan(desired, subject.observe(), may_remove=True):
            assert not isinstance(subject.execute(op), RetryLater | Refused), op
        assert subject.observe() == tuple(sorted(desired, key=creation_order))


def test_subnet_membership_changes_without_recreating_the_veth(subject: Subject) -> None:
    pair, *parts = subject.parts(0)
    assert isinstance(pair, ContainerVeth)
    for subnets, is_open in ((("10.2.1.0/24",), False), (("fd00:7::/64", "10.2.1.128/25", "10.32.0.0/12"), True)):
        other = replace(pair, membership=Membership(subnets, is_open))
        ops = plan((*devices(NUMBER), other, *parts), subject.observe(), may_remove=True)
        assert Verb.REMOVE not in [op.verb for op in ops], "the container keeps its interface"
        subject.run(*devices(NUMBER), other, *parts)
    subject.run(*devices(NUMBER), replace(pair, membership=FREE), *parts)


def test_a_bridge_changes_in_place(subject: Subject) -> None:
    for item in subject.all_objects():
        subject.create(item)
    bridge = Bridge("weave", "02:00:00:00:01:aa", 1400)
    assert subject.execute(Op(Verb.CHANGE, bridge)) == Done()
    assert bridge in subject.observe()
    assert len(subject.observe()) == len(subject.all_objects())


def test_deleted_bridge_detaches_its_ports_which_are_repaired_in_place(subject: Subject) -> None:
    subject.run(*subject.all_objects())
    subject.interferer.lose(devices(NUMBER)[0])
    expected = [
        replace(item, is_intact=False)
        if isinstance(item, ContainerVeth)
        else replace(item, bridge="")
        if isinstance(item, VxlanPort)
        else item
        for item in subject.all_objects()
        if not isinstance(item, Bridge)
    ]
    assert subject.observe() == tuple(expected)
    assert isinstance(subject.create(subject.parts(0)[0]), RetryLater)
    verbs = [op.verb for op in plan(subject.all_objects(), subject.observe(), may_remove=True)]
    assert Verb.REMOVE not in verbs, "the containers keep their interfaces"
    subject.run(*subject.all_objects())


def test_damaged_veth_pair_is_removed_when_no_longer_desired(subject: Subject) -> None:
    subject.run(*subject.all_objects())
    pair = subject.parts(0)[0]
    assert isinstance(pair, ContainerVeth)
    subject.interferer.unplug(pair)
    assert replace(pair, is_intact=False) in subject.observe()
    subject.run(*(item for item in subject.all_objects() if item not in subject.parts(0)))


def test_damaged_veth_pair_is_repaired_while_its_address_changes(subject: Subject) -> None:
    subject.run(*subject.all_objects())
    pair, address, up, route = subject.parts(0)
    assert isinstance(pair, ContainerVeth)
    assert isinstance(address, ContainerAddress)
    subject.interferer.unplug(pair)
    subject.run(*devices(NUMBER), pair, replace(address, cidr="10.32.0.99/12"), up, route)


def test_ebpf_maps_survive_deletion_of_the_vxlan_device_while_an_agent_runs(subject: Subject) -> None:
    subject.run(*subject.all_objects())
    port = devices(NUMBER)[1]
    subject.interferer.lose(port)
    assert subject.observe() == tuple(item for item in subject.all_objects() if item != port)
    subject.run(*subject.all_objects())


def test_ebpf_maps_lost_without_an_agent_are_rebuilt_and_veths_are_kept(
    subject: Subject,
) -> None:
    subject.run(*subject.all_objects())
    subject.interferer.replace_agent()
    expected = [
        replace(item, is_intact=False, membership=FREE) if isinstance(item, ContainerVeth) else item
        for item in subject.all_objects()
        if not isinstance(item, VxlanPort | Identity | NextHop | BroadcastTree | IsolatedSubnet)
    ]
    # A real bridge also reports that its block of IPv6 is not in the new maps. The fake has no such block.
    observed = [replace(item, is_intact=True) if isinstance(item, Bridge) else item for item in subject.observe()]
    assert observed == expected
    verbs = [op.verb for op in plan(subject.all_objects(), subject.observe(), may_remove=True)]
    assert Verb.REMOVE not in verbs, "the containers keep their interfaces"
    subject.run(*subject.all_objects())


@pytest.mark.parametrize("index", [0, 1, 3])
def test_foreign_device_with_our_name_is_left_alone_and_replaced_once_gone(subject: Subject, index: int) -> None:
    wanted = (*devices(NUMBER), *subject.parts(0))
    item = wanted[index]
    assert isinstance(item, Bridge | VxlanPort | ContainerVeth)
    subject.run(*wanted)
    subject.interferer.squat(item)
    assert item.key not in {observed.key for observed in subject.observe()}
    for verb in (Verb.CREATE, Verb.CHANGE, Verb.REMOVE):
        assert isinstance(subject.execute(Op(verb, item)), Refused), verb
    for op in plan(wanted, subject.observe(), may_remove=True):
        assert isinstance(subject.execute(op), Unchanged | Done | RetryLater | Refused)
    assert subject.interferer.is_foreign_unchanged()
    subject.interferer.remove_foreign()
    subject.run(*wanted)


@pytest.mark.parametrize("index", [0, 1, 2, 3])
def test_deleting_a_container_object_also_deletes_its_dependents(subject: Subject, index: int) -> None:
    subject.run(*subject.all_objects())
    part = subject.parts(0)[index]
    subject.interferer.lose(part)
    removed = {0: (0, 1, 2, 3), 1: (1, 3), 2: (2, 3), 3: (3,)}[index]
    lost = [subject.parts(0)[number] for number in removed]
    assert subject.observe() == tuple(item for item in subject.all_objects() if item not in lost)
    subject.run(*subject.all_objects())


def test_create_and_change_both_apply_the_desired_state_as_an_upsert(subject: Subject) -> None:
    bridge, _, _ = devices(NUMBER)
    assert isinstance(bridge, Bridge)
    assert subject.execute(Op(Verb.CHANGE, bridge)) == Done()
    assert subject.create(replace(bridge, mtu=1400)) == Done()
    subject.run(*subject.all_objects())
    pair = subject.parts(0)[0]
    assert isinstance(pair, ContainerVeth)
    other = replace(pair, mac="02:00:00:00:02:99")
    assert subject.create(other) == Done()
    assert [item for item in subject.observe() if item.key[1:] == other.key[1:]] == [other]


@pytest.mark.parametrize("number", [7, 101, 102])
def test_removing_one_address_keeps_the_others(subject: Subject, number: int) -> None:
    pair, first, up, route = subject.parts(0)
    assert isinstance(first, ContainerAddress)
    addresses = {host: replace(first, cidr=f"10.32.0.{host}/12") for host in (7, 101, 102)}
    all_objects = (*devices(NUMBER), pair, *addresses.values(), up, route)
    subject.run(*all_objects)
    assert subject.remove(addresses[number]) == Done()
    left = (item for item in all_objects if item != addresses[number])
    assert subject.observe() == tuple(sorted(left, key=creation_order))


def test_route_goes_with_the_last_ipv4_address_and_ipv6_survives_link_down(
    subject: Subject,
) -> None:
    pair, ipv4, up, route = subject.parts(0)
    assert isinstance(ipv4, ContainerAddress)
    ipv6 = replace(ipv4, cidr="fd00:10:32::7/64")
    all_objects = tuple(sorted((*devices(NUMBER), pair, ipv4, ipv6, up, route), key=creation_order))
    for lost, removed in ((ipv6, (ipv6,)), (ipv4, (ipv4, route)), (up, (up, route))):
        subject.run(*all_objects)
        assert subject.remove(lost) == Done()
        assert subject.observe() == tuple(item for item in all_objects if item not in removed)
    subject.run(*all_objects)
    # Replace the IPv4 address while the IPv6 address stays.
    subject.run(*devices(NUMBER), pair, replace(ipv4, cidr="10.32.0.99/12"), ipv6, up, route)
    subject.run(*devices(NUMBER), pair, ipv6, up)


def test_deleting_the_bridge_removes_its_addresses_but_not_the_nat_rules(subject: Subject) -> None:
    rules = NatRules("weave", ("10.32.0.0/12", "fd00:10:32::/64"), ("10.32.0.0/12",), ("10.32.0.0-10.33.255.255",))
    addresses = tuple(BridgeAddress("weave", cidr) for cidr in ("10.32.0.9/12", "10.47.255.254/12", "fd00:10:32::9/64"))
    assert isinstance(subject.create(addresses[0]), RetryLater), "there is no bridge yet"
    all_objects = (*devices(NUMBER), rules, *addresses)
    subject.run(*all_objects)
    for item in (rules, *addresses):
        assert subject.create(item) in (Done(), Unchanged()), item
    changed = replace(rules, networks=rules.networks[1:], masqueraded=(), local=())
    subject.run(*devices(NUMBER), changed, *addresses[1:])
    subject.run(*devices(NUMBER), replace(changed, closed=("10.2.1.0/24", "10.32.0.0/12")), *addresses)
    subject.run(
        *devices(NUMBER), NatRules("weave", (), (), rules.local, ("10.32.0.0/12", "fd00:10:32::/64")), *addresses
    )
    subject.run(*all_objects)
    subject.interferer.lose(devices(NUMBER)[0])
    assert not {item.key for item in addresses} & {item.key for item in subject.observe()}
    assert rules in subject.observe()
    subject.run(*all_objects)
    subject.run(*devices(NUMBER))
    for item in (rules, *addresses):
        assert subject.remove(item) == Unchanged(), item


def test_port_forwards_change_in_place_and_are_read_back_as_desired(subject: Subject) -> None:
    endpoints = tuple(sorted((f"10.32.0.{number}", 8000 + number) for number in range(1, 21)))
    web = Listener("tcp", "", 80, endpoints[:3])
    many = Listener("tcp", "", 8080, endpoints)
    specific = Listener("tcp", "10.32.0.9", 80, (("198.18.0.1", 80),))
    ipv6 = Listener("tcp", "fd00:10:32::9", 80, (("fd00:8::1", 80), ("fd00:8::2", 80)))
    dns = Listener("udp", "", 53, (("10.32.0.1", 53), ("10.32.0.1", 54)))
    both = Listener("tcp", "", 443, (("10.32.0.1", 443), ("2001:db8::1", 443), ("30.0.0.1", 443)))
    for listeners in (
        (web,),
        (web, specific, many, ipv6, dns, both),
        (replace(web, targets=endpoints[1:2]), ipv6),
        (),
        (dns,),
    ):
        services = Services(tuple(sorted(listeners, key=lambda item: (item.protocol, item.address, item.port))))
        subject.run(*devices(NUMBER), services)
        assert subject.create(services) in (Done(), Unchanged())
    subject.run(*devices(NUMBER))
    assert subject.remove(services) == Unchanged()


OPTIONS = ("limits", "IPv6", "routes", "MTU", "policy", "longest")


def container_with(subject: Subject, *options: str) -> tuple[KernelObject, ...]:
    """Return the kernel objects of a container with some of `OPTIONS`."""
    pair = subject.parts(0)[0]
    assert isinstance(pair, ContainerVeth)
    cidrs, routes = ["10.32.0.7/12"], [("224.0.0.0/4", "")]
    if "limits" in options:
        pair = replace(pair, limits=(NUMBER_MAX,) * 4 if "longest" in options else (8_000_000, 800_000, 0, 0))
    if "MTU" in options:
        pair = replace(pair, mtu=1300)
    if "IPv6" in options:
        cidrs.append("fd00:10:32::7/64")
    if "routes" in options:
        routes += [("0.0.0.0/0", "10.32.0.1"), ("192.0.2.0/24", "")]
        routes += [("::/0", "fd00:10:32::1"), ("2001:db8::/64", "")] if "IPv6" in options else []
    if "longest" in options:
        pair = replace(pair, container="c" * CONTAINER_SIZE_MAX, ifname="fifteen@bytes>.")
    place = pair.container, pair.ifname, pair.netns
    addresses = tuple(sorted(cidr.partition("/")[0] for cidr in cidrs))
    policy = PolicyPort(pair.container, pair.ifname, pair.host_ifname, SetId(1), NO_SET, addresses, may_forward=True)
    return (
        *(pair, *(ContainerAddress(*place, cidr) for cidr in cidrs), ContainerLinkUp(*place)),
        *(ContainerRoute(*place, *route) for route in routes),
        *((policy,) if "policy" in options else ()),
    )


def test_every_pair_of_container_options_converges_from_the_previous_one(subject: Subject) -> None:
    for options in (*itertools.combinations(OPTIONS, 2), OPTIONS, OPTIONS[:-1], ()):
        subject.run(*devices(NUMBER), *container_with(subject, *options))


@pytest.mark.parametrize("count", [36, 38, 50])
def test_limits_and_many_addresses_converge(subject: Subject, count: int) -> None:
    pair, address, *others = container_with(subject, "limits", "longest")
    assert isinstance(address, ContainerAddress)
    addresses = [replace(address, cidr=f"10.33.0.{last}/12") for last in range(count)]
    for kept in (addresses, addresses[:1]):
        subject.run(*devices(NUMBER), pair, *kept, *others)


def test_host_with_all_features_converges(subject: Subject) -> None:
    cidrs = ("100.100.100.100/12", "fd00:1111:2222:3333:4444:5555:6666:7777/112")
    names = ("e" * CONTAINER_SIZE_MAX, "fifteen@bytes>.", "vethwepl000000a", "vethwepg000000a")
    subject.run(
        *devices(NUMBER),
        *container_with(subject, *OPTIONS),
        LibnetworkVeth(*names, "02:57:0a:20:00:05", MTU, cidrs, membership=Membership(("100.96.0.0/12",), False)),
        PolicyPort(*names[:3], SetId(1), NO_SET, tuple(cidr.partition("/")[0] for cidr in cidrs)),
        *(Tap(tap.NAME, MTU, PORT - 1), DnsPort(DNS_SERVER_DEVICE, "weave", MTU, (DNS_SERVER,)), DirectedArp()),
        ReservedMacs("05", (mac := "02:57:0a:20:00:05",), ((mac, "10.2.0.0/24"), (mac, "fd00:2::/64"))),
        AgentPortFirewall(PORT - 1, ("198.18.0.1", "fd00::1")),
        NatRules("weave", ("10.32.0.0/12",), ("10.32.0.0/12",), ("10.32.0.0-10.33.255.255",), ("fd00:10:32::/64",)),
        *(BridgeAddress("weave", cidr) for cidr in ("10.32.0.9/12", "fd00:10:32::9/64")),
        Services(
            (Listener("tcp", "", 80, (("10.32.0.7", 80),)), Listener("udp", "10.32.0.9", 53, (("10.32.0.7", 53),)))
        ),
    )
