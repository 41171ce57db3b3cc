"""Fetches the agent's list of hosts and their containers, for `weave ls` and `weave status`."""

from __future__ import annotations

import json
from typing import Any

from adapters.command.common import send_request_raw
from adapters.shared.agent_client import PermissionDenied, RouteNotFound

Item = dict[str, Any]  # arbitrary JSON; see `core/views/hosts.py`
NOT_CONNECTED = "not connected"
LOCKED = "The network is locked."


def fetch_hosts() -> list[Item]:
    """Return this host, then the others. Without root, only what the web UI shows too. Raises: AgentError."""
    try:
        text = send_request_raw("GET", "/hosts")
    except PermissionDenied as denied:
        try:
            text = send_request_raw("GET", "/hosts/public")
        except RouteNotFound:
            # The agent is older than this command.
            raise denied from None
    hosts: list[Item] = json.loads(text)
    return hosts


def admitted_by(host: Item) -> str:
    """Return the host that admitted a host, or `password`; empty unless the network is locked."""
    admitter = host.get("AdmittedBy")
    return "" if admitter is None else admitter or "password"
