"""Tests a host while the owners of most addresses are unreachable."""

from tests.unit.core.ipam.clusters import committed_reply
from tests.unit.core.ipam.removal.rmpeer import three_hosts


def test_host_that_the_network_rejects_is_not_advised_to_remove_the_others() -> None:
    cluster, _, _, host = three_hosts()
    cluster.partition(host)
    assert host.allocator.describe().warnings
    host.context.reject("its name is taken", 60_000)
    assert not host.allocator.describe().warnings


def test_nested_subnet_is_used_without_delay_when_no_owner_can_be_asked() -> None:
    cluster, host, _, _ = three_hosts()
    assert committed_reply(host, host.allocate("db", "10.32.0.0/27")) == "10.32.0.1/27"
    cluster.partition(host)
    assert committed_reply(host, host.allocate("web")) == "10.32.0.2/26"


def test_no_grant_is_expected_from_a_request_that_could_not_be_sent() -> None:
    cluster, host, _, other = three_hosts()
    ((lo, hi),) = other.owned_blocks()
    cluster.partition(host)
    requests, wanted = host.allocator._parts.space_requests, (lo, hi, False)
    requests.keep([wanted])
    assert requests.choose_among([(lo, hi)]) == ((wanted,), False)
