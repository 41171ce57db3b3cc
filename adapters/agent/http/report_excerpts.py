"""Renders the peers, pending requests and alarms as JSON, for clients that do not need the full status report.

`adapters/shared/agent_queries.py` has the paths and the response types.
"""

import json

from adapters.shared.agent_queries import Link, Peer, Peers, Waiting
from core.views.problem_list import alarms
from core.views.status import Status


def peers_json(status: Status) -> str:
    """Return the response of `/peers`. O(peers), because the links of other peers are omitted."""
    mesh, config = status.mesh, status.config
    peers = [Peer(Name=peer.peer, NickName=peer.nickname, Connections=[]) for peer in mesh.peers]
    for own, entry in zip(mesh.peers[:1], peers, strict=False):
        entry["Connections"] = [
            Link(Name=link.peer, NickName=link.nickname, Address=link.address, Established=link.established)
            for link in own.links
        ]
    # `weave upgrade` of any version waits for these to return. A punched one is slow to, and a downgrade ends it.
    ordinary = [conn for conn in mesh.connections if not conn.is_punched]
    excerpt: Peers = {
        "Version": config.version,
        "Router": {
            "Name": config.peer,
            "Encryption": config.has_password,
            "Targets": list(mesh.targets),
            "Connections": [{"Address": conn.address, "State": conn.state} for conn in ordinary],
            "Peers": peers,
        },
        "Weavenet": {
            "InSync": mesh.in_sync,
            "Versions": {peer.peer: peer.version for peer in mesh.peers if peer.is_reachable},
        },
    }
    return json.dumps(excerpt)


def waiting_json(status: Status) -> str:
    """Return the response of `/waiting`."""
    pending = () if status.ipam is None else status.ipam.pending
    waiting: Waiting = {
        "InSync": status.mesh.in_sync,
        "Disk": status.disk or "ok",
        "PendingReasons": [{"Ident": item.ident, "Why": item.why, "Obstacle": item.obstacle.value} for item in pending],
        "Attachments": [
            {"Container": item.container, "Interface": item.ifname, "Up": False, "WaitsFor": item.waits_for}
            for item in status.attachments
            if not item.is_up
        ],
    }
    return json.dumps({"Weavenet": waiting})


def alarms_json(status: Status) -> str:
    """Return the response of `/alarms`."""
    return json.dumps({"Weavenet": {"Alarms": list(alarms(status))}})
