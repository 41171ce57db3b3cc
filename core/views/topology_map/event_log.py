"""Describes the changes between two topology snapshots as text, for the web UI's event log."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from core.health.problems import Problem
from core.kernel.plan import EXPOSED
from core.views.topology_map.snapshot import Item, Picture, Section

LINES_MAX = 100
"""The limit of entries for one comparison. A starting network causes thousands of changes at once."""
SHOWN_MAX = 80
"""Characters of a name in a line."""
REPORTED_ELSEWHERE = (Problem.PEER_UNREACHABLE, Problem.INTERFACE_DOWN, Problem.SERVICE)
"""The problems that the events of hosts, containers and services cover."""


@dataclass(frozen=True, slots=True)
class LogEntry:
    """One entry of the event log."""

    section: str
    """The section that the line is about."""
    key: str
    """The id of the item, which may be gone."""
    text: str


def describe_changes(before: Picture, after: Picture) -> tuple[LogEntry, ...]:
    """Return the changes: at most `LINES_MAX` entries, and one more if some were omitted. O(items)."""
    lines = islice(_all(before, after), LINES_MAX + 1)
    entries = tuple(lines)
    if len(entries) > LINES_MAX:
        entries = (*entries[:LINES_MAX], LogEntry("host", "me", "and more at the same time"))
    return entries


def _all(before: Picture, after: Picture) -> Iterator[LogEntry]:
    names = _Names(before.get("peers", {}), after.get("peers", {}))
    parts = {"problems": _problem, "peers": _peer, "links": _link, "containers": _container, "services": _service}
    for section, describe in parts.items():
        old, new = before.get(section, {}), after.get(section, {})
        for key in dict.fromkeys((*old, *new)):
            was, item = old.get(key), new.get(key)
            if was != item:
                for text in describe(names, key, was, item):
                    yield LogEntry(section, key, text)
    for section in ("names", "ranges"):
        old, new = before.get(section, {}), after.get(section, {})
        if old != new:
            describe_item = _name if section == "names" else _range
            for key in dict.fromkeys((*old, *new)):
                was, item = old.get(key), new.get(key)
                if was != item:
                    yield from (LogEntry(section, key, text) for text in describe_item(names, was, item))


class _Names:
    """Nicknames of peers."""

    def __init__(self, before: Section, after: Section) -> None:
        self._before = before
        self._after = after

    def of(self, peer: object) -> str:
        item = self._after.get(str(peer)) or self._before.get(str(peer)) or {}
        return _short(item.get("nickname") or peer)


def _short(text: object) -> str:
    return str(text)[:SHOWN_MAX]


def _problem(_names: _Names, _key: str, was: Item | None, item: Item | None) -> Iterator[str]:
    known = item or was
    assert known is not None, "one of the two is there"
    if known["kind"] not in REPORTED_ELSEWHERE and None in (was, item):
        yield f"{'resolved' if item is None else known['level']}: {known['message']}"


def _peer(names: _Names, key: str, was: Item | None, item: Item | None) -> Iterator[str]:
    label = names.of(key)
    if item is None:
        yield f"{label} has left"
    elif was is None:
        yield f"{label} has joined"
    else:
        if was["born_ms"] != item["born_ms"]:
            yield f"{label} has lost its journal and started a new incarnation"
        if was["is_reachable"] != item["is_reachable"]:
            yield f"{label} is {'reachable again' if item['is_reachable'] else 'unreachable'}"
        elif was["via"] != item["via"] and item["via"]:
            path = "directly" if item["via"] == key else f"via {names.of(item['via'])}"
            yield f"{label} is now reachable {path}"
        if was["version"] != item["version"]:
            yield f"{label} runs version {_short(item['version'])}"


def _link(names: _Names, _key: str, was: Item | None, item: Item | None) -> Iterator[str]:
    known = item or was
    assert known is not None, "one of the two is there"
    pair = f"{names.of(known['one'])} – {names.of(known['two'])}"
    if item is None:
        yield f"{pair}: disconnected"
    elif was is None or (was["state"], was["transport"]) != (item["state"], item["transport"]):
        states = {
            "established": f"using {_short(item['transport'] or 'no transport')}",
            "half": "only one end reports the link as established",
            "pending": "connected, but no traffic passes yet",
        }
        yield f"{pair}: {states[str(item['state'])]}"


def _container(names: _Names, _key: str, was: Item | None, item: Item | None) -> Iterator[str]:
    known = item or was
    assert known is not None, "one of the two is there"
    host = names.of(known["peer"])
    if known["container"] == EXPOSED[0]:
        yield from _exposed(host, was, item)
        return
    label = f"{_short(known.get('workload') or known.get('name') or 'a container')} on {host}"
    if item is None:
        yield f"{label} is detached"
    elif was is None or was["addresses"] != item["addresses"]:
        addresses = item["addresses"]
        assert isinstance(addresses, tuple), "drawn so"
        listed = ", ".join(map(str, addresses)) or "no address"
        yield f"{label} {'is attached with' if was is None else 'now has'} {listed}"
    elif was["is_up"] != item["is_up"]:
        yield f"{label} is up" if item["is_up"] else f"{label} is not ready: {_short(item['waits_for'])}"


def _exposed(host: str, was: Item | None, item: Item | None) -> Iterator[str]:
    if item is None:
        yield f"{host} is no longer exposed"
    elif was is None or was["addresses"] != item["addresses"]:
        addresses = item["addresses"]
        assert isinstance(addresses, tuple), "drawn so"
        yield f"{host} is exposed with {', '.join(map(str, addresses)) or 'no address'}"


def _service(_names: _Names, key: str, was: Item | None, item: Item | None) -> Iterator[str]:
    if item is None:
        yield f"service {key} was removed"
        return
    targets = item["targets"]
    assert isinstance(targets, tuple), "drawn so"
    if was is None or (was["port"], was["targets"]) != (item["port"], targets):
        port = f"{item['port']}/{item['protocol']}"
        yield f"service {key}: port {port} forwards to {_short(', '.join(map(str, targets)))}"
    if was is not None and was["trouble"] != item["trouble"]:
        yield f"service {key}: {item['trouble'] or 'healthy'}"


def _name(names: _Names, was: Item | None, item: Item | None) -> Iterator[str]:
    known = item or was
    assert known is not None, "one of the two is there"
    name, address = _short(known["name"]), known["address"]
    if item is None:
        yield f"{name} no longer resolves to {address}"
    elif was is None:
        yield f"{name} resolves to {address}"
    elif was["is_present"] != item["is_present"]:
        yield f"{name} at {address} is {'served again' if item['is_present'] else 'withheld: its host is unreachable'}"


def _range(names: _Names, was: Item | None, item: Item | None) -> Iterator[str]:
    if item is not None and (was is None or was["peer"] != item["peer"]):
        yield f"{item['lo']}-{item['hi']} belongs to {names.of(item['peer'])}"
