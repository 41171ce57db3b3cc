"""Tests dual-stack allocation: IPv4 and IPv6 addresses are assigned together, but blocks are granted per family."""

from core.events import Lookup
from tests.laws.ipam_cluster import Cluster, Host


def settled_reply(host: Host, request: int) -> str | None:
    """Return the response to a request after the hosts have converged."""
    host.cluster.settle(5_000)
    return host.reply(request)


def lookup(host: Host, ident: str, subnet: str = "") -> str | None:
    request = host.cluster.new_request()
    host.do(lambda: host.requests.lookup(request, Lookup(ident, subnet)))
    return host.reply(request)


def one_host(universe: str) -> Host:
    return Cluster(1, universe).hosts[0]


DUAL = "10.32.0.0/26,fd00::/122"


def test_a_request_without_a_subnet_gets_an_address_of_each_family() -> None:
    host = one_host(DUAL)
    assert settled_reply(host, host.allocate("a")) == "10.32.0.1/26 fd00::1/122"
    assert settled_reply(host, host.allocate("a")) == "10.32.0.1/26 fd00::1/122", (
        "a repeated request gets the same addresses"
    )
    assert settled_reply(host, host.allocate("b", "fd00::20/123")) == "fd00::21/123"
    assert settled_reply(host, host.allocate("b", "fd00::/122,10.32.0.32/27")) == "10.32.0.33/27 fd00::2/122"
    assert lookup(host, "b", "fd00::/122") == "fd00::2/122 fd00::21/123"
    assert (
        settled_reply(host, host.claim("c", "fd00::2/122"))
        == "! Unable to claim: address fd00::2 is already owned by b"
    )
    assert settled_reply(host, host.free("a", "fd00::1")) == ""
    assert lookup(host, "a") == "10.32.0.1/26"


def test_a_request_gets_addresses_of_both_families_or_none() -> None:
    host = one_host("10.32.0.0/26,fd00::/126")
    assert settled_reply(host, host.allocate("a")) == "10.32.0.1/26 fd00::1/126"
    assert settled_reply(host, host.allocate("b")) == "10.32.0.2/26 fd00::2/126"
    pending_request = host.allocate("c")
    assert settled_reply(host, pending_request) is None
    assert lookup(host, "c") == ""
    status = host.allocator.describe()
    assert status is not None
    assert [wait.why for wait in status.pending] == [
        "no free address in fd00::/126, and nobody else owns any of it: free some or use another subnet"
    ]
    host.free("a")
    assert settled_reply(host, pending_request) == "10.32.0.1/26 fd00::1/126"


def test_dual_stack_range_is_divided_and_granted_per_family() -> None:
    cluster = Cluster(2, "10.32.0.0/26,fd00::/64")
    two = cluster.hosts[1]
    cluster.settle()
    assert settled_reply(two, two.allocate("a", "fd00::/64")) == "fd00::8000:0:0:0/64", (
        "the lowest address of the upper half is allocated"
    )
    # A claim in the other host's half triggers a grant, for IPv6 as for IPv4.
    assert settled_reply(two, two.claim("b", "fd00::9/64")) == ""
    assert lookup(two, "b") == "fd00::9/64"
    status = two.allocator.describe()
    assert status is not None
    assert [owner.parts for owner in status.owners] == [((32, 0), ((1 << 63) + 1, 2)), ((32, 0), ((1 << 63) - 1, 0))]
