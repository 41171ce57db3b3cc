"""Recognises what earlier releases have left in a project's directory, so that the planner need not know them.

    0.9.0     The user placed services by hand, with `scale: 0` in a file of their own, and listed the default files
              in `COMPOSE_FILE` only in order to add `weave.yaml`.
    0.10.0    The host's file has no records of data (`Applied.is_data_unknown`), and no first line for the agent.
    0.11.0    It has no directory and no peer names, which read as unknown.
    0.16.0    Its first line has no claims; see `adapters/agent/runtimes/docker/older_claims.py`.

The next `weave compose-up` writes today's format. It performs no I/O.
"""

from collections.abc import Sequence

from adapters.tools.compose.config import Fields
from adapters.tools.compose.stored import Stored

NOT_HERE = ({"scale": "0"}, {"scale": "0", "network_mode": "none"})


def is_manual_placement(document: Fields) -> bool:
    """Return whether an override file does nothing but keep services off this host."""
    services = document.get("services")
    is_only_services = list(document) == ["services"] and isinstance(services, dict)
    return is_only_services and all(service in NOT_HERE for service in document["services"].values())


def has_manual_list(from_shared: Sequence[str], stored: Stored) -> bool:
    """Return whether the user has added `weave.yaml` to `COMPOSE_FILE`, whose entries from that file on are given."""
    return bool(from_shared) and not stored.placement
