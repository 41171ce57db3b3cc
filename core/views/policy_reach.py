"""Limits the containers that a policy is shown to admit to those that share a network with one that it selects.

A rule matches containers by their labels, but a policy never connects two networks.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace

from core.context import Context
from core.policy.equivalence_classes import WorkloadId
from core.policy.status import OnePolicy, PolicyStatus
from core.views.why.known_containers import known_containers

Links = Mapping[WorkloadId, Sequence[Hashable]]


def within_networks(status: PolicyStatus, context: Context) -> PolicyStatus:
    """Return the status without the sources and destinations that `weave why` calls unreachable. O(containers)."""
    if not any(policy.receives_from or policy.sends_to for policy in status.policies):
        return status
    links: Links = {
        (container.peer, identity): container.overlay_links
        for container in known_containers(context)
        for identity in container.identities
    }
    return replace(status, policies=tuple(_limited(policy, links) for policy in status.policies))


def _limited(policy: OnePolicy, links: Links) -> OnePolicy:
    own_links = {link for key in policy.selects or () for link in links.get(key, ())}
    if not own_links:
        # Nothing is known about the networks of its containers, as when none of them runs.
        return policy

    def near(keys: tuple[WorkloadId, ...] | None) -> tuple[WorkloadId, ...] | None:
        if keys is None:
            return None
        return tuple(key for key in keys if not links.get(key) or not own_links.isdisjoint(links[key]))

    return replace(policy, receives_from=near(policy.receives_from), sends_to=near(policy.sends_to))
