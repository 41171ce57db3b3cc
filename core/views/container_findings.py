"""Finds mistakes in how Docker containers are run, for `weave doctor` and `weave policy apply`."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from core.containers.description import STOPPED
from core.containers.index import all_containers
from core.containers.shared_labels import NO_ROOM, TOO_LARGE, WHY_NOT_SHARED
from core.facts.index import FactIndex
from core.facts.keys import peer_key
from core.facts.types import PeerRecord
from core.health.diagnostic import WARNING, Finding
from core.ordered_set import OrderedSet
from core.policy.bypass import REMEDY, networks_text, selected_with_bypass
from core.policy.compiler import Tables
from core.types import PeerName

NAMES_MAX = 10
"""The number of containers or hosts that a finding names."""


def split_volumes(facts: FactIndex, reached: Collection[PeerName]) -> Iterator[Finding]:
    """Yield the Compose services with a named volume that run on several reachable hosts. O(containers)."""
    hosts: dict[tuple[str, str], OrderedSet[PeerName]] = {}
    for peer, _, record in all_containers(facts):
        if record.has_volume and record.service and record.state != STOPPED and peer in reached:
            hosts.setdefault((record.project, record.service), OrderedSet()).add(peer)
    for (project, service), peers in sorted(hosts.items()):
        if len(peers) > 1:
            result = (
                f"service {service} of the Compose project {project} has a named volume and runs on several hosts "
                f"({_listed([_nickname(facts, peer) for peer in peers])}): each has its own data, and the name "
                f"{service} resolves to all"
            )
            advice = (
                f"unless that is intended, run 'docker compose rm --stop {service}' on the other hosts, and set "
                "'scale: 0' for the service in their override files"
            )
            yield Finding(WARNING, "containers", result, advice)


def policy_bypasses(facts: FactIndex, tables: Tables) -> Iterator[Finding]:
    """Yield one finding for all containers that a policy selects, but that have another interface. O(containers)."""
    containers = [
        f"{record.name} on {_nickname(facts, peer)} ({networks_text(record)})"
        for peer, record in selected_with_bypass(facts, tables)
    ]
    if containers:
        result = (
            "policies do not cover a container's second interface, which carries its traffic to the outside, its "
            f"published ports and traffic from its neighbours there. These selected containers have one: "
            f"{_listed(containers)}"
        )
        yield Finding(WARNING, "policy", result, REMEDY)


def unpublished(names: tuple[str, ...]) -> Iterator[Finding]:
    """Yield a finding for this host's containers whose state does not fit into its stream."""
    if names:
        result = f"this host has no room to publish the state of {_listed(list(names))}, so they always count as ready"
        yield Finding(WARNING, "containers", result, "remove stopped containers, or spread containers over more hosts")


def unshared_labels(facts: FactIndex) -> Iterator[Finding]:
    """Yield the containers of all hosts whose labels should be shared, but do not fit. O(containers)."""
    for peer, _, record in all_containers(facts):
        if record.sharing in (TOO_LARGE, NO_ROOM):
            why, _, advice = WHY_NOT_SHARED[record.sharing].partition("; ")
            result = f"{record.name} on {_nickname(facts, peer)} is not listed for reverse proxies: {why}"
            yield Finding(WARNING, "discovery", result, advice)


def _nickname(facts: FactIndex, peer: PeerName) -> str:
    record = facts.get(peer, peer_key(), PeerRecord)
    return record.nickname if record is not None and record.nickname else peer


def _listed(names: list[str]) -> str:
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return ", ".join(sorted(names)[:NAMES_MAX]) + more
