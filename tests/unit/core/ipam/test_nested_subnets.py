"""Tests which subnets count as nested, and that allocations use up everything else before them."""

import pytest

from core.facts.keys import address_key, attachment_key
from core.facts.types import AddressRecord, AttachmentRecord, gone, put
from core.ipam.allocation.address_requests import ALLOCATE
from core.ipam.nested_subnets import NestedSubnets
from core.types import address_of, cidr_of, subnet_of
from tests.laws.ipam_cluster import Cluster, Host
from tests.unit.core.ipam.clusters import committed_reply, one_host


def attach(host: Host, name: str, *cidrs: str) -> None:
    record = AttachmentRecord("02:00:00:00:00:01", cidrs, "", False, "attach", 0)
    host.do(lambda: host.context.write(put(attachment_key(name, "ethwe"), record)))


def test_only_narrower_subnets_are_left_out_and_only_while_they_are_in_use() -> None:
    host = one_host("10.32.0.0/24")
    nested, first = NestedSubnets(host.context), address_of("10.32.0.0")

    def outside(subnet: str) -> list[tuple[int, int]]:
        hosts = host.cluster.universe.clip(subnet_of(subnet))
        assert hosts is not None
        return [(lo - first, hi - first) for lo, hi in nested.outside(*hosts)]

    attach(host, "a", "10.32.0.1/26", "10.32.0.17/28", "10.32.0.200/32", "10.32.0.201/12", "10.2.0.1/24")
    attach(host, "b", "10.32.0.2/26", "10.32.0.130/30")
    host.context.write(put(address_key("c", first), AddressRecord(first, 999, ALLOCATE, 0)))
    assert outside("10.32.0.0/24") == [(64, 128), (132, 255)]
    assert outside("10.32.0.0/26") == [(1, 16), (32, 63)]
    assert outside("10.32.0.16/28") == [(17, 31)]
    host.context.write(gone(attachment_key("b", "ethwe"), AttachmentRecord))
    assert outside("10.32.0.0/24") == [(64, 255)]


def test_the_whole_subnet_of_a_docker_network_with_an_ip_range_is_skipped() -> None:
    host = one_host("10.32.0.0/24")
    assert committed_reply(host, host.allocate("db", "10.32.0.32/27")) == "10.32.0.33/27"
    attach(host, "db", "10.32.0.33/26")
    assert committed_reply(host, host.allocate("stranger")) == "10.32.0.64/24"


@pytest.mark.parametrize(
    ("universe", "subnets"),
    [("10.32.0.0/26", ("10.32.0.8/29", "10.32.0.32/28")), ("fd00::/122", ("fd00::8/125", "fd00::20/124"))],
)
def test_nested_subnets_are_used_only_when_no_host_has_another_address(universe: str, subnets: tuple[str, ...]) -> None:
    cluster = Cluster(3, universe)
    for subnet in subnets:
        cluster.hosts[0].allocate(subnet, subnet)
    cluster.settle()
    host, inside = cluster.hosts[1], []
    for number in range(60):
        request = host.allocate(f"c{number}")
        cluster.settle(2_000)
        address = cidr_of(host.reply(request) or "").address
        inside.append(any(address in subnet_of(subnet) for subnet in subnets))
    assert inside == [False] * 38 + [True] * 22


def test_an_allocation_reads_only_the_facts_that_have_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    host = one_host("10.32.0.0/12")
    for number in range(500):
        host.allocate(f"db{number}", f"10.32.{number % 100}.0/24")
    host.allocate("first")
    nested, keys = host.allocator._nested, []
    read = nested._in_use.terms_of
    monkeypatch.setattr(nested._in_use, "terms_of", lambda peer, key, it: keys.append(key) or read(peer, key, it))
    monkeypatch.setattr(nested._outside, "function", None)
    assert committed_reply(host, host.allocate("second")) == "10.32.100.1/12"
    assert len(keys) == 1
