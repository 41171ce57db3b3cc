"""Decides which of the Docker plugin's interfaces and addresses are leftovers, because Docker no longer lists them.

Docker creates an endpoint in steps and lists it only at the end. A resource is therefore left alone for a grace period,
unless Docker has tried to release it. `adapters/docker_plugin/event_watcher.py` reads both sides and acts. All times
are Unix times.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Protocol

YOUNG_S = 45.0
"""The grace period, after which Docker lists everything that it uses."""


class Lease(Protocol):
    """An address that is allocated to the plugin."""

    @property
    def address(self) -> str: ...
    @property
    def since_s(self) -> float: ...


@dataclass(frozen=True, slots=True)
class DockerResources:
    """What Docker has reported."""

    endpoints: Collection[str]
    addresses: Collection[str]
    failed_releases: Mapping[str, float]
    """When Docker has tried in vain to release an endpoint or an address."""
    returned: Mapping[str, float] = field(default_factory=dict)
    """When the endpoints were created whose interfaces a container has joined, but which are on the host again."""


@dataclass(frozen=True, slots=True)
class Leftovers[L: Lease]:
    """The result of one sweep."""

    endpoints: tuple[str, ...]
    leases: tuple[L, ...]
    missing_since_s: Mapping[str, float]
    """When a sweep first missed each endpoint, for the next sweep. The agent does not report an endpoint's age."""
    is_complete: bool
    """Nothing is in its grace period, so no further sweep is needed."""


def find_leftovers[L: Lease](
    endpoints: Mapping[str, Collection[str]],
    leases: Iterable[L],
    docker: DockerResources,
    missing_since_s: Mapping[str, float],
    now_s: float,
) -> Leftovers[L]:
    """Return those of the agent's `endpoints` and `leases` to release now. Each endpoint has its IP addresses.

    Docker omits an endpoint that it fails to read, so one list is no proof. An endpoint must be missing twice, and
    keeps its address until then, unless there is positive evidence that its container has left.
    """
    missing = {item: missing_since_s.get(item, now_s) for item in endpoints if item not in docker.endpoints}
    # A returned interface shows that Docker has tried to release it and its address while the plugin was down.
    returned = {item: at_s for item, at_s in docker.returned.items() if item in missing}
    failed = {key: at_s for item, at_s in returned.items() for key in (item, *endpoints[item])}
    failed |= docker.failed_releases
    unused = [lease for lease in leases if lease.address not in docker.addresses]
    gone = tuple(item for item, since_s in missing.items() if item in failed or now_s - since_s >= YOUNG_S)
    kept = {address: None for item in missing if item not in gone for address in endpoints[item]}
    # If the address was assigned after the failed release, it belongs to another container now.
    released = tuple(
        lease
        for lease in unused
        if lease.address not in kept
        and (failed.get(lease.address, 0.0) > lease.since_s or now_s - lease.since_s >= YOUNG_S)
    )
    return Leftovers(gone, released, missing, is_complete=len(gone) == len(missing) and len(released) == len(unused))
