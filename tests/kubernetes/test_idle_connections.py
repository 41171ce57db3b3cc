"""An idle connection through a ClusterIP of the real kube-proxy outlives ten times as many flows as a node tracks."""

import itertools
import os
import socket
from pathlib import Path

import pytest

from datapath.bpf import syscall, tc_filters
from datapath.netns import run_in
from tests.kubernetes.add_on import NetworkedCluster
from tests.kubernetes.cluster_world import NODES
from tests.kubernetes.pods import RESPONSE_TIMEOUT_S, Pod, http_get, pod, ready_pods, service

pytestmark = pytest.mark.nightly("floods of packets or connections")
CAPACITIES = 10
IDLE_PORT = 6379
BUSY_PORTS = range(7000, 7040)
"""With every source port, these give more flows than the test needs."""
SOURCE_PORTS = range(1024, 65_536)
DATAGRAMS_PER_FLOW = 2
"""An LRU map prefers to evict the entries that were never used again."""


def capacity_of(netns: str) -> int:
    maps = run_in(netns, lambda: tc_filters.attached_maps(socket.if_nametoindex("vxlan-6784")))
    try:
        return syscall.map_shape(maps["flows"])[3]
    finally:
        for fd in maps.values():
            os.close(fd)


def flows_received_by(server: Pod) -> int:
    """Return how many flows have reached closed UDP ports of a pod."""
    lines = run_in(server.namespace, Path("/proc/thread-self/net/snmp").read_text).splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("NoPorts")]) // DATAGRAMS_PER_FLOW


def start_flows(address: str, source_ports: range) -> None:
    for source_port in source_ports:
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.bind(("", source_port))
            for port, _ in itertools.product(BUSY_PORTS, range(DATAGRAMS_PER_FLOW)):
                client.sendto(b"?", (address, port))


def test_idle_connection_survives_ten_capacities_of_other_flows(network: NetworkedCluster) -> None:
    ports = [{"name": "web", "port": 80, "targetPort": "web"}, {"name": "idle", "port": IDLE_PORT}]
    ports += [{"name": f"busy-{port}", "protocol": "UDP", "port": port} for port in BUSY_PORTS]
    pair = (pod("subscriber", NODES[0], set="idle"), pod("publisher", NODES[1], set="idle"))
    network.apply(*pair, service("publisher", {"pod": "publisher"}, ports=ports))
    pods = ready_pods(network, "set=idle", len(pair))
    subscriber, publisher = pods["subscriber"], pods["publisher"]
    address = network.address_of_service("publisher")
    assert http_get(subscriber.namespace, address, 80)[0] == "publisher"
    wanted = CAPACITIES * capacity_of(network.nodes[NODES[0]].network)
    with (
        run_in(publisher.namespace, lambda: socket.create_server(("", IDLE_PORT))) as listener,
        run_in(
            subscriber.namespace, lambda: socket.create_connection((address, IDLE_PORT), RESPONSE_TIMEOUT_S)
        ) as client,
        listener.accept()[0] as server,
    ):
        for first in range(0, len(SOURCE_PORTS), 1_000):
            if flows_received_by(publisher) >= wanted:
                break
            run_in(subscriber.namespace, lambda first=first: start_flows(address, SOURCE_PORTS[first : first + 1_000]))
        assert flows_received_by(publisher) >= wanted
        server.settimeout(RESPONSE_TIMEOUT_S)
        for sender, receiver in ((server, client), (client, server)):
            sender.sendall(b"x")
            assert receiver.recv(1) == b"x"
