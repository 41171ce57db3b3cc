"""Tests that policies match pods on nodes that still run Weave Net, which are known only from the API server."""

from core.events import PolicyExplain, RemotePod, RemotePodsListed
from tests.unit.core.policy.policy_host import WEB_FROM_API, PolicyHost

ADDRESS = "10.32.0.77"


def list_remote_pods(host: PolicyHost, *pods: RemotePod, removed: tuple[str, ...] = ()) -> None:
    host.process(host.book.happens(RemotePodsListed("", pods, removed)))
    host.settle()


def test_selectors_follow_the_labels_of_a_remote_pod() -> None:
    host = PolicyHost()
    host.attach_with_labels("web", "app=web")
    list_remote_pods(host, RemotePod(ADDRESS, "default", ("app=api",)))
    host.apply_policies(WEB_FROM_API)
    assert host.allows_ingress("web", ADDRESS, 80)
    assert host.run_command(PolicyExplain(ADDRESS, "default/web", "80")).startswith("allowed")
    list_remote_pods(host, RemotePod(ADDRESS, "other", ("app=api",)))
    assert not host.allows_ingress("web", ADDRESS, 80)
    list_remote_pods(host, RemotePod(ADDRESS, "default", ("app=api",)))
    assert host.allows_ingress("web", ADDRESS, 80)
    list_remote_pods(host, removed=(ADDRESS,))
    assert not host.allows_ingress("web", ADDRESS, 80)


def test_a_published_container_takes_precedence_over_a_stale_pod() -> None:
    host = PolicyHost()
    host.attach_with_labels("web", "app=web")
    host.apply_policies(WEB_FROM_API)
    host.learn_remote("successor", ADDRESS, "app=stranger")
    list_remote_pods(host, RemotePod(ADDRESS, "default", ("app=api",)))
    assert not host.allows_ingress("web", ADDRESS, 80)
    host.learn_remote("successor", ADDRESS, "app=api")
    list_remote_pods(host, removed=(ADDRESS,))
    assert host.allows_ingress("web", ADDRESS, 80)
