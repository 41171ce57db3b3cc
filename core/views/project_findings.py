"""Finds the ways in which a Compose project on several hosts has silently stopped being one application."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Sequence
from itertools import pairwise

from core.containers.description import STOPPED
from core.containers.index import all_containers, local_containers
from core.defaults import IFNAME
from core.facts.index import FactIndex
from core.facts.keys import attachment_key
from core.facts.types import AttachmentRecord, LocalContainerRecord
from core.health.diagnostic import ReportedProblem, warning
from core.health.problems import Problem
from core.ordered_set import OrderedSet
from core.types import PeerName
from core.views.container_findings import hosts_text, listed

Members = Sequence[tuple[PeerName, LocalContainerRecord]]


def local_bridges(facts: FactIndex, reached: Collection[PeerName]) -> Iterator[ReportedProblem]:
    """Yield the bridges of reachable hosts that were meant to span hosts. O(containers)."""
    bridges: dict[str, list[tuple[PeerName, LocalContainerRecord]]] = {}
    for peer, record in local_containers(facts):
        for bridge in record.bridges if peer in reached else ():
            bridges.setdefault(bridge, []).append((peer, record))
    if not bridges:
        return
    spanning: dict[str, OrderedSet[PeerName]] = {}
    for peer, _, attachment in facts.all(AttachmentRecord):
        if attachment.network in bridges and peer in reached:
            spanning.setdefault(attachment.network, OrderedSet()).add(peer)
    exempt = _projects_on_unnamed_networks(facts)
    for bridge, members in sorted(bridges.items()):
        if bridge in spanning:
            why = f"it spans hosts on {hosts_text(facts, spanning[bridge])}"
        elif projects := [project for project in _divided_projects(members) if project not in exempt]:
            why = f"different services of the Compose project {listed(projects)} use it there"
        else:
            continue
        hosts = hosts_text(facts, (peer for peer, _ in members))
        result = (
            f"the Docker network {bridge} is a local bridge on {hosts}, although {why}: "
            f"{listed(record.name for _, record in members)} cannot reach other hosts on it"
        )
        yield warning(Problem.NETWORK_LOCAL, "containers", result, _bridge_advice(bridge, members), subject=bridge)


def services_in_other_projects(
    facts: FactIndex, reached: Collection[PeerName], domain: str
) -> Iterator[ReportedProblem]:
    """Yield the services that a project depends on, but that only other projects have. O(containers)."""
    existing = {(record.project, record.service.lower()) for _, record in local_containers(facts)}
    running: dict[str, OrderedSet[str]] = {}
    needed: OrderedSet[tuple[str, str]] = OrderedSet()
    for peer, _, record in all_containers(facts):
        existing.add((record.project, record.service.lower()))
        if record.project and record.state != STOPPED and peer in reached:
            running.setdefault(record.service.lower(), OrderedSet()).add(record.project)
            needed.add_all((record.project, name.removesuffix(f".{domain.lower()}")) for name in record.needs)
    for project, service in sorted(needed):
        if (project, service) not in existing and service in running:
            result = (
                f"the Compose project {project} depends on the service {service}, which exists only in another "
                f"project ({listed(running[service])}), so that name does not resolve for {project}"
            )
            advice = (
                f"start {service} in {project} with 'weave compose-up'; or, if these are one application, set the same "
                "'name:' in its Compose file on all hosts. Keep the name that has the data: volumes are named after it"
            )
            kind = Problem.SERVICE_IN_OTHER_PROJECT
            yield warning(kind, "containers", result, advice, subject=f"{project}/{service}")


def _divided_projects(members: Members) -> Iterator[str]:
    """Yield the projects in which two hosts each have a service that the other lacks. Others are independent copies."""
    projects: dict[str, dict[PeerName, set[str]]] = {}
    for peer, record in members:
        if record.service:
            projects.setdefault(record.project, {}).setdefault(peer, set()).add(record.service)
    for project, hosts in projects.items():
        if not all(fewer <= more for fewer, more in pairwise(sorted(hosts.values(), key=len))):
            yield project


def _projects_on_unnamed_networks(facts: FactIndex) -> Collection[str]:
    """Return the projects that span hosts through a network such as `weave`. Their bridges are private on purpose."""
    return {
        record.project
        for peer, _, record in all_containers(facts)
        for holder in record.holders
        if (attachment := facts.get(peer, attachment_key(holder, IFNAME), AttachmentRecord)) and not attachment.network
    }


def _bridge_advice(bridge: str, members: Members) -> str:
    create = f"docker network create -d weavenet --ipam-driver null {shlex.quote(bridge)}"
    advice = f"stop its containers, remove it, run '{create}', and recreate them"
    if any(record.project for _, record in members):
        advice = f"run 'weave compose-up' in the project's directory on each host; if the network is external, {advice}"
    return f"{advice}. If the networks are unrelated, give each its own name"
