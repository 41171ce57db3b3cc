"""Defines how much kernel state a dump or change notification covers: some interfaces, host-wide state, or all.

A host may have a thousand containers, and a change to one does not affect the others. Each notification therefore
carries a scope, and the reconciler dumps only that. It does a full dump at startup, after lost notifications, and once
a minute.
"""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Part:
    """Some interfaces, the host's own objects, both, or everything. It is false when it is empty."""

    interfaces: tuple[str, ...] = ()
    """The host-side names of container veth pairs."""
    has_host: bool = False
    """Includes everything that belongs to no container: devices, routes, rules, keys and the host's own addresses."""
    is_everything: bool = False
    """Includes all interfaces; `has_host` is also set."""
    has_policy: bool = False
    """Only the network policy maps. They can be large, so a full dump does not include them."""

    def __bool__(self) -> bool:
        return bool(self.interfaces) or self.has_host or self.has_policy

    def __or__(self, other: Part) -> Part:
        if self.is_everything or other.is_everything:
            return EVERYTHING
        names = dict.fromkeys((*self.interfaces, *other.interfaces))
        return Part(tuple(names), self.has_host or other.has_host)


NOTHING = Part()
HOST_SCOPE = Part(has_host=True)
POLICY_SCOPE = Part(has_policy=True)
EVERYTHING = Part(has_host=True, is_everything=True)
