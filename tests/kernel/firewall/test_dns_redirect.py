"""Tests that queries to port 53 reach the DNS server on its own port, beside a server on the wildcard address."""

import select
import socket

import pytest

from core.defaults import DNS_SERVER_HOST_PORT
from datapath.firewall import dns_redirect
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.feature_probes import nftables_can_rewrite_packets
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S

pytestmark = NEEDS_PRIVILEGES
OURS, OTHER = "127.0.0.2", "127.0.0.3"


def responding_port(address: str) -> int:
    """Query port 53 of an address, and return the port of the server that has received the query."""
    ours, wildcard, client = (socket.socket(type=socket.SOCK_DGRAM) for _ in range(3))
    with ours, wildcard, client:
        ours.bind((OURS, DNS_SERVER_HOST_PORT))
        wildcard.bind(("", 53))
        client.settimeout(TIMEOUT_S)
        client.sendto(b"query", (address, 53))
        (server,), _, _ = select.select([ours, wildcard], [], [], TIMEOUT_S)
        server.sendto(b"response", server.recvfrom(100)[1])
        assert client.recvfrom(100)[1][1] == 53
        return server.getsockname()[1]


@in_new_namespace
def test_only_our_addresses_are_redirected_and_a_flushed_table_is_restored() -> None:
    if not nftables_can_rewrite_packets():
        pytest.skip("this kernel's nftables cannot rewrite ports")
    run("ip link set lo up")
    table = dns_redirect.RedirectTable()
    assert table.is_supported(), table.alarm()
    for _ in range(2):
        table.ensure((OURS,), "docker0", "")
        assert (responding_port(OURS), responding_port(OTHER)) == (DNS_SERVER_HOST_PORT, 53)
        run(f"nft flush table inet {dns_redirect.TABLE}")
    table.ensure((), "docker0", "")
    assert (run("nft list tables"), table.alarm()) == ("", "")
