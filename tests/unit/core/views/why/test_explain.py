"""Tests the explanations of `weave why`, using records that real IP allocators wrote."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from core.events import RemovePeers
from core.facts.causes import reason_of
from core.facts.keys import address_key, attachment_key, endpoint_key, link_key, service_key, workload_key
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    EndpointRecord,
    LinkRecord,
    NameRecord,
    PortRecord,
    ServiceRecord,
    TextRecord,
    WorkloadRecord,
    gone,
    put,
)
from core.types import Address, address_of
from core.views.past_status import Past
from core.views.why.explain import Explanation, explain, history_search_terms
from core.views.why.history import HistoryFact
from crdt.fact import Fact
from tests.laws.ipam_cluster import Cluster, Host

MINUTE_MS = 60_000


def past_of(host: Host) -> Past:
    store = host.context.store
    return Past(
        host.config,
        [store.delta_for(origin, 0) for origin in store.origins()],
        host.cluster.wall_ms,
        random.Random(1),
    )


def why(host: Host, what: str, told: tuple[HistoryFact, ...] = (), problem: str = "") -> Explanation:
    return explain(what, past_of(host), told, problem)


def lines(found: Explanation) -> list[str]:
    return [f"{'  ' * step.depth}{step.text}" for step in found.steps]


def write(host: Host, key: str, body: object) -> None:
    host.do(lambda: host.context.write(put(key, body)))  # type: ignore[arg-type]  # any body


def unlink(host: Host, other: Host) -> None:
    host.do(lambda: host.context.write(gone(link_key(other.name), LinkRecord)))


def linked(*hosts: Host) -> None:
    for host in hosts:
        for other in hosts:
            if host is not other:
                write(host, link_key(other.name), LinkRecord("10.0.0.1:6783", True, True, "fastdp"))


@pytest.fixture
def cluster() -> Cluster:
    found = Cluster(3)
    found.wall_ms = MINUTE_MS
    linked(*found.hosts)
    found.settle()
    return found


def test_address_in_a_granted_block_is_explained_on_a_third_host(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    share = sum(hi - lo for lo, hi in one.owns())
    for index in range(share - 1):
        one.allocate(f"fill{index}")
    cluster.settle()
    assert sum(hi - lo for lo, hi in one.owns()) == share, "no gift so far"
    cluster.wall_ms = 2 * MINUTE_MS
    request = one.allocate("web")
    cluster.settle()
    address = (one.reply(request) or "").partition("/")[0]
    found = why(three, address)
    assert found.kind == "address"
    assert found.headline == f"{address} is held by web on h1"
    given, span, mine, gift, begun, *decided = found.steps
    assert (given.text, given.at_ms) == ("h1 allocated it to web (allocate)", 2 * MINUTE_MS)
    assert given.fact.startswith(f"{one.name}@1 #")
    assert span.text.endswith("belongs to h1")
    assert (mine.text.partition(": ")[2], mine.at_ms) == ("given by h2 to h1 on its request", 2 * MINUTE_MS)
    assert mine.fact.startswith(f"{one.name}@1 #")
    assert gift.text.startswith("h2 granted")
    assert gift.fact.startswith(f"{two.name}@1 #")
    assert begun.text.endswith("belonged to h2: 10.32.0.0/26 was divided among h1, h2, h3")
    assert all(step.text.endswith("recorded that decision") for step in decided)


def test_unused_address_is_explained_with_the_owner_of_its_block(cluster: Cluster) -> None:
    found = why(cluster.hosts[2], "10.32.0.1/26")
    assert found.headline == "10.32.0.1 is not in use"
    assert lines(found)[0].endswith("belongs to h1")


def test_address_outside_the_allocation_range_is_reported_as_such(cluster: Cluster) -> None:
    assert "it is outside the allocation range 10.32.0.0/26" in lines(why(cluster.hosts[0], "192.168.1.1"))[0]


def test_address_with_two_leases_is_reported_as_a_conflict(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    for host, ident in ((one, "a"), (two, "b")):
        write(
            host,
            address_key(ident, address_of("10.32.0.1")),
            AddressRecord(address_of("10.32.0.1"), 122, reason_of("claim"), 5),
        )
    cluster.settle()
    found = why(three, "10.32.0.1")
    assert found.headline == "10.32.0.1 is in CONFLICT: it is used by a on h1 and b on h2"
    assert any("restart all but one of them" in line for line in lines(found))


def test_takeover_appears_in_the_explanations_of_the_address_and_the_peer(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    three.is_up = False
    cluster.wall_ms = 3 * MINUTE_MS
    write(one, link_key(three.name), LinkRecord("10.0.0.1:6783", True, False, ""))
    request = cluster.new_request()
    one.do(lambda: one.allocator.remove_peers(request, RemovePeers(("h3",), False)))
    cluster.settle()
    found = why(two, "10.32.0.60")
    taken = [step for step in found.steps if "taken over by h1 from h3 (rmpeer)" in step.text]
    assert [step.at_ms for step in taken] == [3 * MINUTE_MS]
    removed = next(step for step in found.steps if step.text == "h1 removed h3")
    assert removed.at_ms == 3 * MINUTE_MS
    peer = why(two, "h3")
    assert "h1 removed it (rmpeer)" in lines(peer)
    assert "  it has published nothing since, so it is considered dead" in lines(peer)


def learnt(host: Host, number: int, at_ms: int, key: str, body: object | None) -> HistoryFact:
    change = put(key, body) if body is not None else None  # type: ignore[arg-type]  # any body
    kind, packed = ("ip.2", None) if change is None else (change.kind, change.body)
    return HistoryFact(number, at_ms, False, host.origin, Fact(number, key, kind, packed))


def test_earlier_holders_of_an_address_come_from_the_history(cluster: Cluster) -> None:
    one = cluster.hosts[0]
    address = address_of("10.32.0.9")
    key = address_key("old", address)
    told = (
        learnt(one, 900, 1_000, key, AddressRecord(address, 122, reason_of("attach"), 1_000)),
        learnt(one, 901, 2_000, key, None),
        learnt(one, 902, 2_500, address_key("other", Address(address + 1)), None),
    )
    found = why(cluster.hosts[1], "10.32.0.9", told)
    assert lines(found)[:2] == ["  h1 released it from old", "  previously, h1 allocated it to old (attach)"]
    assert [step.at_ms for step in found.steps[:2]] == [2_000, 1_000]


def test_explanation_reports_an_unreadable_history(cluster: Cluster) -> None:
    found = why(cluster.hosts[0], "10.32.0.9", (), "it is damaged")
    assert "  previous holders are unknown: it is damaged" in lines(found)


def test_dns_name_is_explained_with_its_registrants_and_withheld_records(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    for host, last in ((one, 1), (three, 2)):
        address = Address(address_of("10.32.0.0") + last)
        key = f"dns/web.weave.local./c{last}/{address:x}"
        write(host, key, NameRecord(f"c{last}", "Web.weave.local.", address, -1, reason_of("dns-add"), 4_000))
    write(
        one,
        "srv/_http._tcp.web.weave.local./c1/80",
        PortRecord("c1", "web.weave.local.", "_http._tcp", 80, 0, 0, -1, 5_000),
    )
    write(one, "txt/web.weave.local./c1", TextRecord("c1", "web.weave.local.", ("hello",), -1, 6_000))
    cluster.settle()
    for host in (one, two):
        unlink(host, three)
    cluster.settle()
    found = why(two, "WEB")
    assert found.kind == "name"
    assert found.headline == "web.weave.local. resolves to 10.32.0.1; 1 withheld"
    said = lines(found)
    assert said[0] == "h1 registered 10.32.0.1 for c1 (dns-add)"
    assert said[1:3] == [
        "h3 registered 10.32.0.2 for c2 (dns-add)",
        "  withheld: h3 is unreachable from this host",
    ]
    assert "h1 registered the SRV record _http._tcp.web.weave.local. for port 80 of web.weave.local." in said
    assert "h1 registered the TXT record 'hello'" in said


def test_a_container_is_explained_with_its_addresses(cluster: Cluster) -> None:
    one = cluster.hosts[0]
    ident = "deadbeef" * 8
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.5/26",), "/run/netns/x", True, "attach", 7_000)
    write(one, attachment_key(ident, "ethwe"), record)
    cluster.settle()
    for word in (ident, ident[:12]):
        found = why(cluster.hosts[1], word)
        assert found.kind == "container"
        assert found.headline == f"container {ident} is on h1"
        assert lines(found)[0] == "h1 attached it with ethwe 10.32.0.5/26 (attach)"
        assert f"10.32.0.5 is held by {ident} on h1" in lines(found)
        assert any("has it on ethwe, MAC 02:00:00:00:00:07" in line for line in lines(found))


def test_removed_container_is_explained_from_the_history(cluster: Cluster) -> None:
    keys = (attachment_key("web", "ethwe"), address_key("web", address_of("10.32.0.5")), "ip/web/odd")
    told = tuple(learnt(cluster.hosts[0], 900 + count, 1_000, key, None) for count, key in enumerate(keys))
    found = why(cluster.hosts[1], "web", told)
    assert found.headline == "container web is no longer on the network"
    for expected in ("its interface ethwe", "its address 10.32.0.5", "ip/web/odd"):
        assert f"h1 removed {expected}" in lines(found)
    assert "/web/" in "".join(history_search_terms("web", past_of(cluster.hosts[1])))


def test_a_peer_is_explained_with_its_route_and_its_incarnations(cluster: Cluster) -> None:
    one, two, _ = cluster.hosts
    store = two.context.store
    stream = store.stream(one.origin)
    assert stream is not None
    first = stream.get("peer/self")
    assert first is not None
    told = (HistoryFact(1, 1_000, False, one.origin, first),)
    for word in ("h1", one.name):
        found = why(two, word, told)
        assert found.headline == f"h1 ({one.name}) is reachable"
        assert lines(found)[0] == "traffic is sent to it directly"
        assert "incarnation 1 was first seen by this host" in lines(found)
        assert lines(found)[-1] == "it owns 32 addresses of 10.32.0.0/26"
    assert why(one, "h1").headline == f"h1 ({one.name}) is this host"


def test_unknown_name_lists_what_was_searched_and_similar_names(cluster: Cluster) -> None:
    one = cluster.hosts[0]
    one.allocate("website")
    cluster.settle()
    found = why(one, "webside")
    assert found.kind == "unknown"
    assert lines(found) == [
        "no peer has that name (3 searched)",
        "no container has that name (1 searched); similar: website",
        "no name has that name (0 searched)",
        "no service has that name (0 searched)",
    ]


def test_service_is_explained_with_its_author_endpoints_and_former_targets(cluster: Cluster) -> None:
    one, two, three = cluster.hosts
    first = ServiceRecord("web", 1, "export", "tcp", 80, (two.name,), ("app:80",), (), "tcp", MINUTE_MS)
    write(one, service_key("web"), first)
    address = address_of("10.32.0.7")
    endpoint = EndpointRecord("web", "shop:80", address, 24, 8080, 3 * MINUTE_MS)
    write(three, endpoint_key("web", "shop:80", address, 8080), endpoint)
    bound = replace(first, revision=2, targets=("shop:80",), former=("app:80",), at_ms=2 * MINUTE_MS)
    write(two, service_key("web"), bound)
    cluster.settle()
    found = why(one, "Web")
    assert found.kind == "service"
    assert found.headline == (
        "service web: port 80/tcp on h2 forwards to shop:80 (to app:80 until one of those is healthy); healthy "
        "endpoints: 1"
    )
    assert lines(found) == [
        "h2 defined it (service export)",
        "  h3 reports 10.32.0.7 port 8080 as a healthy endpoint for shop:80",
        "  previously, h1 had its port 80/tcp forward to app:80",
    ]
    assert service_key("web") in history_search_terms("web", past_of(one))
    write(two, service_key("web"), replace(bound, revision=3, kind="", targets=(), former=()))
    cluster.settle()
    assert why(one, "web").headline == "service web was removed"


def test_invalid_facts_of_peers_do_not_break_explanations(cluster: Cluster) -> None:
    one, two, _ = cluster.hosts
    attached = AttachmentRecord("m", ("no address", "10.32.0.5/26"), "/n", True, "attach", -1)
    for key in ("att", "att/", "att/a", "ip/x", "dns", "dns/web", "dns/web.weave.local./c"):
        write(one, key, attached)
    for key in ("ip", "ip/", "ip/a", "x"):
        write(one, key + "2", AddressRecord(address_of("10.32.0.5"), 999, reason_of("w" * 500), 1 << 62))
    for key, address in (("dns3", -5), ("dns/4", 1 << 127), ("dns/web/5", 1 << 129)):
        write(one, key, NameRecord("web", "web.weave.local.", address, -1, reason_of("dns-add"), -(1 << 62)))
    cluster.settle()
    for word in ("10.32.0.5", "web", "h1", "a", "att", "ip2", "unknown"):
        told = (learnt(one, 900, 1_000, "att", None), learnt(one, 901, 1_000, "ip", None))
        assert explain(word, past_of(two), told).headline
    assert "-0x5" in why(two, "web").headline


@pytest.mark.parametrize(
    "word", ["", "x" * 10_000, "\0", "10.32.0.1/99", "::", "1.2.3.4.5", "a\nb", "/", "ip/", "é" * 200]
)
def test_malformed_query_is_explained_without_an_exception(cluster: Cluster, word: str) -> None:
    one = cluster.hosts[0]
    assert history_search_terms(word, past_of(one)) is not None
    assert explain(word, past_of(one), ()).kind in ("unknown", "address")


def test_a_pod_is_explained_by_its_name(cluster: Cluster) -> None:
    host = cluster.hosts[0]
    pod = "ab" * 32
    record = AttachmentRecord("m", ("10.32.0.7/24",), "/n", False, "attach", MINUTE_MS)
    write(host, attachment_key(pod, "eth0"), record)
    write(host, workload_key(pod), WorkloadRecord("default", "web-0", "u1", ("app=web",), (), MINUTE_MS))
    cluster.settle()
    found = why(cluster.hosts[1], "default/web-0")
    assert (found.kind, found.headline) == ("container", f"container {pod} is on h1")
    assert "default/web-0 runs in it, with app=web" in lines(found)
    assert f"/{pod}/" in history_search_terms("default/web-0", past_of(host))
