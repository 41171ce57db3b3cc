"""Defines the data types in which Docker containers enter and leave the agent's state machine."""

from __future__ import annotations

from dataclasses import dataclass

STOPPED, STARTING, READY, UNHEALTHY, PAUSED, STOPPING = (
    "stopped",
    "starting",
    "ready",
    "unhealthy",
    "paused",
    "stopping",
)
STATES = (STOPPED, STARTING, READY, UNHEALTHY, PAUSED, STOPPING)
"""The states of a container. They are part of the wire format."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """A container's interface on one Docker network, which may be one of ours."""

    network: str
    """The name of the Docker network."""
    holder: str = ""
    """The identity under which the interface is attached, if the network is one of ours."""
    cidr: str = ""
    """Its address; empty if that is not known."""
    is_ours: bool = False
    """The network uses our plugin."""
    has_gateway: bool = False
    """It has a default route."""


@dataclass(frozen=True, slots=True)
class Description:
    """One Docker container of this host, whether or not it is on the network."""

    id: str
    name: str
    state: str
    """One of `STATES`."""
    is_member: bool = False
    """It is attached whenever it runs: it is on a network of our plugin, or the proxy attaches it."""
    endpoints: tuple[Endpoint, ...] = ()
    project: str = ""
    """Its Compose project; empty for none."""
    service: str = ""
    """Its Compose service; empty for none, and for a container of `docker compose run`."""
    group: str = ""
    """Its DNS group, absolute and in lower case; empty for none."""
    reserved: tuple[str, ...] = ()
    """The DNS names of its service and in its group, absolute and in lower case."""
    has_volume: bool = False
    """It can write to a named volume that exists only on this host."""
    labels: tuple[tuple[str, str], ...] | None = None
    """Key and value of the labels that `--share-labels` selects, ascending; None without that option."""
    ports: tuple[str, ...] = ()
    """Its exposed ports, `80/tcp` each, if it has such labels."""


@dataclass(frozen=True, slots=True)
class ListedContainer:
    """A container of any host, as the discovery socket shows it."""

    id: str
    """Unique in the network; see `core.containers.listing.listed_id`."""
    name: str
    state: str
    addresses: tuple[str, ...]
    """CIDRs."""
    labels: tuple[tuple[str, str], ...]
    """Key and value of each. A container without any can be inspected, but is not in the list."""
    ports: tuple[str, ...]
    """As in `Description`."""
