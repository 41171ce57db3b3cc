"""Finds from containers alone that a Compose project has silently stopped being one application.

This is all that is known about a project without a declaration. It also covers what no declaration can: external
networks, other projects, and hosts that cannot declare.
"""

import shlex
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import pairwise

from core.containers.index import local_containers
from core.defaults import IFNAME, REPLICATED_LABEL
from core.facts.index import FactIndex
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, LocalContainerRecord
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.networks.advice import replace_bridge
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.container_findings import differing_copies, hosts_text
from core.views.projects.replicas import HostStates, ServiceReplica, is_reached
from core.wording.lists import abridged_set

Members = Sequence[tuple[PeerName, LocalContainerRecord]]
Replicas = Mapping[str, Sequence[ServiceReplica]]
"""The containers of one project, by service."""


def split_volume(facts: FactIndex, with_data: Sequence[ServiceReplica]) -> Iterator[ReportedProblem]:
    """Yield a problem if the replicas of one service that have data run on several reachable hosts by accident."""
    serving = [replica for replica in with_data if replica.is_serving and replica.record is not None]
    peers = dict.fromkeys(replica.peer for replica in serving)
    if len(peers) < 2 or all(replica.is_replicated for replica in serving):
        return
    project, service = serving[0].project, serving[0].service
    result = (
        f"service {service} of the Compose project {project} has local data and runs on several hosts "
        f"({hosts_text(facts, peers)}): each has its own data, and the name {service} resolves to all"
    )
    advice = (
        f"on each of them, place it with 'weave compose-up HOST={shlex.quote(service)} ...', where HOST has "
        f"the right data; if replicas are intended, name all their hosts, or set the label {REPLICATED_LABEL}=true"
    )
    yield warning(Problem.VOLUME_SPLIT, "containers", result, advice, subject=f"{project}/{service}")


def differing_service(facts: FactIndex, replicas: Sequence[ServiceReplica]) -> Iterator[ReportedProblem]:
    """Yield a problem if the image or the shared labels of one service differ between reachable hosts."""
    copies = [(it.peer, it.ident, it.record) for it in replicas if it.is_serving and it.record is not None]
    if copies:
        yield from differing_copies(facts, copies)


def missing_dependencies(replicas: Replicas, domain: str) -> dict[str, str]:
    """Return the services of a project that a running container depends on, but that have no container.

    The values are the dependent services.
    """
    present = {service.lower() for service in replicas}
    return {
        needed: replica.service
        for own in replicas.values()
        for replica in own
        if replica.needs and replica.record
        for needed in replica.dependencies(domain)
        if needed not in present
    }


def service_in_other_project(project: str, service: str, others: Collection[str]) -> ReportedProblem:
    """Return the problem of a missing dependency that other projects have."""
    result = (
        f"the Compose project {project} depends on the service {service}, which exists only in another "
        f"project ({abridged_set(others)}), so that name does not resolve for {project}"
    )
    advice = (
        f"start {service} in {project} with 'weave compose-up'; or, if these are one application, set the same "
        "'name:' in its Compose file on all hosts. Keep the name that has the data: volumes are named after it"
    )
    return warning(Problem.SERVICE_IN_OTHER_PROJECT, "containers", result, advice, subject=f"{project}/{service}")


def local_bridges(
    facts: FactIndex, states: HostStates, replicas: Iterable[ServiceReplica], declared: Collection[str]
) -> Iterator[ReportedProblem]:
    """Yield the bridges of reachable hosts that were meant to span hosts, except the networks in `declared`."""
    bridges: dict[str, list[tuple[PeerName, LocalContainerRecord]]] = {}
    for peer, record in local_containers(facts):
        for bridge in record.bridges if is_reached(states, peer) else ():
            if bridge not in declared:
                bridges.setdefault(bridge, []).append((peer, record))
    if not bridges:
        return
    spanning: dict[str, OrderedSet[PeerName]] = {}
    for peer, _, attachment in facts.all(AttachmentRecord):
        if attachment.network in bridges and is_reached(states, peer):
            spanning.setdefault(attachment.network, OrderedSet()).add(peer)
    spread = _projects_on_named_networks(facts, replicas)
    for bridge, members in sorted(bridges.items()):
        if bridge in spanning:
            why = f"it spans hosts on {hosts_text(facts, spanning[bridge])}"
        elif projects := [project for project in _divided_projects(members) if project in spread]:
            why = f"different services of the Compose project {abridged_set(projects)} use it there"
        else:
            continue
        hosts = hosts_text(facts, (peer for peer, _ in members))
        result = (
            f"the Docker network {bridge} is a local bridge on {hosts}, although {why}: "
            f"{abridged_set(record.name for _, record in members)} cannot reach other hosts on it"
        )
        yield warning(Problem.NETWORK_LOCAL, "containers", result, _bridge_advice(bridge, members), subject=bridge)


def _divided_projects(members: Members) -> Iterator[str]:
    """Yield the projects in which two hosts each have a service that the other lacks. Others are independent copies."""
    projects: dict[str, dict[PeerName, set[str]]] = {}
    for peer, record in members:
        if record.service:
            projects.setdefault(record.project, {}).setdefault(peer, set()).add(record.service)
    for project, hosts in projects.items():
        if not all(fewer <= more for fewer, more in pairwise(sorted(hosts.values(), key=len))):
            yield project


def _projects_on_named_networks(facts: FactIndex, replicas: Iterable[ServiceReplica]) -> Collection[str]:
    """Return the projects that span hosts only through their own networks.

    Beside a network such as `weave`, a bridge is private on purpose. Stacks that use none of our networks may only
    share the name of their directory.
    """
    is_named: dict[str, bool] = {}
    for replica in replicas:
        for holder in replica.record.holders if replica.record else ():
            if attachment := facts.get(replica.peer, attachment_key(holder, IFNAME), AttachmentRecord):
                is_named[replica.project] = bool(attachment.network) and is_named.get(replica.project, True)
    return [project for project in is_named if is_named[project]]


def _bridge_advice(bridge: str, members: Members) -> str:
    advice = replace_bridge(bridge)
    if any(record.project for _, record in members):
        advice = f"run 'weave compose-up' in the project's directory on each host; if the network is external, {advice}"
    return f"{advice}. If the networks are unrelated, give each its own name"
