"""Tests how the veth pair of a running pod is found, held and marked when its node leaves Weave Net."""

import socket
from dataclasses import replace

import pytest

from core.kernel.aliases_and_labels import alias_of
from core.kernel.ifnames_and_macs import host_ifname
from core.membership.migration import OldInterface
from datapath.migration import pod_adoption
from datapath.netlink.interfaces import find_created
from tests.kernel.datapath_world import Namespace
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
NODE, POD = "10.32.0.1", "10.32.0.2"


def attach(pod: Namespace, monkeypatch: pytest.MonkeyPatch) -> OldInterface:
    """Attach a pod as Weave Net does, and return what the agent finds."""
    # The namespaces of other tests have interfaces with the same indexes.
    monkeypatch.setattr(pod_adoption, "_namespaces", lambda: ["/run/netns/ended-meanwhile", pod.path])
    run("ip link add weave up type bridge")
    run(f"ip address add {NODE}/12 dev weave")
    run(f"ip link add vethwepl7 up master weave type veth peer name eth0 netns {pod.name}")
    run(f"ip -n {pod.name} address add {POD}/12 dev eth0")
    run(f"ip -n {pod.name} link set eth0 up")
    (interface,) = pod_adoption.find_interfaces("weave")
    return interface


@in_new_namespace
def test_pod_is_marked_for_the_agent_but_a_successor_at_its_path_is_not(
    other: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    interface = attach(other, monkeypatch)
    assert (interface.ifname, interface.cidrs, interface.is_filtered) == ("eth0", (f"{POD}/12",), False)
    for ended in (replace(interface, mac="02:00:00:00:00:99"), replace(interface, netns="/run/netns/ended-meanwhile")):
        assert not pod_adoption.exists(ended)
        pod_adoption.mark(ended, "pod")
    assert find_created("vethwepl7").alias == ""
    for _ in range(2):
        pod_adoption.mark(interface, "pod")
    port = find_created(host_ifname("pod", "eth0"))
    assert (port.index, port.is_up, port.alias) == (interface.port, True, alias_of("pod", "eth0", other.path))


@in_new_namespace
def test_held_pod_loses_its_packets_without_an_error_until_it_is_released(
    other: Namespace, monkeypatch: pytest.MonkeyPatch
) -> None:
    interface = attach(other, monkeypatch)
    with (
        socket.socket(type=socket.SOCK_DGRAM) as server,
        other.run(lambda: socket.socket(type=socket.SOCK_DGRAM)) as client,
    ):
        server.bind((NODE, 9))
        server.settimeout(TIMEOUT_S)
        client.connect((NODE, 9))
        # The first datagram waits for ARP. Later ones meet the filters inside `send`.
        client.send(b"before")
        assert server.recv(100) == b"before"
        pod_adoption.hold(interface)
        client.send(b"held")
        pod_adoption.release(interface)
        client.send(b"released")
        assert server.recv(100) == b"released"
