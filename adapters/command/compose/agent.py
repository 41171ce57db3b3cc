"""Queries the agent for `weave compose-up`. Every error is an `AgentError`."""

from __future__ import annotations

import json

from adapters.command.common import send_request_raw
from adapters.command.compose.situation import Host, Replica
from adapters.command.host_list import NOT_CONNECTED, Item, fetch_hosts, fetch_projects
from adapters.shared.agent_client import RouteNotFound


def hosts() -> list[Host]:
    """Return this host, then the others."""
    return [Host(host["NickName"], host["State"] != NOT_CONNECTED, host["Version"]) for host in fetch_hosts()]


def replicas_with_jobs(project: str, me: str) -> dict[str, list[Replica]]:
    """Return what dependencies wait for, by service. A job that has completed counts after its container is pruned."""
    return {
        service["Service"]: [
            *_containers(service, me),
            # An older agent does not remember them.
            *(Replica(host, "", "completed") for host in service.get("CompletedOn", ()) if host != me),
        ]
        for service in fetch_projects()
        if service["Project"] == project
    }


def all_replicas(project: str, me: str) -> dict[str, list[Replica]]:
    """Return the containers of a project that other hosts have on any network, by service."""
    replicas = {it["Service"]: _containers(it, me) for it in fetch_projects() if it["Project"] == project}
    try:
        containers = json.loads(send_request_raw("GET", "/projects/local"))
    except RouteNotFound:
        # The agent is older than this command.
        return replicas
    for container in containers:
        if container["Project"] != project or container["Host"] == me:
            continue
        known = replicas.setdefault(container["Service"], [])
        # That of a declared project is in both lists.
        if not any((replica.host, replica.name) == (container["Host"], container["Name"]) for replica in known):
            known.append(Replica(container["Host"], container["Name"], container["State"], is_on_network=False))
    return replicas


def _containers(service: Item, me: str) -> list[Replica]:
    return [
        Replica(it["Host"], it["Name"], it["State"], bool(it.get("HasData")), it.get("OnNetwork", True))
        for it in service["Containers"]
        if it["Host"] != me
    ]
