"""Finds the published ports that `weave reset` would open, because it removes the policies from running containers.

Containers that are only on the plugin's networks do not count: the reset disconnects them, which closes their ports.
"""

import json
from collections.abc import Iterator

from adapters.command.common import control_socket
from adapters.command.docker_queries import TIMEOUT_S, is_stopped, send_request
from adapters.shared.agent_client import AgentError, query
from adapters.shared.docker.client import DockerError
from adapters.shared.docker.networks import is_ours
from adapters.shared.options.settings import Settings
from core.containers.workload_labels import policy_namespace
from core.policy.parse_network_policy import fail_closed_policy_of
from core.wording.lists import abridged_set


def open_ports_refusal(settings: Settings) -> str:
    """Return why the reset must wait; empty if it opens no port."""
    try:
        names = "" if settings.proxy is None else abridged_set(_protected_containers(settings.proxy.docker))
    except (AgentError, ValueError) as error:
        # A busy agent may miss this query's timeout, and still leave the network.
        return (
            f"the agent did not say which published ports would open without its policies: {error}\n"
            "Repeat the command, or use --force, which neither checks the ports nor tells the other hosts"
        )
    except DockerError as error:
        # Containers keep running while their daemon hangs, and after its exit with live-restore.
        return f"policies apply to running containers, and it is unknown which published ports would open: {error}"
    if not names:
        return ""
    return (
        f"policies would stop applying to these containers, so published ports that they close would open: {names}. "
        "Stop them with 'docker stop', and after the reset start those that need no policy"
    )


def _protected_containers(daemon: str) -> Iterator[str]:
    """Yield the names of those that an ingress policy may select. Raises: AgentError, DockerError, ValueError."""
    policies = json.loads(query(control_socket(), "/policies?format=json", timeout_s=TIMEOUT_S))
    local = (fail_closed_policy_of(item["Document"]) for item in policies if item["Containers"])
    # A cluster-wide policy has no namespace.
    namespaces = {policy.namespace for policy in local if policy.ingress is not None}
    if not namespaces or is_stopped(daemon):
        return
    ours = {item["Name"] for item in send_request(daemon, "GET", "/networks", limit_s=TIMEOUT_S) if is_ours(item)}
    attached = set(query(control_socket(), "/ps", timeout_s=TIMEOUT_S).split())
    for item in send_request(daemon, "GET", "/containers/json", limit_s=TIMEOUT_S):
        networks = item["NetworkSettings"]["Networks"].keys()
        is_attached = item["Id"] in attached or networks & ours
        is_selected = is_attached and namespaces & {"", policy_namespace(item["Labels"] or {})}
        if is_selected and networks - ours and any(port.get("PublicPort") for port in item["Ports"] or ()):
            # Link aliases contain a second slash.
            yield from (name[1:] for name in item["Names"] if name.count("/") == 1)
