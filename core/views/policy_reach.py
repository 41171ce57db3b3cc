"""Limits the containers that a policy is shown to admit to those that share a network with one that it selects.

A rule matches containers by their labels, but a policy never connects two networks.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from core.context import Context
from core.policy.equivalence_classes import WorkloadId
from core.policy.status import OnePolicy, PolicyStatus
from core.views.paths.known_containers import KnownContainer, Neighbourhood, known_containers


def within_networks(status: PolicyStatus, context: Context) -> PolicyStatus:
    """Return the status without the sources and destinations that `weave why` calls unreachable. O(containers)."""
    if not any(policy.receives_from or policy.sends_to for policy in status.policies):
        return status
    containers: dict[WorkloadId, KnownContainer] = {
        (container.peer, identity): container
        for container in known_containers(context)
        for identity in container.identities
    }
    return replace(status, policies=tuple(_limited(policy, containers) for policy in status.policies))


def _limited(policy: OnePolicy, containers: Mapping[WorkloadId, KnownContainer]) -> OnePolicy:
    neighbourhood = Neighbourhood(containers[key] for key in policy.selects or () if key in containers)

    def near(keys: tuple[WorkloadId, ...] | None) -> tuple[WorkloadId, ...] | None:
        if keys is None:
            return None
        return tuple(key for key in keys if key not in containers or not neighbourhood.excludes(containers[key]))

    return replace(policy, receives_from=near(policy.receives_from), sends_to=near(policy.sends_to))
