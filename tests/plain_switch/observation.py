"""What applications saw during one step. Nothing here depends on which network they ran on."""

import errno
from collections.abc import Generator, Iterable
from dataclasses import dataclass, fields


@dataclass(frozen=True, slots=True, order=True)
class Sighting:
    """One thing that one application saw. Source ports are left out, because NAT may choose any."""

    end: str
    what: str
    source: str = ""
    port: str = ""
    """The application's own port."""
    size: int = 0
    tos: int = 0
    ttl: int = 0

    def __str__(self) -> str:
        details = (f"{field.name}={value}" for field in fields(self)[2:] if (value := getattr(self, field.name)))
        return " ".join((f"{self.end}: {self.what}", *details))


@dataclass(frozen=True, slots=True)
class Observation:
    sightings: tuple[Sighting, ...] = ()
    """Sorted, with one entry for each copy."""
    is_complete: bool = False
    """Whether the sender has its answer, so that nothing more is due."""
    is_under_way: bool = False
    """Whether a transfer has begun, which TCP's timers may hold up."""

    @property
    def deliveries(self) -> int:
        """How many sightings are no errors."""
        return sum(sighting.what not in errno.errorcode.values() for sighting in self.sightings)

    def __str__(self) -> str:
        return "; ".join(map(str, self.sightings)) or "nothing"


Exchange = Generator[Observation]
"""Sends a step's traffic, and then yields everything that was seen so far whenever it is asked."""


def observed(sightings: Iterable[Sighting], *, is_complete: bool, is_under_way: bool = False) -> Observation:
    return Observation(tuple(sorted(sightings)), is_complete, is_under_way)
