"""Explains a DNS name: which hosts registered its records and when, and which records are currently not served."""

from collections.abc import Iterator

from core.containers.description import READY
from core.containers.index import ready_or_all
from core.dns.placed_names import PlacedNames
from core.dns.record_owners import RecordOwners
from core.dns.records import is_in_network
from core.dns.withheld_names import WithheldNames
from core.facts.keys import read_name_key
from core.facts.types import NameRecord, PortRecord, TextRecord
from core.types import Address, PeerName, address_text
from core.views.why.evidence import Evidence, ParsedFact, Step, cited

EARLIER_MAX = 20
"""Earlier answers that are shown; of more, the newest."""
NETWORKS_MAX = 20
"""The networks on which one name is explained. Each of them takes a pass over all records."""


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
    registered = dict.fromkeys(fact.body.name.lower() for fact in evidence.live(NameRecord))
    registered.update(dict.fromkeys(fact.body.name.lower() for fact in evidence.live(TextRecord)))
    registered.update(dict.fromkeys(_service(fact.body) for fact in evidence.live(PortRecord)))
    return tuple(registered)


def matching_names(evidence: Evidence, text: str) -> tuple[str, ...]:
    """Return the registered names that a word means. On a named network, it is `NAME` or `NAME.NETWORK`."""
    domain = evidence.past.context.config.domain
    own = absolute(text, domain)
    relative = own.removesuffix(domain).removesuffix(".")
    on_networks = (fact.body.name.lower() for fact in evidence.live(NameRecord) if is_in_network(fact.body))
    matches = {name for name in on_networks if relative in (name[:-1], name[:-1].rpartition(".")[0])}
    return (*((own,) if own in names(evidence) else ()), *sorted(matches - {own})[:NETWORKS_MAX])


WRONG_DATA = "withheld: another host has taken its service, or it belongs to another project of the same name"


def name_steps(evidence: Evidence, name: str) -> tuple[str, tuple[Step, ...]]:
    """Return a headline and the steps that explain a name."""
    hosts = [fact for fact in evidence.live(NameRecord) if fact.body.name.lower() == name]
    ports = [fact for fact in evidence.live(PortRecord) if name in (fact.body.name.lower(), _service(fact.body))]
    texts = [fact for fact in evidence.live(TextRecord) if fact.body.name.lower() == name]
    owners = RecordOwners(evidence.past.context)
    states = {fact: owners.of(fact.peer, fact.body).state for fact in hosts}
    placed, wrong_data = PlacedNames(evidence.past.context), WithheldNames(evidence.past.context)
    placed.refresh()
    wrong_data.refresh()
    usable = [fact for fact in hosts if not owners.is_withheld(fact.peer, fact.body, wrong_data)]
    shown = ready_or_all((fact, states[fact] == READY) for fact in usable if not _withheld(evidence, fact.peer))
    last_known = [] if shown else [it for it in usable if owners.is_placed(it.peer, it.body, placed)]
    shown = shown or last_known
    withheld, is_any_ready = len(hosts) - len(shown), any(states[fact] == READY for fact in shown)
    addresses = dict.fromkeys(address_text(Address(fact.body.address)) for fact in shown)
    headline = f"{name} resolves to {', '.join(addresses) or 'no address'}"
    if withheld:
        headline += f"; {withheld} withheld"
    steps: list[Step] = []
    for fact in hosts:
        target = address_text(Address(fact.body.address))
        why = str(fact.body.why) + evidence.heard(fact, fact.body.at_ms)
        text = f"{evidence.of(fact.peer)} registered {target} for {fact.body.container} ({why})"
        steps.append(Step(text, fact.body.at_ms, fact.cited, is_main=True))
        if fact not in usable:
            steps.append(Step(WRONG_DATA, depth=1, is_main=True))
            continue
        if fact in last_known:
            reason = f"served although {evidence.of(fact.peer)} is unreachable, because the service is placed there"
            steps.append(Step(reason, depth=1, is_main=True))
            continue
        steps += _why_withheld(evidence, fact.peer)
        if fact in shown and not evidence.has_route(fact.peer):
            reason = f"served for a few more seconds, although there is no route to {evidence.of(fact.peer)}"
            steps.append(Step(reason, depth=1, is_main=True))
        if states[fact] != READY and not _withheld(evidence, fact.peer):
            verdict = "withheld" if is_any_ready else "served, because no container with this name is ready"
            steps.append(Step(f"{verdict}: its container is {states[fact]}", depth=1, is_main=True))
    for port in ports:
        record = port.body
        text = (
            f"{evidence.of(port.peer)} registered the SRV record {_service(record)} for port {record.port} of "
            f"{record.name}"
        )
        steps += [Step(text, record.at_ms, port.cited, is_main=True), *_why_withheld(evidence, port.peer)]
    for txt in texts:
        text, data = f"{evidence.of(txt.peer)} registered the TXT record", f" {', '.join(txt.body.texts)!r}"
        steps += [Step(text, txt.body.at_ms, txt.cited, is_main=True, private=data), *_why_withheld(evidence, txt.peer)]
    return headline, (*steps, *_earlier(evidence, name))


def _service(record: PortRecord) -> str:
    return f"{record.service}.{record.name}".lower()


def _withheld(evidence: Evidence, peer: PeerName) -> str:
    """Return why the names of a peer are withheld; empty if they are answered."""
    if peer in evidence.dead:
        return f"{evidence.of(peer)} was removed and has published nothing since"
    if not evidence.is_served(peer):
        return f"{evidence.of(peer)} is unreachable from this host"
    return ""


def _why_withheld(evidence: Evidence, peer: PeerName) -> Iterator[Step]:
    why = _withheld(evidence, peer)
    if why:
        yield Step(f"withheld: {why}", depth=1, is_main=True)


def _earlier(evidence: Evidence, name: str) -> Iterator[Step]:
    steps = [
        Step(_earlier_text(evidence, fact), fact.body.at_ms, fact.cited, 1)
        for fact in evidence.replaced(NameRecord)
        if fact.body.name.lower() == name
    ]
    for deletion in evidence.deletions(lambda key: read_name_key(key)[0] == name):
        text = f"{evidence.of(deletion.origin.peer)} removed the record of {read_name_key(deletion.fact.key)[1]}"
        steps.append(Step(text, deletion.at_ms, cited(deletion.origin, deletion.fact.seq), 1))
    yield from sorted(steps, key=lambda step: -step.at_ms)[:EARLIER_MAX]
    if evidence.history_error:
        yield Step(f"previous records are unknown: {evidence.history_error}", depth=1)


def _earlier_text(evidence: Evidence, fact: ParsedFact[NameRecord]) -> str:
    target = address_text(Address(fact.body.address))
    return f"previously, {evidence.of(fact.peer)} registered {target} for {fact.body.container} ({fact.body.why})"
