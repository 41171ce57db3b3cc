"""The results of comparing two sets of policies, as values. `wording` turns them into lines."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from core.ordered_set import OrderedSet
from core.policy.explain import Port
from core.views.paths.known_containers import KnownContainer

Probe = tuple[int, Port]
"""The number of a path, and a port."""


class Effect(Enum):
    """The sections of the report, in their order."""

    NOT_EXAMINED = auto()
    OPENED = auto()
    CUT = auto()


class Kind(Enum):
    """What a change is about."""

    UNRESTRICTED = auto()
    """No policy selects the targets any longer, in the direction that `Change.subject` names."""
    PAIR = auto()
    UNEXPOSED = auto()
    """Ports that the targets do not expose, for any of their neighbours."""
    OUTSIDE = auto()
    EXTERNAL_NAMES = auto()
    IMPORT = auto()
    PUBLISHED = auto()
    HOST = auto()
    """The host's own programs, at a port that is published on localhost or an address on a user-defined bridge."""
    EXPOSED_HOSTS = auto()
    """Between containers and the overlay addresses of hosts, in either direction."""
    EXPORT = auto()
    BINDINGS = auto()
    """The published ports that the description of a container has no room for."""
    UNPUBLISHED = auto()
    """Containers whose networks no host has published."""
    BUDGET = auto()
    OVERRULED = auto()


class Extent(Enum):
    """How much of some paths has the effect."""

    ALL = auto()
    SOME_PATHS = auto()
    ON_PORTS = auto()
    EXCEPT_PORTS = auto()
    UNEXPOSED_PORTS = auto()
    UNKNOWN = auto()


@dataclass(frozen=True, slots=True)
class Difference:
    """How the verdicts of some paths differ."""

    effect: Effect
    extent: Extent = Extent.ALL
    ports: tuple[Port, ...] = ()
    """For `ON_PORTS` and `EXCEPT_PORTS`."""


@dataclass(slots=True)
class Change:
    """One line of the report. Either list of containers may be empty."""

    kind: Kind
    difference: Difference
    subject: str = ""
    """A service's name, a published port such as `80/tcp`, a direction, or the work that was left."""
    container_port: int = 0
    """Of a published port with another number."""
    sources: list[KnownContainer] = field(default_factory=list)
    targets: list[KnownContainer] = field(default_factory=list)


def differences(
    passed: Mapping[Probe, bool], passes: Mapping[Probe, bool], exposed: Sequence[Port]
) -> Iterator[Difference]:
    """Compare which probes pass before and after. If the target exposes ports, only these are named."""
    path_count = len({number for number, _ in passes})
    for effect, is_open in ((Effect.OPENED, True), (Effect.CUT, False)):
        changed = OrderedSet(probe[1] for probe in passes if passes[probe] == is_open != passed[probe])
        spared = [port for (_, port), is_passing in passes.items() if is_passing != is_open]
        spared_ports = OrderedSet(spared)
        if not changed:
            continue
        if not spared:
            yield Difference(effect)
        elif len(spared) < path_count * len(spared_ports):
            yield Difference(effect, Extent.SOME_PATHS)
        elif exposed:
            if any(port not in exposed for port in changed):
                yield Difference(effect, Extent.UNEXPOSED_PORTS)
            if named := tuple(port for port in changed if port in exposed):
                yield Difference(effect, Extent.ON_PORTS, named)
        elif len(spared_ports) < len(changed):
            yield Difference(effect, Extent.EXCEPT_PORTS, tuple(spared_ports))
        else:
            yield Difference(effect, Extent.ON_PORTS, tuple(changed))
