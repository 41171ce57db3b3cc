"""Reads and writes the purge list: the departed peers whose streams every host drops, each up to a position.

The list is spread over the streams of the hosts that have purged (`core.membership.purge`), in parts of one fact each.
Full parts move into archives: streams that are named after their content, never change, and belong to no peer.

The list only grows. `core.membership.purge` has the rule and its safety argument.
"""

import re
import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from hashlib import blake2b

from core.facts.inputs import Inputs
from core.facts.keys import purged_key, retired_key
from core.facts.types import NAMES, PurgedRecord, RetiredRecord, parse, put
from core.types import PeerName
from crdt.fact import FACT_BODY_SIZE_MAX, SEQ_MAX, Change, Delta, Fact, Origin
from crdt.store import Store

Position = tuple[int, int]
"""A position in a peer's stream: incarnation and sequence number."""

PART_ENTRIES = 128
"""Entries in a full part. They fit into a fact even if the names are long and do not compress."""
ARCHIVE_PARTS = 64
"""Parts in an archive: about 128 KiB, and less than a stream's limit in the worst case."""
ARCHIVE_PREFIX = "~purged-"
_KIND = NAMES[PurgedRecord]
_ENTRY = re.compile(r"^([0-9]{1,19}) ([0-9]{1,19}) (.+)$", re.MULTILINE)


class PurgeList:
    """The union of all parts that this host has seen."""

    def __init__(self, store: Store, inputs: Inputs) -> None:
        self._inputs = inputs
        self._positions: dict[str, Position] = {}
        for origin in store.origins():
            stream = store.stream(origin)
            assert stream is not None, "origins come from the store"
            self.add(stream.since(0))

    def __bool__(self) -> bool:
        self._inputs.read(self)
        return bool(self._positions)

    def copy(self) -> PurgeList:
        """Return a list with the same entries, for a snapshot."""
        other = PurgeList(Store(), Inputs(is_fixed=True))
        other._positions = self._positions.copy()
        return other

    def add(self, facts: Iterable[Fact]) -> list[PeerName]:
        """Add the parts among some facts; return the peers whose entries are new or have advanced."""
        advanced = []
        for peer, position in entries_in(facts):
            if not self.covers(peer, position):
                self._positions[peer] = position
                self._inputs.change(self)
                advanced.append(peer)
        return advanced

    def get(self, peer: str) -> Position | None:
        """Return up to which position a peer was purged; None if it never was."""
        self._inputs.read(self)
        return self._positions.get(peer)

    def covers(self, peer: str, position: Position) -> bool:
        """Return whether a peer's streams up to a position were purged."""
        last = self.get(peer)
        return last is not None and position <= last


def entries_in(facts: Iterable[Fact]) -> Iterator[tuple[PeerName, Position]]:
    """Yield the entries of the parts among some facts."""
    for fact in facts:
        if fact.kind == _KIND and fact.body is not None and isinstance(part := parse(_KIND, fact.body), PurgedRecord):
            yield from entries_of(part).items()


def entries_of(part: PurgedRecord) -> dict[PeerName, Position]:
    """Return the valid entries of a part, which any peer may have written."""
    try:
        text = zlib.decompressobj().decompress(part.entries, FACT_BODY_SIZE_MAX).decode()
    except zlib.error, UnicodeError:
        return {}
    entries = ((PeerName(peer), (int(incarnation), int(seq))) for incarnation, seq, peer in _ENTRY.findall(text))
    return {peer: position for peer, position in entries if max(position) <= SEQ_MAX}


def parts_for(entries: Mapping[PeerName, Position]) -> Iterator[Change]:
    """Yield the facts that hold these entries. Only the last one may be less than full."""
    lines = [f"{incarnation} {seq} {peer}\n" for peer, (incarnation, seq) in entries.items()]
    for start in range(0, len(lines), PART_ENTRIES):
        packed = zlib.compress("".join(lines[start : start + PART_ENTRIES]).encode())
        yield put(purged_key(packed), PurgedRecord(packed))


def archive_of(parts: Sequence[tuple[str, PurgedRecord]]) -> Delta:
    """Return the archive of some parts. Hosts that archive the same parts create the same stream."""
    changes = [put(key, part) for key, part in parts]
    content = b"".join(change.key.encode() + (change.body or b"") for change in changes)
    origin = Origin(ARCHIVE_PREFIX + blake2b(content, digest_size=12).hexdigest(), 1)
    # This fact is part of the format: hosts of all releases must create the same stream under this origin.
    changes.append(put(retired_key(origin.peer), RetiredRecord(1, len(changes) + 1, 0, ())))
    return Store().write(origin, changes)


def is_archive(origin: Origin) -> bool:
    """Return whether a stream is an archive, and not that of a peer."""
    return origin.peer.startswith(ARCHIVE_PREFIX)
