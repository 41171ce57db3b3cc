"""Tests the explanations of `weave why`, using records that real IP allocators wrote."""

import pytest

from core.events import RemovePeers
from core.facts.keys import address_key, attachment_key, link_key, workload_key
from core.facts.types import (
    AttachmentRecord,
    LinkRecord,
    WorkloadRecord,
)
from core.types import address_of
from core.views.why.explain import explain, history_search_terms
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import MINUTE_MS, history_fact, lines, past_of, why, write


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


def test_explanation_reports_an_unreadable_history(cluster: Cluster) -> None:
    explanation = why(cluster.hosts[0], "10.32.0.9", (), "it is damaged")
    assert "  previous holders are unknown: it is damaged" in lines(explanation)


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


def test_unknown_name_lists_what_was_searched_and_similar_names(cluster: Cluster) -> None:
    h1 = cluster.hosts[0]
    h1.allocate("website")
    cluster.settle()
    explanation = why(h1, "webside")
    assert explanation.kind == "unknown"
    assert lines(explanation) == [
        "no peer has that name (3 searched)",
        "no container has that name (1 searched); similar: website",
        "no DNS record has that name (0 searched)",
        "no service has that name (0 searched)",
        "no project or network has that name (0 searched)",
        "no policy has that name (0 searched)",
    ]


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
