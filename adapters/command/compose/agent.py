"""Queries the agent for `weave compose-up`. Every error is an `AgentError`."""

from __future__ import annotations

import json

from adapters.command.common import send_request_raw
from adapters.command.compose.situation import Host, Replica
from adapters.command.host_list import NOT_CONNECTED, fetch_hosts, fetch_projects
from adapters.shared.agent_client import RouteNotFound


def hosts() -> list[Host]:
    """Return this host, then the others."""
    return [Host(host["NickName"], host["State"] != NOT_CONNECTED, host["Version"]) for host in fetch_hosts()]


def replicas_on_network(project: str, me: str) -> dict[str, list[Replica]]:
    """Return the containers of a project that other hosts have on our networks, by service."""
    return {
        service["Service"]: [
            Replica(container["Host"], container["Name"], container["State"], bool(container.get("HasData")))
            for container in service["Containers"]
            if container["Host"] != me
        ]
        for service in fetch_projects()
        if service["Project"] == project
    }


def all_replicas(project: str, me: str) -> dict[str, list[Replica]]:
    """Return the same, together with those on Docker's own networks."""
    replicas = replicas_on_network(project, me)
    try:
        containers = json.loads(send_request_raw("GET", "/projects/local"))
    except RouteNotFound:
        # The agent is older than this command.
        return replicas
    for container in containers:
        if container["Project"] != project or container["Host"] == me:
            continue
        known = replicas.setdefault(container["Service"], [])
        # A container may be on both kinds of networks.
        if not any((replica.host, replica.name) == (container["Host"], container["Name"]) for replica in known):
            known.append(Replica(container["Host"], container["Name"], container["State"], is_on_network=False))
    return replicas
