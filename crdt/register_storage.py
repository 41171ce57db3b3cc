"""Decides which writes of a register (`crdt.register`) a host may drop, and which it must copy.

Nothing here creates an ID, so a write that has seen the original also replaces every copy. Losing heads are kept, so a
conflict survives restarts.
"""

from dataclasses import replace

from crdt.register import Register, Write


def successors(register: Register, holder: str) -> list[Write]:
    """Return the writes that make a holder's unnecessary. They rank higher, so no two holders rely on each other."""
    own, rank = register.writes[holder], register.rank(holder)
    higher = (write for other, write in register.writes.items() if register.rank(other) > rank)
    return [write for write in higher if write.includes(own) or not (write.has_history or own.has_history)]


def is_spare(register: Register, holder: str) -> bool:
    """Return whether a host may drop or overwrite what it holds.

    An identical write does not count, because it may be the original that a purge is about to drop.
    """
    own = register.writes.get(holder)
    return own is None or any(write != own for write in successors(register, holder))


def is_preserved(register: Register, holder: str) -> bool:
    """Return whether the other writes make up for one that has vanished."""
    others = (write for other, write in register.writes.items() if other != holder)
    return bool(successors(register, holder)) or any(write.includes(register.writes[holder]) for write in others)


def merged_winner(register: Register) -> Write:
    """Return the winner as if it had seen the equal and the replaced writes, which makes those spare."""
    winner, losers = register.winner, dict.fromkeys(register.losers)
    settled = (write for holder, write in register.writes.items() if holder not in losers)
    missing = [write for write in settled if write.id <= winner.id and not winner.includes(write)]
    return winner.absorbing(missing) if missing and winner.has_history else winner


def rescued(register: Register, heir: str, holder: str) -> Write | None:
    """Return what an heir must hold so that another's write may vanish; None if it would need room for two."""
    if is_spare(register, heir) or register.writes[heir] == register.writes[holder]:
        return _copy_for(register, heir, holder)
    low, high = sorted((heir, holder), key=lambda name: register.writes[name].id)
    are_equal_heads = high in register.heads and register.writes[low].value == register.writes[high].value
    if low in register.heads and not are_equal_heads:
        return None
    return register.writes[high].absorbing((register.writes[low],))


def _copy_for(register: Register, heir: str, holder: str) -> Write:
    """Return a copy that wins wherever the original did.

    Without a history, the holder's name breaks ties. The revision is raised only to win such a tie, because a higher
    one could override a change on the other side of a partition.
    """
    write = register.writes[holder]
    tied = (other for other, rival in register.writes.items() if rival.revision == write.revision)
    if write.has_history or not any(heir < other < holder for other in tied):
        return write
    return replace(write, id=write.id + 1, revision=write.revision + 1, floor=write.id)
