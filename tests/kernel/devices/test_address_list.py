"""Tests that the agent ignores, and never removes, IP addresses that a container adds to its own interface."""

from collections.abc import Iterator

import pytest

from core.kernel.objects import ContainerAddress, Done, KernelObject, Op, Verb
from core.kernel.plan import plan
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, sh
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def host() -> Iterator[Host]:
    created = Host(1)
    try:
        created.containers.append(Namespace())
        created.create(*wanted(created))
        yield created
    finally:
        created.remove()


def wanted(host: Host) -> tuple[KernelObject, ...]:
    """Return the kernel objects of a host whose container has no multicast route."""
    return (*devices(1), *endpoint(host.containers[0], 1, "10.32.0.1/12")[:-1])


def pending_ops(host: Host) -> tuple[Op, ...]:
    return plan(wanted(host), host.observe(), may_remove=True)


@pytest.mark.parametrize("cidr", ["10.32.0.9/12", "192.0.2.9/32", "fd00::9/64"])
def test_address_is_removed_only_if_the_agent_added_it(host: Host, cidr: str) -> None:
    (container,) = host.containers
    address = ContainerAddress(container.name, "ethwe", container.path, cidr)
    host.create(address)
    host.restart()
    assert pending_ops(host) == (Op(Verb.REMOVE, address),)
    assert host.execute(Verb.REMOVE, address) == Done()
    sh("ip", "-n", container.name, "addr", "add", cidr, "dev", "ethwe")
    sh("ip", "-n", container.name, "route", "add", "224.0.0.0/4", "dev", "ethwe")
    assert pending_ops(host) == ()


def test_interface_without_an_address_list_gets_one_in_place(host: Host) -> None:
    (container,) = host.containers
    sh("ip", "-n", container.name, "link", "set", "ethwe", "alias", "")
    (op,) = pending_ops(host)
    assert (op.verb, host.execute(op.verb, op.object)) == (Verb.CHANGE, Done())
    sh("ip", "-n", container.name, "addr", "add", "10.32.0.9/12", "dev", "ethwe")
    assert pending_ops(host) == ()


def test_all_addresses_count_as_managed_if_the_address_list_overflows(host: Host) -> None:
    (container,) = host.containers
    host.create(
        *(ContainerAddress(container.name, "ethwe", container.path, f"10.33.0.{last}/12") for last in range(60))
    )
    assert len(pending_ops(host)) == 60
