"""Stores the addresses of the peers that this host is configured to connect to, so that they survive a restart.

These addresses, called targets, are saved as records that all hosts replicate. Operators often launch each host with
the list of all hosts, which for 1,000 hosts would be a million records. So only the first `SINGLE_MAX` targets get one
record each. The rest are packed into compressed lists.
"""

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice

from core.config import TARGETS_MAX
from core.facts.index import FactIndex
from core.facts.keys import target_key, target_list_key
from core.facts.types import Body, TargetList, TargetRecord, gone, put
from core.types import PeerName
from crdt.fact import Change

SINGLE_MAX = 32
"""As many as a small network has hosts."""
LIST_SIZE_MAX = 16_000
"""Bytes of the names in one list. They fit into a fact even if they cannot be compressed."""


def named_targets(facts: FactIndex) -> tuple[str, ...]:
    """Return the targets that this host's facts name."""
    return targets_in(body for _, body in _own(facts))


def targets_in(bodies: Iterable[Body | None]) -> tuple[str, ...]:
    """Return the targets that some facts name, each once. Facts of other kinds name none."""
    return tuple(dict.fromkeys(islice((name for body in bodies for name in _names(body)), TARGETS_MAX)))


def changes_to_name(facts: FactIndex, targets: Sequence[str], peers: Mapping[str, PeerName | None]) -> list[Change]:
    """Return the changes after which this host's facts name exactly these targets, and the peers there."""
    wanted: dict[str, Body] = {
        target_key(name): TargetRecord(name, peers.get(name) or "") for name in targets[:SINGLE_MAX]
    }
    for number, text in enumerate(_texts(targets[SINGLE_MAX:])):
        wanted[target_list_key(number)] = TargetList(zlib.compress(text))
    present = dict(_own(facts))
    removals = [gone(key, type(body)) for key, body in present.items() if key not in wanted]
    return removals + [put(key, body) for key, body in wanted.items() if present.get(key) != body]


def _own(facts: FactIndex) -> tuple[tuple[str, Body], ...]:
    me = PeerName(facts.me.peer)
    return (*facts.of(me, TargetRecord), *facts.of(me, TargetList))


def _texts(targets: Iterable[str]) -> Iterator[bytes]:
    """Yield the lists, not yet compressed."""
    text = b""
    for line in (f"{name}\n".encode() for name in sorted(targets)):
        if text and len(text) + len(line) > LIST_SIZE_MAX:
            yield text
            text = b""
        text += line
    if text:
        yield text


def _names(body: Body | None) -> list[str]:
    if isinstance(body, TargetRecord):
        return [body.name]
    if not isinstance(body, TargetList):
        return []
    try:
        return zlib.decompressobj().decompress(body.names, LIST_SIZE_MAX).decode().split("\n")[:-1]
    except zlib.error, UnicodeDecodeError:
        # Facts of previous incarnations come from other hosts, and a view must accept any facts.
        return []
