"""Hides the hosts that have left or were removed, so that every view agrees with `weave ls`.

The facts of such a host are kept until it is purged, about a day later. Views that explain the past still use them.
"""

from dataclasses import replace

from core.facts.index import FactIndex
from core.types import PeerName
from core.views.containers import host_states
from core.views.status import Status


def departed_hosts(status: Status, facts: FactIndex) -> dict[PeerName, str]:
    """Return the nickname of each host that `weave ls` omits. O(hosts).

    A host that is still joining is not listed there either, but its control connection tells it apart.
    """
    listed = host_states(status, facts)
    connected = {line.peer for line in status.mesh.connections if line.state != "failed"}
    unlisted = (host for host in status.mesh.peers if host.peer not in listed)
    return {host.peer: host.nickname for host in unlisted if host.peer not in connected}


def without_departed(status: Status, facts: FactIndex) -> Status:
    """Return the status without the departed hosts, the links to them, and their DNS records. O(links and names)."""
    departed = departed_hosts(status, facts)
    if not departed:
        return status
    peers = tuple(
        replace(host, links=tuple(link for link in host.links if link.peer not in departed))
        for host in status.mesh.peers
        if host.peer not in departed
    )
    names = tuple(entry for entry in status.names if entry.peer not in departed or entry.is_served)
    return replace(status, mesh=replace(status.mesh, peers=peers), names=names)
