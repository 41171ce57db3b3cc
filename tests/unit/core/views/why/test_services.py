"""Tests how `weave why` explains a service."""

from dataclasses import replace

from core.facts.keys import attachment_key, endpoint_key, joined_key, link_key, service_key
from core.facts.types import (
    AttachmentRecord,
    EndpointRecord,
    JoinedRecord,
    LinkRecord,
    ServiceRecord,
)
from core.kernel.plan import EXPOSED
from core.types import address_of
from core.views.why.explain import history_search_terms
from tests.laws.ipam_cluster import Cluster
from tests.unit.core.views.why.explanations import MINUTE_MS, lines, past_of, why, write


def test_service_is_explained_with_its_author_endpoints_and_former_targets(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    first = ServiceRecord("web", 1, "export", "tcp", 80, (h2.name,), ("app:80",), (), "tcp", MINUTE_MS)
    write(h1, service_key("web"), first)
    bridge = AttachmentRecord("02:00:00:00:00:02", ("10.32.0.2/24",), "", False, "expose", MINUTE_MS)
    write(h2, attachment_key(*EXPOSED), bridge)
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


def test_service_on_a_named_network_is_explained_with_its_project_and_the_hosts_addresses(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    service = ServiceRecord("web", 1, "export", "tcp", 80, (), ("app:80",), (), "tcp", 7, "proxy", ("app:80 shop",))
    write(h1, service_key("web"), service)
    write(h2, joined_key("proxy"), JoinedRecord("proxy", "10.61.220.16/22", False, ""))
    write(h3, joined_key("proxy"), JoinedRecord("proxy", "", False, "all slots are in use"))
    cluster.settle()
    explanation = why(h1, "web")
    assert explanation.headline.startswith("service web on the network proxy: port 80/tcp")
    assert lines(explanation)[2:] == [
        "  app:80 selects only containers of the project shop",
        "  h2 has the address 10.61.220.16/22 in proxy",
        "  h3 cannot join the network: all slots are in use",
    ]


def test_endpoint_on_a_host_without_a_route_does_not_count(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    address = address_of("10.32.0.7")
    write(h1, service_key("web"), ServiceRecord("web", 1, "export", "tcp", 80, (), ("app:80",), (), "tcp", MINUTE_MS))
    write(h3, endpoint_key("web", "app:80", address, 80), EndpointRecord("web", "app:80", address, 24, 80, MINUTE_MS))
    for host in (h1, h2):
        write(host, link_key(h3.name), LinkRecord("10.0.0.1:6783", True, False, ""))
    cluster.settle()
    explanation = why(h1, "web")
    assert explanation.headline.endswith("healthy endpoints: 0")
    assert "h3" in lines(explanation)[0]
    assert "  the endpoint 10.32.0.7 port 80 on h3 is not healthy: its host is unreachable" in lines(explanation)


def test_losing_version_of_a_conflict_is_shown_as_its_writers_command(cluster: Cluster) -> None:
    h1, h2, h3 = cluster.hosts
    losing = ServiceRecord("db", 5, "import", "tcp", 99, (h1.name,), ("nas:5432",), (), "none", 7, "shop", seen=(0, 5))
    write(h3, service_key("db"), replace(losing, writer=h1.name))
    write(h2, service_key("db"), replace(losing, revision=6, seen=(0, 6), port=98))
    cluster.settle()
    command = "weave service import db nas:5432 --port 99/tcp --on h1 --check none --network shop"
    assert lines(why(h1, "db"))[1:] == [
        "h2 defined it (service import)",
        f"  h1 concurrently ran '{command}', which is not in force",
    ]
