"""The interface aliases and the address label by which an agent recognises its own veth pairs and bridge addresses.

The agent sets them on what it creates, and the migration from Weave Net on what the agent is to adopt. They outlive
the agent, so later versions must recognise the same formats.
"""

import re
from collections.abc import Iterable

ALIAS_PREFIX, LIBNETWORK_ALIAS_PREFIX = "weave:", "weave-handed:"
LIBNETWORK_ALIAS = re.compile(LIBNETWORK_ALIAS_PREFIX + r"([^/]+)/([^/]+)>([^/@]+)@([0-9a-f:]{17})=(\S*)")
"""Matches a result of `libnetwork_alias_of`, with one group for each argument."""
LABEL_SIZE_MAX = 15
"""Limit of Linux, in bytes."""


def alias_of(container: str, ifname: str, netns: str) -> str:
    """Return the alias of the host end, which identifies a pair."""
    return f"{ALIAS_PREFIX}{container}/{ifname}@{netns}"


def parse_alias(alias: str) -> tuple[str, str, str] | None:
    """Return container, interface name and namespace; None when the alias is not ours."""
    if not alias.startswith(ALIAS_PREFIX):
        return None
    container, slash, rest = alias.removeprefix(ALIAS_PREFIX).partition("/")
    ifname, at, netns = rest.partition("@/")
    return (container, ifname, f"/{netns}") if container and slash and ifname and at else None


def libnetwork_alias_of(container: str, ifname: str, *, inner_ifname: str, mac: str, addresses: Iterable[str]) -> str:
    """Return the alias of the host end of a pair on a Docker network, which also records its configuration."""
    return f"{LIBNETWORK_ALIAS_PREFIX}{container}/{ifname}>{inner_ifname}@{mac}={','.join(addresses)}"


def label_of(bridge: str) -> str:
    """Return the label of our addresses. The kernel requires it to begin with the device's name."""
    return f"{bridge}:expose"[:LABEL_SIZE_MAX]
