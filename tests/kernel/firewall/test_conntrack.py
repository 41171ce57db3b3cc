"""Tests the deletion of entries from a large conntrack table."""

import errno
import os
import socket
from collections.abc import Iterator

import pytest
from pyroute2.netlink import NETLINK_NETFILTER, nlmsg_base

from datapath.firewall import conntrack
from datapath.netlink import client
from tests.kernel.datapath_world import Host
from tests.kernel.flows_world import (
    FEW,
    MANY,
    ONE,
    OWN,
    TWO,
    exposed_host,
    flows,
    forward,
    remaining_flows,
    results_of,
    send,
    udp,
)
from tests.kernel.services_world import wait_for_stale_flows
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def host() -> Iterator[Host]:
    yield from exposed_host()


def test_flows_are_deleted_in_batches_and_those_of_other_ports_are_not_parsed(
    host: Host, monkeypatch: pytest.MonkeyPatch
) -> None:
    forward(host, udp(80, ONE), udp(81, ONE))
    send(host, OWN, 80, MANY)
    send(host, OWN, 81, MANY, 20_000)
    decoded, parsed = results_of(monkeypatch, nlmsg_base, "decode"), results_of(monkeypatch, conntrack, "parse_tuple")
    sent = results_of(monkeypatch, socket.socket, "send")
    forward(host, udp(80, TWO), udp(81, ONE))
    wait_for_stale_flows()
    assert len(decoded) < FEW
    assert len(sent) < MANY / client.BATCH_MAX + FEW
    assert (81).to_bytes(2, "big") not in {port for _, _, (_, port) in parsed}
    assert flows(host) == {(81, ONE): MANY}


def test_flows_in_a_conntrack_zone_are_deleted(host: Host) -> None:
    rules = "table inet zones { chain output { type filter hook output priority raw; ct zone set 7; }; }"
    if host.sh("nft", rules).returncode:
        pytest.skip("this kernel has no conntrack zones")
    forward(host, udp(80, ONE))
    send(host, OWN, 80, FEW)
    assert flows(host) == {(80, ONE): FEW}
    forward(host, udp(80, TWO))
    assert not remaining_flows(host)


def test_entries_that_expire_during_a_deletion_are_ignored_but_other_errors_are_not(host: Host) -> None:
    def delete(requests: list[bytes]) -> None:
        host.run(lambda: client.delete_all(NETLINK_NETFILTER, conntrack.CT_DELETE, requests))

    forward(host, udp(80, ONE))
    send(host, OWN, 80, MANY)
    requests = host.run(lambda: list(conntrack._deletions(socket.AF_INET, (80,), lambda *_: True)))
    delete(requests[:-1])
    delete(requests)
    assert not flows(host)
    with pytest.raises(OSError, match=os.strerror(errno.EINVAL)):
        delete([conntrack.NFGENMSG.pack(socket.AF_INET) + client.nested(conntrack.CTA_TUPLE_ORIG)])
