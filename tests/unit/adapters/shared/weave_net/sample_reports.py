"""Reports of Weave Net's routers in small networks."""

from collections.abc import Sequence
from typing import Any

from adapters.shared.weave_net.report import GATEWAY_NICKNAME

GATEWAY = "gateway"


def document(me: str, *links: str, ring: Sequence[tuple[str, int, str]] = (), port: int = 6783) -> dict[str, Any]:
    """Return a report. A link `a-b` was dialled by `a`, and a ring entry is a token, a size and an owner."""
    peers: dict[str, list[object]] = {me: []}
    for dialler, acceptor in (link.split("-") for link in links):
        for source, target in ((dialler, acceptor), (acceptor, dialler)):
            connection = {"Name": target, "Address": f"127.0.0.1:{port}", "Outbound": source == dialler}
            peers.setdefault(source, []).append({**connection, "Established": True})
    topology = [
        {"Name": name, "NickName": GATEWAY_NICKNAME if name.startswith(GATEWAY) else name, "Connections": connections}
        for name, connections in peers.items()
    ]
    entries = [{"Token": token, "Size": size, "Peer": peer} for token, size, peer in ring]
    return {
        "Router": {"Name": me, "NickName": me, "Port": port, "Peers": topology},
        "IPAM": {"Range": "10.32.0.0/24", "Entries": entries},
    }
