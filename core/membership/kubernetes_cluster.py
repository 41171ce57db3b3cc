"""Decides whether a Kubernetes node has joined another cluster, and what it remembers of the previous one.

`adapters/agent/kubernetes/cluster_change.py` reads the identities, and discards the node's state.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace

from core.types import PeerName
from crdt.fact import Origin


@dataclass(frozen=True, slots=True)
class ClusterMembership:
    """The cluster to which a node's journal belongs. It is saved beside the journal, under these field names."""

    cluster: str
    """The identity of the cluster."""
    server: str = ""
    """The fingerprint of its API server's URL and CA; empty if unknown."""
    former_peers: tuple[Origin, ...] = ()
    """The agents of the cluster before that."""

    def has_moved_to(self, cluster: str) -> bool:
        """Return whether the journal belongs to another cluster than the one that the API server reports."""
        return cluster != self.cluster

    def is_same_server(self, server: str) -> bool:
        """Return whether a node may assume that its cluster is unchanged while this API server does not respond."""
        return self.server in ("", server)

    def leaving(self, origins: Iterable[Origin], me: PeerName) -> ClusterMembership:
        """Remember the agents in the journal as former peers. After an interrupted move, it may be gone already."""
        peers = tuple(origin for origin in origins if origin.peer != me)
        return replace(self, former_peers=peers or self.former_peers)

    def joined(self, cluster: str, server: str) -> ClusterMembership:
        """Return the membership in a cluster, which keeps the former peers."""
        return replace(self, cluster=cluster, server=server)
