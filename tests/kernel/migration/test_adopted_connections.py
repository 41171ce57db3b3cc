"""Tests which of conntrack's connections are copied to the eBPF map when a node leaves Weave Net."""

import os
import socket

import pytest

from datapath.bpf import connection_maps, syscall, tc_filters
from datapath.bpf.attach import attach_container_programs
from datapath.bpf.connection_maps import FLOW, FLOWS, KEY
from datapath.bpf.programs import Programs
from datapath.migration.adopted_connections import adopt
from tests.kernel.new_namespace import ETH0, in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
POD, STRANGER, SERVER, SERVICE = "127.0.0.2", "127.0.0.3", "127.0.0.4", "127.0.0.5"


def exchange(source: str, destination: str, *, is_answered: bool = True) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as client, socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind((SERVER, 53))
        server.settimeout(TIMEOUT_S)
        client.bind((source, 0))
        client.sendto(b"query", (destination, 53))
        sender = server.recvfrom(100)[1]
        if is_answered:
            server.sendto(b"response", sender)


@pytest.mark.parametrize(
    ("source", "destination", "is_answered", "flows", "translated"),
    [
        (POD, SERVER, True, 1, 0),
        (POD, SERVICE, True, 2, 1),
        (POD, SERVER, False, 0, 0),
        (STRANGER, SERVICE, True, 0, 0),
    ],
)
@in_new_namespace
def test_answered_flows_of_pods_are_adopted_before_and_after_their_dnat(
    programs: Programs, source: str, destination: str, is_answered: bool, flows: int, translated: int
) -> None:
    run("ip link set lo up")
    rule = f"ip daddr {SERVICE} dnat to {SERVER}"
    run(f"nft table ip kube {{ chain out {{ type nat hook output priority 0; {rule}; }}; }}")
    attach_container_programs(ETH0, programs.fds)
    exchange(source, destination, is_answered=is_answered)
    adopt("eth0", [POD])
    maps = tc_filters.attached_maps(ETH0)
    try:
        assert sum(len(keys) for keys, _ in syscall.map_batches(maps[FLOWS], KEY.size, FLOW.size)) == flows * KEY.size
        assert connection_maps.translated(maps).count == translated
        assert connection_maps.established(maps).count == 0
    finally:
        for fd in maps.values():
            os.close(fd)


@pytest.mark.parametrize(("closed_ends", "protected"), [(0, 1), (1, 1), (2, 0)])
@in_new_namespace
def test_only_open_tcp_connections_are_protected_from_eviction(
    programs: Programs, closed_ends: int, protected: int
) -> None:
    run("ip link set lo up")
    run("nft table ip kube { chain out { type filter hook output priority 0; ct state new accept; }; }")
    attach_container_programs(ETH0, programs.fds)
    with (
        socket.create_server((SERVER, 80)) as listener,
        socket.create_connection((SERVER, 80), TIMEOUT_S, (POD, 0)) as client,
        listener.accept()[0] as server,
    ):
        for sender, receiver in ((client, server), (server, client))[:closed_ends]:
            sender.shutdown(socket.SHUT_WR)
            assert receiver.recv(1) == b""
        adopt("eth0", [POD])
    assert programs.established_connections() == protected


@in_new_namespace
def test_adoption_is_retried_until_the_programs_are_attached() -> None:
    with pytest.raises(BlockingIOError, match="has no eBPF programs yet"):
        adopt("eth0", [POD])
