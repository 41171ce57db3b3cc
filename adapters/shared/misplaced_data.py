"""Finds the running containers that `core.compose.start_rule` would stop, from the routes of the previous release.

It belongs to `upgrade_check`, and so uses only the standard library.
"""

from collections.abc import Iterator, Sequence
from typing import Any

Item = dict[str, Any]  # JSON of `/hosts`, `/projects` and `/projects/data`
NOT_RUNNING = ("stopped", "completed")
UNPLACED = "is not placed on this host"
MAY_HAVE_DATA = f"{UNPLACED}, and may have data"
"""The previous release does not report a directory outside the project."""


def endangered(me: Item, services: Sequence[Item], claims: Sequence[Item]) -> Iterator[tuple[str, str]]:
    """Yield the name of each such container of this host, with the reason."""
    for service in services:
        key = service["Project"], service["Service"]
        own_claims = [claim for claim in claims if (claim["Project"], claim["Service"]) == key and not claim["Ended"]]
        for container in service["Containers"]:
            is_running_here = container["Peer"] == me["Name"] and container["State"] not in NOT_RUNNING
            if is_running_here and (why := _why(me, service, container, own_claims)):
                yield container["Name"], why


def _why(me: Item, service: Item, container: Item, claims: Sequence[Item]) -> str:
    own = next((claim for claim in claims if claim["Peer"] == me["Name"]), None)
    others = [claim for claim in claims if claim["InForce"] and claim is not own]
    if own is None:
        if me["NickName"] not in service["MisplacedOn"]:
            return ""
        return UNPLACED if container["HasData"] or others else MAY_HAVE_DATA
    if own["Missing"]:
        return f"lacks the data that was in {', '.join(own['Missing'])}"
    takers = [claim["Host"] for claim in others if set(claim["Named"]) & set(own["Named"])]
    return f"has moved to {', '.join(takers)}" if takers and own["HasData"] and not own["InForce"] else ""
