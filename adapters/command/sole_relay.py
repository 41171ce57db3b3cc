"""Asks the agent, before `weave reset`, whether other hosts depend on this one to reach each other."""

from __future__ import annotations

from adapters.command.common import control_socket
from adapters.shared.agent_client import AgentError, query

TIMEOUT_S = 3.0


def sole_relay_warning() -> str:
    """Return the warning to print after the reset; empty if there is none.

    An agent that hangs, or that is too old to know the route, must not prevent its own reset.
    """
    try:
        note = query(control_socket(), "/sole-relay", timeout_s=TIMEOUT_S).strip()
    except AgentError:
        return ""
    return f"WARNING: {note}" if note else ""
