"""Tests that policies match pods on nodes that still run Weave Net, which are known only from the API server."""

from __future__ import annotations

from core.events import PolicyExplain, RemotePod, RemotePodsListed
from tests.unit.core.policy.test_enforcement import WEB_FROM_API, Town

ADDRESS = "10.32.0.77"


def listed(host: Town, *pods: RemotePod, removed: tuple[str, ...] = ()) -> None:
    host.take(host.book.happens(RemotePodsListed("", pods, removed)))
    host.settle()


def test_selectors_follow_the_labels_of_a_remote_pod() -> None:
    host = Town()
    host.runs_as("web", "app=web")
    listed(host, RemotePod(ADDRESS, "default", ("app=api",)))
    host.applies(WEB_FROM_API)
    assert host.lets_in("web", ADDRESS, 80)
    assert host.says(PolicyExplain(ADDRESS, "default/web", "80")).startswith("allowed")
    listed(host, RemotePod(ADDRESS, "other", ("app=api",)))
    assert not host.lets_in("web", ADDRESS, 80)
    listed(host, RemotePod(ADDRESS, "default", ("app=api",)))
    assert host.lets_in("web", ADDRESS, 80)
    listed(host, removed=(ADDRESS,))
    assert not host.lets_in("web", ADDRESS, 80)


def test_a_published_container_takes_precedence_over_a_stale_pod() -> None:
    host = Town()
    host.runs_as("web", "app=web")
    host.applies(WEB_FROM_API)
    host.hears_of("successor", ADDRESS, "app=stranger")
    listed(host, RemotePod(ADDRESS, "default", ("app=api",)))
    assert not host.lets_in("web", ADDRESS, 80)
    host.hears_of("successor", ADDRESS, "app=api")
    listed(host, removed=(ADDRESS,))
    assert host.lets_in("web", ADDRESS, 80)
