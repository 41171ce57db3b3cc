"""Replaces container IDs with names in human-readable output.

The names are those that `docker ps` shows. Containers that the local Docker daemon does not know, such as those on
other hosts, are shown by their DNS names.

Every command imports this module at startup, so slow imports are deferred until there is an ID to replace.
"""

import json
import re

from adapters.command.common import control_socket
from adapters.shared.agent_client import AgentError, query
from core.defaults import ENDPOINT
lazy from adapters.command import docker_queries
lazy from adapters.shared.docker.client import DockerError

LONG_ID = r"(?:endpoint-)?([0-9a-f]{64})"
"""Matches the ID of a Docker container, or of its endpoint on a Docker network."""
LONG_ID_SIZE = 64
SHORT_SIZE = 12
"""Digits of an ID that Docker shows."""
SHORT_ID = "[0-9a-f]{12}"
"""A hostname that Docker has generated."""
TIMEOUT_S = 2.0
"""The timeout for name lookups at the agent. Short IDs are better than delayed output."""


def with_names(text: str) -> str:
    """Return the text with each container ID replaced by a name, or by the short ID if no name is known."""
    if all(len(arg) < LONG_ID_SIZE for arg in text.split()):
        return text
    if not re.search(LONG_ID, text):
        return text
    names = container_names()
    return re.sub(LONG_ID, lambda match: names.get(match[1]) or match[1][:SHORT_SIZE], text)


def container_names() -> dict[str, str]:
    """Return the names of containers, by their IDs and by the IDs of their endpoints."""
    return {**_names_in_dns(), **_names_in_docker(), **workload_names()}


def workload_names() -> dict[str, str]:
    """Return the `namespace/name` of all Kubernetes pods, by container ID."""
    try:
        workloads = json.loads(query(control_socket(), "/workloads", timeout_s=TIMEOUT_S))
    except AgentError, ValueError:
        return {}
    return {str(container): str(name) for container, name in workloads.items()} if isinstance(workloads, dict) else {}


def _names_in_docker() -> dict[str, str]:
    try:
        return docker_queries.names()
    except DockerError:
        return {}


def _names_in_dns() -> dict[str, str]:
    try:
        entries = json.loads(query(control_socket(), "/name", timeout_s=TIMEOUT_S))
        pairs = ((str(entry["ContainerID"]), str(entry["Hostname"]).partition(".")[0]) for entry in reversed(entries))
        return {ident.removeprefix(ENDPOINT): name for ident, name in pairs if not re.fullmatch(SHORT_ID, name)}
    except AgentError, ValueError, KeyError, TypeError:
        return {}
