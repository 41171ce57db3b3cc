"""Tests that the migration gateway on a Kubernetes node reaches other nodes, with the address of its own."""

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from datapath.migration import gateway_uplink
from datapath.netlink.interfaces import find, index_of
from tests.kernel.datapath_world import Namespace
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def gateway() -> Iterator[Namespace]:
    namespace = Namespace()
    yield namespace
    namespace.remove()


@in_new_namespace
def test_gateway_is_masqueraded_through_a_drop_policy_and_its_removal_leaves_nothing(
    gateway: Namespace, other: Namespace
) -> None:
    run(f"ip link set peer0 netns {other.name} up")
    run(f"ip -n {other.name} address add 192.0.2.2/24 dev peer0")
    run("ip address add 192.0.2.1/24 dev eth0")
    run("iptables-nft -P FORWARD DROP")
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    gateway_uplink.ensure(gateway.path, "weave")
    index = index_of(gateway_uplink.OUTER)
    gateway_uplink.ensure(gateway.path, "weave")
    assert index_of(gateway_uplink.OUTER) == index
    with (
        other.run(lambda: socket.create_server(("192.0.2.2", 6783))) as router,
        gateway.run(lambda: socket.create_connection(("192.0.2.2", 6783), TIMEOUT_S)),
    ):
        connection, (source, _) = router.accept()
        connection.close()
    assert source == "192.0.2.1"
    gateway_uplink.remove()
    assert (find(gateway_uplink.OUTER), run("iptables-nft -S FORWARD")) == (None, "-P FORWARD DROP\n")
    assert gateway_uplink.TABLE not in run("nft list tables")
