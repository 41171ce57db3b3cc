"""Requests a block of addresses for a host that owns none, before any container needs it.

The first host of a network owns the whole range (`core.ipam.allocation.first_ring`). With a block of its own, each
other host can start containers while the first host is unreachable.
"""

from core.config import WEAVE_NET
from core.context import Context
from core.facts.types import MigrationRecord
from core.ipam.allocation.leases import has_container_addresses
from core.ipam.ring.bootstrap import Bootstrap
from core.ipam.ring.owned_ranges import Space
from core.ipam.ring.ring import Ring
from core.ipam.ring.space_grants import BLOCK_MIN, FIRST_BLOCKS
from core.ipam.ring.space_requests import WantedRange
from core.types import Subnet

OWNERS_MAX = 8
"""Further hosts have enough owners to ask, and a host that vanishes takes its block with it."""
SUBNET_SIZE_MIN = BLOCK_MIN * FIRST_BLOCKS
"""A smaller subnet cannot spare blocks that may never be used."""


class FirstBlock:
    """The default subnets in which this host has not yet owned anything.

    A block that this host has given away is not requested again, or idle hosts would pass the last free address around.
    """

    def __init__(self, context: Context, bootstrap: Bootstrap, ring: Ring, space: Space) -> None:
        self._context = context
        self._ring = ring
        self._space = space
        config = context.config
        self._is_eligible = bootstrap.is_default_voter() and not config.ephemeral_ms
        self._missing = self._subnets()

    def wanted(self) -> list[WantedRange]:
        """Return the ranges to request. O(1) once this host has had its block."""
        if self._missing and self._can_network_spare_blocks():
            self._missing = [subnet for subnet in self._missing if not self._owns_part_of(subnet)]
        else:
            self._missing = []
        spans = (self._ring.universe.clip(subnet) for subnet in self._missing)
        return [(*span, False) for span in spans if span is not None]

    def give_up_if_disputed(self) -> None:
        """Pass an unused block on to another host that was granted the same one.

        A first host that was reinstalled with its old peer name founds a ring with the old ID, and repeats its grants.
        If neither host has containers, only the one whose claim wins acts, so that the two do not swap the block.
        """
        context = self._context
        if not self._is_eligible or context.is_large or has_container_addresses(context.facts, context.me):
            return
        for conflict in self._ring.view().conflicts:
            loser, winner = conflict.owners
            if conflict.generation or context.me not in conflict.owners:
                continue
            if context.me == winner or has_container_addresses(context.facts, winner):
                self._space.cede(conflict.lo, conflict.hi, loser if context.me == winner else winner)
                self._missing = self._subnets()

    def _subnets(self) -> list[Subnet]:
        subnets = self._context.config.subnets if self._is_eligible else ()
        return [subnet for subnet in subnets if subnet.size >= SUBNET_SIZE_MIN]

    def _can_network_spare_blocks(self) -> bool:
        if self._context.is_large or self._context.facts.has(MigrationRecord):
            return False
        owners = self._space.owners()
        return len(owners) < OWNERS_MAX and WEAVE_NET not in owners

    def _owns_part_of(self, subnet: Subnet) -> bool:
        return any(run.lo < subnet.hi and subnet.lo < run.hi for run in self._space.ranges())
