"""Remarks on a join command that names a private address, although the network has a host on the internet.

Such a command works only at this site, and a host elsewhere would keep retrying without an obvious reason.
"""

import ipaddress
import json
from collections import Counter
from collections.abc import Mapping
from typing import Any

from adapters.command.common import send_request_raw
from adapters.shared.agent_client import AgentError
from adapters.shared.peer_address import parse_target
from core.defaults import PORT
from core.mesh.connections.peer_locations import is_public


def private_address_remark(address: str, *, is_invitation: bool) -> str:
    """Return the remark for the address in a token; empty if there is nothing to say, or no agent to ask."""
    host, _ = parse_target(address, PORT)
    if not _is_private(host):
        return ""
    try:
        public = public_host(json.loads(send_request_raw("GET", "/report"))["Router"])
    except AgentError:
        # The token of a stopped agent is still valid.
        return ""
    if public is None:
        return ""
    name, target = public
    # An invitation is redeemed at the host that has issued it.
    advice = f"run 'weave invite {target}' on {name}" if is_invitation else f"run 'weave token {target}' to name {name}"
    return f"{host} is a private address, so this command works only at this site; for a host elsewhere, {advice}"


def public_host(router: Mapping[str, Any]) -> tuple[str, str] | None:  # JSON; see `adapters/agent/http/report.py`
    """Return the name and address of the host that most others have dialled at a public address; None for none."""
    dialled: Counter[tuple[str, str]] = Counter()
    for peer in router["Peers"]:
        for link in peer["Connections"]:
            host = link["Address"].rpartition(":")[0].strip("[]")
            if link["Outbound"] and link["Established"] and is_public(host):
                dialled[link["NickName"] or link["Name"], link["Address"].removesuffix(f":{PORT}")] += 1
    return max(dialled, key=dialled.__getitem__, default=None)


def _is_private(host: str) -> bool:
    """A host name may resolve to anything."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return not is_public(host)
