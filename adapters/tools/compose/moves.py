"""Decides whether a placement separates a service from its data. It performs no I/O.

The rule: a service never starts on other storage than it last used, unless the user has forced that. No host sees the
others' disks, so each refuses what its own evidence (`whereabouts.py`) speaks against. `CASES` lists the ways.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from adapters.tools.compose.project import listed
from adapters.tools.compose.whereabouts import Whereabouts


@dataclass(frozen=True, slots=True)
class Change:
    """A new placement of one service with data, as one host sees it."""

    evidence: Whereabouts
    hosts: frozenset[str]
    """Where it would run."""
    me: str
    named: Collection[str]
    """All hosts that the placement names."""
    connected: Collection[str]
    """The hosts that can be reached, including this one."""
    claimants: frozenset[str] = frozenset()
    """The other hosts whose claims speak against a start on this one (`claims.py`)."""

    @property
    def is_accepted(self) -> bool:
        """Whether an earlier run on this host has already applied it."""
        return self.hosts == self.evidence.applied


@dataclass(frozen=True, slots=True)
class Move:
    """A change that needs `--force`."""

    change: Change
    sources: frozenset[str]
    """The hosts whose data the service would no longer use, or that would not share it."""

    @property
    def is_duplicate(self) -> bool:
        """Whether several hosts would each have their own data."""
        return bool(_gains_a_replica(self.change))

    @property
    def targets_have_it(self) -> bool:
        """Whether all new hosts already have the service, and so its data."""
        evidence = self.change.evidence
        return not self.change.claimants and self.change.hosts <= evidence.with_container | evidence.applied

    def __str__(self) -> str:
        evidence, targets, sources = self.change.evidence, listed(self.change.hosts), listed(self.sources)
        name = evidence.service
        if evidence.former_names:
            name += f", which may be {' or '.join(evidence.former_names)} under a new name,"
        data = listed(map(str, evidence.storage)) or listed(
            f"the mounts that 'docker inspect {container.name}' lists on {container.host}"
            for container in evidence.containers
        )
        if self.is_duplicate:
            return f"{name} would have separate data on {targets}: {data}"
        if self.targets_have_it:
            return f"{name} would use its data on {targets}, and leave that on {sources} behind: {data}"
        return f"{name} would move from {sources} to {targets} without its data: {data}"


def move_of(change: Change) -> Move | None:
    """Return the move that a change amounts to; None if it needs no `--force`."""
    sources = frozenset(host for case in CASES for host in case(change))
    return Move(change, sources) if sources else None


def _leaves_this_host(change: Change) -> frozenset[str]:
    """This host has the data, and would give the service away."""
    evidence, me = change.evidence, change.me
    # Under an accepted placement, a container here is left over from an interrupted run, or has bypassed it.
    if me in change.hosts or change.is_accepted:
        return frozenset()
    has_run_here = me in evidence.with_container | evidence.placed_with_data
    return frozenset([me] if has_run_here or evidence.has_files_here else [])


def _arrives_on_this_host(change: Change) -> frozenset[str]:
    """The previous placement had it elsewhere. Whatever files this host has are not those that it last used."""
    evidence, me = change.evidence, change.me
    if me not in change.hosts or me in evidence.placed:
        return frozenset()
    # A copied `weave.yaml` says less about a service than its running container does.
    return (evidence.applied if me in evidence.running else evidence.placed) - evidence.unused


def _is_taken_from_another_host(change: Change) -> frozenset[str]:
    """It would start here although a host outside its placement has it, as after a move that this host has missed."""
    evidence, me = change.evidence, change.me
    if me not in change.hosts or me in evidence.running:
        return frozenset()
    # A dropped replica takes nothing from this one.
    replicas = evidence.placed if me in evidence.placed else frozenset()
    # An overruled host of this project that runs the service may have been given it back. One that the placement does
    # not name has an unrelated project of the same name.
    revived = {host for host in evidence.running if host in change.named}
    return evidence.with_container - change.hosts - replicas - (evidence.overruled - revived)


def _was_last_used_elsewhere(change: Change) -> frozenset[str]:
    """It would start here although another host has its data, whatever has become of that host and its containers."""
    return change.claimants


def _moves_between_other_hosts(change: Change) -> frozenset[str]:
    """This host is not involved, but would store a placement that the others refuse."""
    evidence = change.evidence
    known = evidence.with_container | evidence.placed
    if change.me in change.hosts or change.is_accepted:
        return frozenset()
    return frozenset() if change.hosts <= known else evidence.with_container | evidence.placed_with_data


def _gains_a_replica(change: Change) -> frozenset[str]:
    """Several hosts would each have their own data under one name, also in a new installation."""
    has_new_host = not change.hosts <= change.evidence.placed
    is_new = has_new_host or change.evidence.gains_data
    return change.hosts if len(change.hosts) > 1 and is_new else frozenset()


CASES: tuple[Callable[[Change], frozenset[str]], ...] = (
    _leaves_this_host,
    _arrives_on_this_host,
    _is_taken_from_another_host,
    _was_last_used_elsewhere,
    _moves_between_other_hosts,
    _gains_a_replica,
)
"""Each returns the hosts whose data is at stake; none if it does not apply."""
