"""Property tests: later events do not affect the views of a snapshot, and neither do the caches of earlier views."""

from collections.abc import Callable

from hypothesis import example, given, settings
from hypothesis import strategies as st

from core.events import ContainerGone, NameAdd, PolicyRemove
from core.types import Instant
from core.views.hosts import hosts
from core.views.snapshot import Snapshot
from core.views.topology_map.build_snapshot import draw
from core.views.why.connection import explain_connection
from tests.unit.core.policy.policy_host import WEB_FROM_API, PolicyHost, policy

AT = Instant(0, 0)
FAR, OUTSIDE = "10.32.0.77", "192.0.2.1"
FROM_OUTSIDE = policy("outside", {"podSelector": {}, "ingress": [{"from": [{"ipBlock": {"cidr": f"{OUTSIDE}/32"}}]}]})
CHANGES: dict[str, Callable[[PolicyHost], object]] = {
    "attach": lambda host: host.attach_with_labels("web", "app=web"),
    "remote container": lambda host: host.learn_remote("far", FAR, "app=api"),
    "policies": lambda host: host.apply_policies(WEB_FROM_API, FROM_OUTSIDE),
    "name": lambda host: host.run_command(NameAdd("web", "shop.weave.local", ())),
    "other labels": lambda host: host.learn_remote("far", FAR, "app=other"),
    "same address": lambda host: host.learn_remote("another", FAR, "app=api"),
    "remove policies": lambda host: host.run_command(PolicyRemove(("default/web-from-api", "default/outside"), "anna")),
    "remove container": lambda host: host.process(host.book.happens(ContainerGone("web"))),
}
histories = st.lists(st.sampled_from(tuple(CHANGES)), min_size=3, max_size=10)


def views(snapshot: Snapshot) -> list[str]:
    """Return them as text, which shares nothing with the replica."""
    status, facts = snapshot.status, snapshot.facts
    ends = ((FAR, "web"), (OUTSIDE, "web"), (FAR, "shop"))
    explanations = [explain_connection(snapshot, source, target, "80") for source, target in ends]
    topology = draw(status, facts, snapshot.problems, snapshot.projects)
    return list(map(repr, (status, hosts(status, facts), topology, snapshot.context.store.have(), *explanations)))


@given(histories)
@example(list(CHANGES))
@settings(max_examples=10, deadline=None)
def test_snapshot_that_is_read_after_changes_shows_the_state_before_them(history: list[str]) -> None:
    host, unread, expected = PolicyHost(), [], []
    for change in history:
        unread.append(host.book.replica.snapshot(AT))
        expected.append(views(host.book.replica.snapshot(AT)))
        CHANGES[change](host)
    assert list(map(views, unread)) == expected


@given(histories)
@example(list(CHANGES)[:4])
@settings(max_examples=10, deadline=None)
def test_host_that_was_watched_has_the_same_views_as_one_with_empty_caches(history: list[str]) -> None:
    watched, unwatched = PolicyHost(), PolicyHost()
    for change in history:
        views(watched.book.replica.snapshot(AT))
        for host in (watched, unwatched):
            CHANGES[change](host)
    assert views(watched.book.replica.snapshot(AT)) == views(unwatched.book.replica.snapshot(AT))
