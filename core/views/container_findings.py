"""Finds mistakes in how Docker containers are run, for the list of problems and `weave policy apply`."""

import shlex
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from core.containers.description import STOPPED, UNHEALTHY
from core.containers.images import UNNAMED
from core.containers.index import HostContainer, all_containers, is_stranded
from core.containers.shared_labels import NO_ROOM, SHARED, TOO_LARGE, UNLABELLED, WHY_NOT_SHARED
from core.defaults import COMPOSE_PREFIX
from core.facts.index import FactIndex
from core.facts.keys import labels_key, peer_key
from core.facts.types import ContainerRecord, LabelsRecord, PeerRecord
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.ordered_set import OrderedSet
from core.policy.bypass import ONLY_BRIDGES, networks_text, remedy, selected_with_bypass
from core.policy.compiler import Tables
from core.types import PeerName
from core.wording.lists import abridged_set

IMAGE, LABEL = "image", "label"
Trait = tuple[str, str, str]
"""`IMAGE` or `LABEL`, a key and a value."""


def unhealthy_containers(facts: FactIndex, reached: Collection[PeerName]) -> Iterator[ReportedProblem]:
    """Yield the containers on reachable hosts that are in a crash loop, or unhealthy. O(containers)."""
    for peer, _, record in all_containers(facts):
        if (record.is_crash_looping or record.state == UNHEALTHY) and peer in reached:
            host = nickname(facts, peer)
            advice = f"on {host}, see 'docker logs {shlex.quote(record.name)}'"
            if record.is_crash_looping:
                status = f" with status {record.exit_code}" if record.exit_code else ""
                kind, state = Problem.CONTAINER_CRASH_LOOP, f"in a crash loop: it exits{status} soon after each restart"
            elif is_stranded(record):
                kind = Problem.CONTAINER_UNHEALTHY
                state = "unhealthy: it has had no network since the container whose network it shares has exited"
                advice = (
                    f"on {host}, once that container runs again, run 'docker restart {shlex.quote(record.name)}'; "
                    "if it was recreated, recreate this one too"
                )
            else:
                kind, state = Problem.CONTAINER_UNHEALTHY, "unhealthy: it fails its health check"
                advice += ", and the check's output under Health in 'docker inspect'"
            problem = warning(kind, "containers", f"{record.name} on {host} is {state}", advice, subject=record.name)
            yield replace(problem, peer=peer)


def differing_containers(facts: FactIndex, reached: Collection[PeerName]) -> Iterator[ReportedProblem]:
    """Yield the containers outside Compose that reverse proxies merge by their name, but that differ. O(containers)."""
    by_name: dict[str, list[HostContainer]] = {}
    for peer, ident, record in all_containers(facts):
        if record.sharing == SHARED and not record.project and record.state != STOPPED and peer in reached:
            by_name.setdefault(record.service or record.name, []).append((peer, ident, record))
    for _, copies in sorted(by_name.items()):
        yield from differing_copies(facts, copies)


def differing_copies(facts: FactIndex, copies: Sequence[HostContainer]) -> Iterator[ReportedProblem]:
    """Yield a problem if the image or the shared labels of running containers that count as one differ by host."""
    hosts: dict[PeerName, OrderedSet[Trait]] = {}
    for peer, ident, record in copies:
        # Only running containers have an image.
        if record.image:
            traits = _traits(record, facts.get(peer, labels_key(ident), LabelsRecord))
            hosts.setdefault(peer, OrderedSet()).add_all(traits)
    if len(hosts) < 2 or not (differences := _differences(list(hosts.values()))):
        return
    first = copies[0][2]
    project, name = first.project, first.service or first.name
    subject = f"service {name} of the Compose project {project}" if project else f"container {name}"
    result = (
        f"{subject} differs between hosts ({hosts_text(facts, hosts)}) in {differences}, but DNS and reverse proxies "
        "treat it as one"
    )
    advice = (
        f"if these are unrelated, give each {'project' if project else 'container'} its own name; "
        "otherwise update all hosts, because Traefik answers 404 for a router that has two definitions"
    )
    yield warning(Problem.REPLICAS_DIFFER, "containers", result, advice, subject=f"{project}/{name}".removeprefix("/"))


def policy_bypasses(facts: FactIndex, tables: Tables) -> Iterator[ReportedProblem]:
    """Yield the findings for the paths into and out of containers that escape their policies. O(containers)."""
    selected = list(selected_with_bypass(facts, tables))
    containers = [
        f"{record.name} on {nickname(facts, peer)} ({networks_text(names)})" for peer, record, names in selected
    ]
    if containers:
        result = f"{ONLY_BRIDGES}. These selected containers have another interface: {abridged_set(containers)}"
        advice = remedy(record for _, record, _ in selected)
        yield warning(Problem.POLICY_BYPASS, "policy", result, advice)


def unpublished(names: tuple[str, ...]) -> Iterator[ReportedProblem]:
    """Yield a finding for this host's containers whose state does not fit into its stream."""
    if names:
        result = f"this host has no room to publish the state of {abridged_set(names)}, so they always count as ready"
        advice = "remove stopped containers, or spread containers over more hosts"
        yield warning(Problem.CONTAINER_UNPUBLISHED, "containers", result, advice)


def unshared_labels(facts: FactIndex) -> Iterator[ReportedProblem]:
    """Yield the containers of all hosts whose labels should be shared, but do not fit. O(containers)."""
    for peer, _, record in all_containers(facts):
        if record.sharing in (TOO_LARGE, NO_ROOM):
            why, _, advice = WHY_NOT_SHARED[record.sharing].partition("; ")
            result = f"{record.name} on {nickname(facts, peer)} is not listed for reverse proxies: {why}"
            yield warning(Problem.LABELS_NOT_SHARED, "discovery", result, advice, subject=record.name)


def nickname(facts: FactIndex, peer: PeerName) -> str:
    """Name a host for a message."""
    record = facts.get(peer, peer_key(), PeerRecord)
    return record.nickname if record is not None and record.nickname else peer


def hosts_text(facts: FactIndex, peers: Iterable[PeerName]) -> str:
    """Name hosts for a message."""
    return abridged_set(nickname(facts, peer) for peer in peers)


def _traits(record: ContainerRecord, shared: LabelsRecord | None) -> Iterator[Trait]:
    """Yield what replicas should have in common, as far as it is known."""
    if record.image != UNNAMED:
        yield IMAGE, "", record.image
    if record.sharing in (SHARED, UNLABELLED):
        yield LABEL, "", ""
        labels = () if shared is None else zip(shared.keys, shared.values, strict=False)
        # Compose's own labels number the replicas.
        yield from ((LABEL, key, value) for key, value in labels if not key.startswith(COMPOSE_PREFIX))


def _differences(hosts: list[OrderedSet[Trait]]) -> str:
    """Name the traits that only some hosts have, without their values. A host without any of a kind is left out."""
    keys: dict[str, OrderedSet[str]] = {}
    for kind in (IMAGE, LABEL):
        known = [traits for traits in hosts if any(trait[0] == kind for trait in traits)]
        partial = (trait for traits in known for trait in traits if not all(trait in other for other in known))
        keys[kind] = OrderedSet(key for trait_kind, key, _ in partial if trait_kind == kind)
    labels = abridged_set(map(ascii, keys[LABEL]))
    return " and ".join(filter(None, ("its image" if keys[IMAGE] else "", labels and f"the labels {labels}")))
