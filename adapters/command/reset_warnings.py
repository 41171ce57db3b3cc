"""Asks the agent, before `weave reset`, what depends on this host: the routes between other hosts, and services."""

from adapters.command.common import control_socket
from adapters.shared.agent_client import AgentError, query

TIMEOUT_S = 3.0


def reset_warnings() -> str:
    """Return the warnings to print after the reset; empty if there are none."""
    notes = (_query("/sole-relay"), *_query("/bound-services").splitlines())
    return "\n".join(f"WARNING: {note}" for note in notes if note)


def _query(route: str) -> str:
    """An agent that hangs, or that is too old to know the route, must not prevent its own reset."""
    try:
        return query(control_socket(), route, timeout_s=TIMEOUT_S).strip()
    except AgentError:
        return ""
