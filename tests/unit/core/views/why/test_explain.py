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


def why(host: Host, what: str, history: tuple[HistoryFact, ...] = (), problem: str = "") -> Explanation:
    return explain(what, past_of(host), history, problem)


def lines(explanation: Explanation) -> list[str]:
    return [f"{'  ' * step.depth}{step.text}" for step in explanation.steps]


def write(host: Host, key: str, body: object) -> None:
    host.do(lambda: host.context.write(put(key, body)))  # type: ignore[arg-type]  # any body


def unlink(host: Host, other: Host) -> None:
    host.do(lambda: host.context.write(gone(link_key(other.name), LinkRecord)))


def link_all(*hosts: Host) -> None:
    for host in hosts:
        for other in hosts:
            if host is not other:
                write(host, link_key(other.name), LinkRecord("10.0.0.1:6783", True, True, "fastdp"))


@pytest.fixture
def cluster() -> Cluster:
    new_cluster = Cluster(3)
    new_cluster.wall_ms = MINUTE_MS
    link_all(*new_cluster.hosts)
    new_cluster.settle()
    return new_cluster


def test_address_in_a_granted_block_is_explained_on_a_third_host(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    share = sum(hi - lo for lo, hi in h1.owned_blocks())
    for index in range(share - 1):
        h1.allocate(f"fill{index}")
    cluster.settle()
    assert sum(hi - lo for lo, hi in h1.owned_blocks()) == share, "no block has been granted yet"
    cluster.wall_ms = 2 * MINUTE_MS
    request = h1.allocate("web")
    cluster.settle()
    address = (h1.reply(request) or "").partition("/")[0]
    explanation = why(h3, address)
    assert explanation.kind == "address"
    assert explanation.headline == f"{address} is held by web on h1"
    allocation, span, claim, grant, seed, *decided = explanation.steps
    assert (allocation.text, allocation.at_ms) == ("h1 allocated it to web (allocate)", 2 * MINUTE_MS)
    assert allocation.fact.startswith(f"{h1.name}@1 #")
    assert span.text.endswith("belongs to h1")
    assert (claim.text.partition(": ")[2], claim.at_ms) == ("given by h2 to h1 on its request", 2 * MINUTE_MS)
    assert claim.fact.startswith(f"{h1.name}@1 #")
    assert grant.text.startswith("h2 granted")
    assert grant.fact.startswith(f"{h2.name}@1 #")
    assert seed.text.endswith("belonged to h2: 10.32.0.0/26 was divided among h1, h2, h3")
    assert all(step.text.endswith("recorded that decision") for step in decided)


def test_unused_address_is_explained_with_the_owner_of_its_block(cluster: Cluster) -> None:
    explanation = why(cluster.hosts[2], "10.32.0.1/26")
    assert explanation.headline == "10.32.0.1 is not in use"
    assert lines(explanation)[0].endswith("belongs to h1")


def test_address_outside_the_allocation_range_is_reported_as_such(cluster: Cluster) -> None:
    assert "it is outside the allocation range 10.32.0.0/26" in lines(why(cluster.hosts[0], "192.168.1.1"))[0]


def test_address_with_two_leases_is_reported_as_a_conflict(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    for host, ident in ((h1, "a"), (h2, "b")):
        write(
            host,
            address_key(ident, address_of("10.32.0.1")),
            AddressRecord(address_of("10.32.0.1"), 122, reason_of("claim"), 5),
        )
    cluster.settle()
    explanation = why(h3, "10.32.0.1")
    assert explanation.headline == "10.32.0.1 is in CONFLICT: it is used by a on h1 and b on h2"
    assert any("restart all but one of them" in line for line in lines(explanation))


def test_takeover_appears_in_the_explanations_of_the_address_and_the_peer(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    h3.is_up = False
    cluster.wall_ms = 3 * MINUTE_MS
    write(h1, link_key(h3.name), LinkRecord("10.0.0.1:6783", True, False, ""))
    request = cluster.new_request()
    h1.do(lambda: h1.allocator.remove_peers(request, RemovePeers(("h3",), False)))
    cluster.settle()
    explanation = why(h2, "10.32.0.60")
    takeovers = [step for step in explanation.steps if "taken over by h1 from h3 (rmpeer)" in step.text]
    assert [step.at_ms for step in takeovers] == [3 * MINUTE_MS]
    removed = next(step for step in explanation.steps if step.text == "h1 removed h3")
    assert removed.at_ms == 3 * MINUTE_MS
    peer = why(h2, "h3")
    assert "h1 removed it (rmpeer)" in lines(peer)
    assert "  it has published nothing since, so it is considered dead" in lines(peer)


def history_fact(host: Host, number: int, at_ms: int, key: str, body: object | None) -> HistoryFact:
    change = put(key, body) if body is not None else None  # type: ignore[arg-type]  # any body
    kind, packed = ("ip.2", None) if change is None else (change.kind, change.body)
    return HistoryFact(number, at_ms, False, host.origin, Fact(number, key, kind, packed))


def test_earlier_holders_of_an_address_come_from_the_history(cluster: Cluster) -> None:
    h1 = cluster.hosts[0]
    address = address_of("10.32.0.9")
    key = address_key("old", address)
    history = (
        history_fact(h1, 900, 1_000, key, AddressRecord(address, 122, reason_of("attach"), 1_000)),
        history_fact(h1, 901, 2_000, key, None),
        history_fact(h1, 902, 2_500, address_key("other", Address(address + 1)), None),
    )
    explanation = why(cluster.hosts[1], "10.32.0.9", history)
    assert lines(explanation)[:2] == ["  h1 released it from old", "  previously, h1 allocated it to old (attach)"]
    assert [step.at_ms for step in explanation.steps[:2]] == [2_000, 1_000]


def test_explanation_reports_an_unreadable_history(cluster: Cluster) -> None:
    explanation = why(cluster.hosts[0], "10.32.0.9", (), "it is damaged")
    assert "  previous holders are unknown: it is damaged" in lines(explanation)


def test_dns_name_is_explained_with_its_registrants_and_withheld_records(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    for host, last in ((h1, 1), (h3, 2)):
        address = Address(address_of("10.32.0.0") + last)
        key = f"dns/web.weave.local./c{last}/{address:x}"
        write(host, key, NameRecord(f"c{last}", "Web.weave.local.", address, -1, reason_of("dns-add"), 4_000))
    write(
        h1,
        "srv/_http._tcp.web.weave.local./c1/80",
        PortRecord("c1", "web.weave.local.", "_http._tcp", 80, 0, 0, -1, 5_000),
    )
    write(h1, "txt/web.weave.local./c1", TextRecord("c1", "web.weave.local.", ("hello",), -1, 6_000))
    cluster.settle()
    for host in (h1, h2):
        unlink(host, h3)
    cluster.settle()
    explanation = why(h2, "WEB")
    assert explanation.kind == "name"
    assert explanation.headline == "web.weave.local. resolves to 10.32.0.1; 1 withheld"
    output = lines(explanation)
    assert output[0] == "h1 registered 10.32.0.1 for c1 (dns-add)"
    assert output[1:3] == [
        "h3 registered 10.32.0.2 for c2 (dns-add)",
        "  withheld: h3 is unreachable from this host",
    ]
    assert "h1 registered the SRV record _http._tcp.web.weave.local. for port 80 of web.weave.local." in output
    assert "h1 registered the TXT record 'hello'" in output


def test_a_container_is_explained_with_its_addresses(cluster: Cluster) -> None:
    h1 = cluster.hosts[0]
    ident = "deadbeef" * 8
    record = AttachmentRecord("02:00:00:00:00:07", ("10.32.0.5/26",), "/run/netns/x", True, "attach", 7_000)
    write(h1, attachment_key(ident, "ethwe"), record)
    cluster.settle()
    for query in (ident, ident[:12]):
        explanation = why(cluster.hosts[1], query)
        assert explanation.kind == "container"
        assert explanation.headline == f"container {ident} is on h1"
        assert lines(explanation)[0] == "h1 attached it with ethwe 10.32.0.5/26 (attach)"
        assert f"10.32.0.5 is held by {ident} on h1" in lines(explanation)
        assert any("has it on ethwe, MAC 02:00:00:00:00:07" in line for line in lines(explanation))


def test_removed_container_is_explained_from_the_history(cluster: Cluster) -> None:
    keys = (attachment_key("web", "ethwe"), address_key("web", address_of("10.32.0.5")), "ip/web/odd")
    history = tuple(history_fact(cluster.hosts[0], 900 + count, 1_000, key, None) for count, key in enumerate(keys))
    explanation = why(cluster.hosts[1], "web", history)
    assert explanation.headline == "container web is no longer on the network"
    for expected in ("its interface ethwe", "its address 10.32.0.5", "ip/web/odd"):
        assert f"h1 removed {expected}" in lines(explanation)
    assert "/web/" in "".join(history_search_terms("web", past_of(cluster.hosts[1])))


def test_a_peer_is_explained_with_its_route_and_its_incarnations(cluster: Cluster) -> None:
    h1, h2, _ = cluster.hosts
    store = h2.context.store
    stream = store.stream(h1.origin)
    assert stream is not None
    first = stream.get("peer/self")
    assert first is not None
    history = (HistoryFact(1, 1_000, False, h1.origin, first),)
    for query in ("h1", h1.name):
        explanation = why(h2, query, history)
        assert explanation.headline == f"h1 ({h1.name}) is reachable"
        assert lines(explanation)[0] == "traffic is sent to it directly"
        assert "incarnation 1 was first seen by this host" in lines(explanation)
        assert lines(explanation)[-1] == "it owns 32 addresses of 10.32.0.0/26"
    assert why(h1, "h1").headline == f"h1 ({h1.name}) is this host"


def test_unknown_name_lists_what_was_searched_and_similar_names(cluster: Cluster) -> None:
    h1 = cluster.hosts[0]
    h1.allocate("website")
    cluster.settle()
    explanation = why(h1, "webside")
    assert explanation.kind == "unknown"
    assert lines(explanation) == [
        "no peer has that name (3 searched)",
        "no container has that name (1 searched); similar: website",
        "no name has that name (0 searched)",
        "no service has that name (0 searched)",
    ]


def test_service_is_explained_with_its_author_endpoints_and_former_targets(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    first = ServiceRecord("web", 1, "export", "tcp", 80, (h2.name,), ("app:80",), (), "tcp", MINUTE_MS)
    write(h1, service_key("web"), first)
    address = address_of("10.32.0.7")
    endpoint = EndpointRecord("web", "shop:80", address, 24, 8080, 3 * MINUTE_MS)
    write(h3, endpoint_key("web", "shop:80", address, 8080), endpoint)
    bound = replace(first, revision=2, targets=("shop:80",), former=("app:80",), at_ms=2 * MINUTE_MS)
    write(h2, service_key("web"), bound)
    cluster.settle()
    explanation = why(h1, "Web")
    assert explanation.kind == "service"
    assert explanation.headline == (
        "service web: port 80/tcp on h2 forwards to shop:80 (to app:80 until one of those is healthy); healthy "
        "endpoints: 1"
    )
    assert lines(explanation) == [
        "h2 defined it (service export)",
        "  h3 reports 10.32.0.7 port 8080 as a healthy endpoint for shop:80",
        "  previously, h1 had its port 80/tcp forward to app:80",
    ]
    assert service_key("web") in history_search_terms("web", past_of(h1))
    write(h2, service_key("web"), replace(bound, revision=3, kind="", targets=(), former=()))
    cluster.settle()
    assert why(h1, "web").headline == "service web was removed"


def test_invalid_facts_of_peers_do_not_break_explanations(cluster: Cluster) -> None:
    h1, h2, _ = cluster.hosts
    attached = AttachmentRecord("m", ("no address", "10.32.0.5/26"), "/n", True, "attach", -1)
    for key in ("att", "att/", "att/a", "ip/x", "dns", "dns/web", "dns/web.weave.local./c"):
        write(h1, key, attached)
    for key in ("ip", "ip/", "ip/a", "x"):
        write(h1, key + "2", AddressRecord(address_of("10.32.0.5"), 999, reason_of("w" * 500), 1 << 62))
    for key, address in (("dns3", -5), ("dns/4", 1 << 127), ("dns/web/5", 1 << 129)):
        write(h1, key, NameRecord("web", "web.weave.local.", address, -1, reason_of("dns-add"), -(1 << 62)))
    cluster.settle()
    for query in ("10.32.0.5", "web", "h1", "a", "att", "ip2", "unknown"):
        history = (history_fact(h1, 900, 1_000, "att", None), history_fact(h1, 901, 1_000, "ip", None))
        assert explain(query, past_of(h2), history).headline
    assert "-0x5" in why(h2, "web").headline


@pytest.mark.parametrize(
    "query", ["", "x" * 10_000, "\0", "10.32.0.1/99", "::", "1.2.3.4.5", "a\nb", "/", "ip/", "é" * 200]
)
def test_malformed_query_is_explained_without_an_exception(cluster: Cluster, query: str) -> None:
    h1 = cluster.hosts[0]
    assert history_search_terms(query, past_of(h1)) is not None
    assert explain(query, past_of(h1), ()).kind in ("unknown", "address")


def test_a_pod_is_explained_by_its_name(cluster: Cluster) -> None:
    host = cluster.hosts[0]
    pod = "ab" * 32
    record = AttachmentRecord("m", ("10.32.0.7/24",), "/n", False, "attach", MINUTE_MS)
    write(host, attachment_key(pod, "eth0"), record)
    write(host, workload_key(pod), WorkloadRecord("default", "web-0", "u1", ("app=web",), (), MINUTE_MS))
    cluster.settle()
    explanation = why(cluster.hosts[1], "default/web-0")
    assert (explanation.kind, explanation.headline) == ("container", f"container {pod} is on h1")
    assert "default/web-0 runs in it, with app=web" in lines(explanation)
    assert f"/{pod}/" in history_search_terms("default/web-0", past_of(host))
