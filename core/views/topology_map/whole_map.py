"""Draws the web UI's map of one `Snapshot`. The present and the past both use it, so they cannot differ in content."""

from core.facts.membership import membership_of
from core.views.departed_hosts import departed_hosts
from core.views.policy_access import AccessCache, policy_access
from core.views.snapshot import Snapshot
from core.views.topology_map.build_snapshot import draw
from core.views.topology_map.snapshot import Item, Section


def map_of(snapshot: Snapshot, cache: AccessCache | None = None) -> dict[str, Section]:
    """Return the sections of `draw`, and the section `departed`. O(all facts).

    That section has the hosts that the map omits, because a service, an event or a URL may still name one. Its fields
    are `nickname`, `state`, such as `left` or `removed`, and `about`, which completes a sentence about the host.

    A caller that draws the same agent's map repeatedly passes a `cache`.
    """
    access = policy_access(snapshot) if cache is None else cache.of(snapshot)
    sections = draw(snapshot.status, snapshot.facts, snapshot.problems, snapshot.projects, access)
    return {**sections, "departed": _departed(snapshot)}


def _departed(snapshot: Snapshot) -> Section:
    section: dict[str, Item] = {}
    for peer, nickname in departed_hosts(snapshot.status, snapshot.facts).items():
        membership = membership_of(snapshot.context, peer)
        if membership.has_departed or membership.is_excluded:
            state, about = membership.name.lower().replace("_", " "), membership.value
        else:
            state, about = "absent", "is not connected, and has no addresses or containers"
        section[peer] = {"nickname": nickname, "state": state, "about": about}
    return section
