"""Tests that the interfaces and addresses which `weave import` marks are recognised by the agent's driver."""

from collections.abc import Iterator

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.migration import interfaces
from core.kernel.aliases_and_labels import alias_of
from core.kernel.ifnames_and_macs import host_ifname
from datapath.devices import exposed_addresses
from datapath.netlink.interfaces import find_created
from tests.kernel.datapath_world import Namespace, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def namespaces() -> Iterator[tuple[Namespace, Namespace]]:
    """A host with the bridge of Weave Net, and a container."""
    host, container = Namespace(), Namespace()
    sh("ip", "-n", host.name, "link", "add", "weave", "up", "type", "bridge")
    yield host, container
    container.remove()
    host.remove()


def test_only_the_interface_on_the_bridge_is_found_and_marked(namespaces: tuple[Namespace, Namespace]) -> None:
    host, container = namespaces
    for outer, inner in (("vethwepl7 up master weave", "ethwe"), ("veth0 up", "eth0")):
        sh(*f"ip -n {host.name} link add {outer} type veth peer name {inner} netns {container.name}".split())
    sh("ip", "-n", container.name, "address", "add", "10.44.0.1/12", "dev", "ethwe")

    def find() -> list[interfaces.Interface]:
        return host.run(lambda: list(interfaces.of_container(container.name, "web", interfaces.ports("weave"), {})))

    for _ in range(2):
        (found,) = find()
        assert (found.ifname, found.cidrs) == ("ethwe", ("10.44.0.1/12",))
        host.run(lambda found=found: interfaces.mark(found))
    port = host.run(lambda: find_created(host_ifname(container.name, "ethwe")))
    assert (port.alias, port.is_up) == (alias_of(container.name, "ethwe", container.path), True)


def test_exposed_addresses_are_labelled_without_losing_their_routes(namespaces: tuple[Namespace, Namespace]) -> None:
    host, _ = namespaces
    sh("ip", "-n", host.name, "address", "add", "10.44.0.9/12", "dev", "weave")
    sh("ip", "-n", host.name, "route", "add", "192.0.2.0/24", "via", "10.44.0.1")
    host.run(lambda: interfaces.mark_exposed("weave"))
    assert [item.cidr for item in host.run(lambda: list(exposed_addresses.observe(find_created("weave"))))] == [
        "10.44.0.9/12"
    ]
    assert "192.0.2.0/24 via 10.44.0.1" in host.sh("ip", "route").stdout


def test_port_of_an_earlier_namespace_gives_up_its_name(namespaces: tuple[Namespace, Namespace]) -> None:
    host, container = namespaces
    name, sidecar = host_ifname(container.name, "ethwe"), Namespace()
    try:
        for outer, netns in ((name, sidecar), ("vethwepl7", container)):
            pair = f"{outer} up master weave type veth peer name ethwe netns {netns.name}"
            sh("ip", "-n", host.name, "link", "add", *pair.split())

        sh("ip", "-n", host.name, "link", "set", name, "alias", "weave:stale")

        def find(netns: Namespace) -> list[interfaces.Interface]:
            return host.run(lambda: list(interfaces.of_container(netns.name, "", interfaces.ports("weave"), {})))

        (new,), (stale,) = find(container), find(sidecar)
        host.run(lambda: interfaces.mark(new))
        assert "weave:stale" not in sh("ip", "-n", host.name, "link")
        host.run(lambda: interfaces.mark(stale))
        for netns in (container, sidecar):
            port = host.run(lambda netns=netns: find_created(host_ifname(netns.name, "ethwe")))
            assert port.alias == alias_of(netns.name, "ethwe", netns.path)
            assert f"ethwe@if{port.index}:" in sh("ip", "-n", netns.name, "link")
    finally:
        sidecar.remove()


def test_foreign_device_keeps_the_name_that_a_port_needs(namespaces: tuple[Namespace, Namespace]) -> None:
    host, container = namespaces
    name = host_ifname(container.name, "ethwe")
    sh("ip", "-n", host.name, "link", "add", name, "type", "bridge")
    sh(*f"ip -n {host.name} link add vethwepl7 up master weave type veth peer ethwe netns {container.name}".split())
    (found,) = host.run(lambda: list(interfaces.of_container(container.name, "", interfaces.ports("weave"), {})))

    with pytest.raises(Failure):
        host.run(lambda: interfaces.mark(found))

    assert name in sh("ip", "-n", host.name, "link", "show", "type", "bridge")
