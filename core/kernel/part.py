"""Names a part of what the kernel holds for this host: some interfaces, the host's own objects, or everything.

A host may have a thousand containers, and a change to one concerns no other. So each report of a change names its part,
and the reconciler looks only there. It looks at everything at the start, when reports were lost, and once a minute.
"""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Part:
    """Some interfaces, the host's own objects, both, or everything. It is false when it is empty."""

    interfaces: tuple[str, ...] = ()
    """Names of the outer ends of containers' veth pairs."""
    has_host: bool = False
    """Including everything that belongs to no container: devices, routes, rules, keys, and the host's own addresses."""
    is_everything: bool = False
    """Including all interfaces; `has_host` is set, too."""
    has_policy: bool = False
    """The tables of network policy, and nothing else. They are not part of everything, because they may be long."""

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
