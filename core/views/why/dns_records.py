"""Explains a name: who registered its addresses, ports and texts, when, and which of them are withheld."""

from __future__ import annotations

from collections.abc import Iterator

from core.facts.keys import read_name_key
from core.facts.types import NameRecord, PortRecord, TextRecord
from core.types import Address, PeerName, address_text
from core.views.why.evidence import Evidence, ParsedFact, Step, cited

EARLIER_MAX = 20
"""Earlier answers that are shown; of more, the newest."""


def absolute(text: str, domain: str) -> str:
    """Return a name in lower case and absolute. A relative one belongs to the weave domain."""
    lower = text.lower()
    if lower.endswith("."):
        return lower
    if f"{lower}.".endswith(f".{domain}"):
        return f"{lower}."
    return f"{lower}.{domain}"


def names(evidence: Evidence) -> tuple[str, ...]:
    """Return all registered names, in lower case."""
    found = dict.fromkeys(said.body.name.lower() for said in evidence.live(NameRecord))
    found.update(dict.fromkeys(said.body.name.lower() for said in evidence.live(TextRecord)))
    found.update(dict.fromkeys(_service(said.body) for said in evidence.live(PortRecord)))
    return tuple(found)


def name_steps(evidence: Evidence, name: str) -> tuple[str, tuple[Step, ...]]:
    """Return a headline and the steps that explain a name."""
    hosts = [said for said in evidence.live(NameRecord) if said.body.name.lower() == name]
    ports = [said for said in evidence.live(PortRecord) if name in (said.body.name.lower(), _service(said.body))]
    texts = [said for said in evidence.live(TextRecord) if said.body.name.lower() == name]
    shown = [address_text(Address(said.body.address)) for said in hosts if not _withheld(evidence, said.peer)]
    withheld = len(hosts) - len(shown)
    headline = f"{name} resolves to {', '.join(dict.fromkeys(shown)) or 'no address'}"
    if withheld:
        headline += f"; {withheld} withheld"
    steps: list[Step] = []
    for said in hosts:
        target = address_text(Address(said.body.address))
        why = str(said.body.why) + evidence.heard(said, said.body.at_ms)
        text = f"{evidence.of(said.peer)} registered {target} for {said.body.container} ({why})"
        steps += [Step(text, said.body.at_ms, said.cited), *_why_withheld(evidence, said.peer)]
    for port in ports:
        record = port.body
        text = (
            f"{evidence.of(port.peer)} registered the SRV record {_service(record)} for port {record.port} of "
            f"{record.name}"
        )
        steps += [Step(text, record.at_ms, port.cited), *_why_withheld(evidence, port.peer)]
    for one in texts:
        text = f"{evidence.of(one.peer)} registered the TXT record {', '.join(one.body.texts)!r}"
        steps += [Step(text, one.body.at_ms, one.cited), *_why_withheld(evidence, one.peer)]
    return headline, (*steps, *_earlier(evidence, name))


def _service(record: PortRecord) -> str:
    return f"{record.service}.{record.name}".lower()


def _withheld(evidence: Evidence, peer: PeerName) -> str:
    """Return why the names of a peer are withheld; empty if they are answered."""
    if peer in evidence.dead:
        return f"{evidence.of(peer)} was removed and has published nothing since"
    if peer != evidence.me and not evidence.past.reachable(peer):
        return f"{evidence.of(peer)} is unreachable from this host"
    return ""


def _why_withheld(evidence: Evidence, peer: PeerName) -> Iterator[Step]:
    why = _withheld(evidence, peer)
    if why:
        yield Step(f"withheld: {why}", depth=1)


def _earlier(evidence: Evidence, name: str) -> Iterator[Step]:
    found = [
        Step(_earlier_text(evidence, said), said.body.at_ms, said.cited, 1)
        for said in evidence.replaced(NameRecord)
        if said.body.name.lower() == name
    ]
    for one in evidence.deletions(lambda key: read_name_key(key)[0] == name):
        text = f"{evidence.of(one.origin.peer)} removed the record of {read_name_key(one.fact.key)[1]}"
        found.append(Step(text, one.at_ms, cited(one.origin, one.fact.seq), 1))
    yield from sorted(found, key=lambda step: -step.at_ms)[:EARLIER_MAX]
    if evidence.history_trouble:
        yield Step(f"previous records are unknown: {evidence.history_trouble}", depth=1)


def _earlier_text(evidence: Evidence, said: ParsedFact[NameRecord]) -> str:
    target = address_text(Address(said.body.address))
    return f"previously, {evidence.of(said.peer)} registered {target} for {said.body.container} ({said.body.why})"
