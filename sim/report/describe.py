"""Says what happens in a run: facts, messages, requests and kernel operations as people would say them.

Hosts are called by their nicknames everywhere; peer names and underlay addresses never show. What is not known here
(a kind of fact of a newer version) is shown by its key and fields, so that nothing is ever missing.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import fields
from typing import Any

from core import events
from core.effects import Ok
from core.facts.keys import (
    is_decided_key,
    read_address_key,
    read_attachment_key,
    read_fence_key,
    read_forgotten_key,
    read_link_key,
    read_retired_key,
)
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    Body,
    FenceRecord,
    ForgottenRecord,
    HomeRecord,
    LinkRecord,
    NameRecord,
    PeerRecord,
    PortRecord,
    RetiredRecord,
    RingClaim,
    SeedAccepted,
    SeedPromise,
    SeedProposal,
    ShortIdRecord,
    TakeoverRecord,
    TargetList,
    TargetRecord,
    TextRecord,
    UnmaskedRecord,
    parse,
)
from core.kernel.objects import Done, Op, OpResult, RetryLater, Unchanged, Verb
from core.mesh.named_targets import targets_in
from core.protocol.messages import Deltas, Message, Routed, SpaceAsk
from core.types import Address, address_text
from crdt.fact import Fact, Origin
from sim.report.run_log import Asked
from sim.scenario import Scenario
from sim.world.names import address_of, peer_name

PEER_NAME = re.compile(r"02:00:00:00(:[0-9a-f]{2}){2}")
HEX = re.compile(r"[0-9a-f]{1,32}")
SIGNS = {Verb.CREATE: "+", Verb.CHANGE: "~", Verb.REMOVE: "−"}


class Describer:
    """Knows what the hosts of a scenario are called."""

    def __init__(self, scenario: Scenario) -> None:
        self.names = tuple(host.nickname for host in scenario.hosts)
        self._by_peer = {str(peer_name(index)): name for index, name in enumerate(self.names)}
        self._by_address = {address_of(index): name for index, name in enumerate(self.names)}

    def plain(self, text: str) -> str:
        """Return a text with nicknames in place of peer names."""
        return PEER_NAME.sub(lambda found: self.peer(found[0]), text)

    def peer(self, name: str) -> str:
        """Return what a peer is called."""
        return self._by_peer.get(name, name)

    def target(self, text: str) -> str:
        """Return who is meant by an underlay address, with or without a port."""
        return self._by_address.get(text.partition(":")[0], text)

    def fact(self, origin: Origin, fact: Fact) -> str:
        """Say what a fact says: `h1 gives c3 10.32.0.9`."""
        who = self.peer(origin.peer)
        if fact.body is None:
            return self._deletion(who, fact.key)
        body = parse(fact.kind, fact.body)
        if body is None:
            return f"{who} writes {self.plain(fact.key)} ({fact.kind}, which this version cannot read)"
        say = _FACTS.get(type(body))
        return say(self, who, fact.key, body) if say is not None else self._record(who, fact.key, body)

    def facts_of(self, message: Message) -> tuple[str, ...]:
        """Say what a message tells, fact by fact; requests for space count as one."""
        if isinstance(message, Deltas):
            return tuple(self.fact(delta.origin, fact) for delta in message.deltas for fact in delta.facts)
        if isinstance(message, Routed):
            body = message.body
            span = range_text(body.lo, body.hi)
            if isinstance(body, SpaceAsk):
                part = "all" if body.exact else "some"
                return (f"{self.peer(message.source)} asks {self.peer(message.destination)} for {part} of {span}",)
            return (f"{self.peer(message.source)} cannot donate any of {span}: {self.plain(body.why)}",)
        return ()

    def question(self, question: events.CommandReceived | events.AttachRequested | events.DetachRequested) -> str:
        """Say what was asked."""
        if isinstance(question, events.AttachRequested):
            return f"attach {question.container}"
        if isinstance(question, events.DetachRequested):
            return f"detach {question.container}"
        match question.command:
            case events.Allocate(ident, _):
                return f"allocate an address for {ident}"
            case events.Claim(ident, cidr):
                return f"{ident} claims {cidr}"
            case events.Free(ident, _):
                return f"release the addresses of {ident}"
            case events.Connect(peers, _):
                return f"connect {' '.join(self.target(peer) for peer in peers)}"
            case events.Forget(peers):
                return f"forget {' '.join(self.target(peer) for peer in peers)}"
            case events.RemovePeers(peers, force):
                return f"rmpeer {'--force ' if force else ''}{' '.join(self.peer(peer) for peer in peers)}"
            case events.NameAdd(container, name, _):
                return f"dns-add {container} {name}"
            case events.NameRemove(container, name, _):
                return f"dns-remove {container} {name}"
            case events.SetNames(container, names):
                return f"{container} is named {' '.join(names) or 'nothing'}"
            case events.LookupSavedSettings(container, _):
                return f"look up the manual settings of {container}"
            case events.RestoreNames(container, _):
                return f"restore the DNS names of {container}"
            case events.FreeIdle(ident):
                return f"release the unattached addresses of {ident}"
            case events.NameLookup(name):
                return f"dns-lookup {name}"
            case events.Leave():
                return "reset"
            case _:
                return type(question.command).__name__.lower()

    def answer(self, asked: Asked) -> str:
        """Say what was asked and what came of it."""
        what = self.question(asked.question)
        if asked.reply is None:
            return f"{what}: no response"
        if isinstance(asked.reply, Ok):
            text = self.plain(asked.reply.text).strip().replace("\n", "; ")
            return f"{what}: {text or 'done'}"
        return f"{what}: refused, {self.plain(asked.reply.why)}"

    def op(self, op: Op) -> str:
        """Say what a kernel operation does: `+ endpoint c3 ethwe`."""
        return f"{SIGNS[op.verb]} {' '.join(op.object.key)}"

    def op_result(self, result: OpResult) -> str:
        """Say what came of a kernel operation; nothing if it worked."""
        if isinstance(result, Done | Unchanged):
            return ""
        return f"{'not now' if isinstance(result, RetryLater) else 'refused'}: {self.plain(result.why)}"

    def _deletion(self, who: str, key: str) -> str:
        prefix, _, rest = key.partition("/")
        first, _, second = rest.partition("/")
        match prefix:
            case "link":
                return f"{who} is disconnected from {self.peer(rest)}"
            case "ip" if HEX.fullmatch(second):
                return f"{who} releases {address_text(Address(int(second, 16)))} from {first}"
            case "att":
                return f"{who} detaches {first}"
            case "dns" | "srv" | "txt" if second:
                return f"{who} removes the name {first} from {second.partition('/')[0]}"
            case "target":
                return f"{who} forgets {self.target(rest)}"
            case "seed":
                return f"{who} ends its {first}"
            case "takeover":
                return f"{who} ends its takeover"
            case "home":
                return f"{who} no longer shares a range"
            case "fence":
                return f"{who} lifts its fence around {self.peer(rest)}"
            case "retired":
                return f"{who} no longer lists {self.peer(rest)} as removed"
            case _:
                return f"{who} deletes {self.plain(key)}"

    def _record(self, who: str, key: str, body: Body) -> str:
        values = (f"{field.name} {_value(getattr(body, field.name))}" for field in fields(body))
        return self.plain(f"{who} writes {key}: {', '.join(values)}")


def range_text(lo: Address, hi: Address) -> str:
    """Write a range as people do, with its last address: `10.32.0.64-10.32.0.127`."""
    return f"{address_text(lo)}-{address_text(Address(hi - 1))}" if hi - lo > 1 else address_text(lo)


def _value(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, tuple) else str(value)


def _peer(_describer: Describer, who: str, _key: str, body: PeerRecord) -> str:
    adopted = f" and adopts its incarnation {body.adopts}" if body.adopts else ""
    return f"{who} runs version {body.version}{adopted}"


def _link(words: Describer, who: str, key: str, body: LinkRecord) -> str:
    state = "is connected to" if body.established else "is connecting to"
    return f"{who} {state} {words.peer(read_link_key(key))}"


def _short_id(_describer: Describer, who: str, _key: str, body: ShortIdRecord) -> str:
    return f"{who} has short id {body.short_id}"


def _ring(words: Describer, who: str, _key: str, body: RingClaim) -> str:
    span = range_text(Address(body.lo), Address(body.hi))
    owner = words.peer(body.owner)
    if owner == who:
        return f"{who} owns {span} ({words.plain(body.why)})"
    return f"{who} donates {span} to {owner}"


def _home(_describer: Describer, who: str, _key: str, body: HomeRecord) -> str:
    if not body.universe:
        return f"{who} shares no range"
    return f"{who} shares {body.universe}{f' in ring {body.ring}' if body.ring else ', which is not divided yet'}"


def _promise(words: Describer, who: str, _key: str, body: SeedPromise) -> str:
    return f"{who} promises ballot {body.round} to {words.peer(body.proposer)}"


def _accepted(words: Describer, who: str, key: str, body: SeedAccepted) -> str:
    sharers = ", ".join(words.peer(name) for name in body.value)
    if is_decided_key(key):
        return f"{who} learns the decision: {sharers} share the range"
    return f"{who} accepts ballot {body.round} of {words.peer(body.proposer)}: {sharers} share the range"


def _proposal(words: Describer, who: str, _key: str, body: SeedProposal) -> str:
    if not body.round:
        return f"{who} needs the range to be divided"
    if not body.value:
        return f"{who} asks for promises for ballot {body.round}"
    return f"{who} proposes in ballot {body.round} that {', '.join(map(words.peer, body.value))} share the range"


def _address(_describer: Describer, who: str, key: str, body: AddressRecord) -> str:
    return f"{who} allocates {address_text(Address(body.address))} to {read_address_key(key)[0]}"


def _attachment(_describer: Describer, who: str, key: str, body: AttachmentRecord) -> str:
    addresses = f" with {' '.join(body.addresses)}" if body.addresses else ""
    return f"{who} attaches {read_attachment_key(key)[0]}{addresses}"


def _unmasked(_describer: Describer, who: str, _key: str, body: UnmaskedRecord) -> str:
    return f"{who} exposes {body.subnet} without masquerade"


def _name(_describer: Describer, who: str, _key: str, body: NameRecord) -> str:
    return f"{who} registers {body.name} for {body.container} at {address_text(Address(body.address))}"


def _port(_describer: Describer, who: str, _key: str, body: PortRecord) -> str:
    return f"{who} registers {body.service} for {body.container} at {body.name}, port {body.port}"


def _text(words: Describer, who: str, _key: str, body: TextRecord) -> str:
    return words.plain(f"{who} registers TXT records for {body.name}: {'; '.join(body.texts)}")


def _target(words: Describer, who: str, _key: str, body: TargetRecord) -> str:
    return f"{who} will dial {words.target(body.name)}"


def _targets(_words: Describer, who: str, _key: str, body: TargetList) -> str:
    return f"{who} will dial {len(targets_in((body,)))} more targets"


def _forgotten(words: Describer, who: str, key: str, _body: ForgottenRecord) -> str:
    return f"{who} will no longer dial {words.peer(read_forgotten_key(key))}"


def _retired(words: Describer, who: str, key: str, body: RetiredRecord) -> str:
    missing = f" without a response from {', '.join(map(words.peer, body.missing))}" if body.missing else ""
    return f"{who} has removed {words.peer(read_retired_key(key))}{missing}"


def _takeover(words: Describer, who: str, _key: str, body: TakeoverRecord) -> str:
    dead = ", ".join(words.peer(name) for name in body.targets)
    forced = " (forced)" if body.force else ""
    return f"{who} starts a takeover of {dead} and requests fences{forced}"


def _fence(words: Describer, who: str, key: str, body: FenceRecord) -> str:
    held = ", ".join(f"{seq} of incarnation {life}" for life, seq in zip(body.incarnations, body.seqs, strict=False))
    return f"{who} fences {words.peer(read_fence_key(key))} for {words.peer(body.taker)}, and holds {held or 'nothing'}"


# Any: each takes the body that its key names; the table is the proof.
_FACTS: dict[type[Body], Callable[[Describer, str, str, Any], str]] = {
    PeerRecord: _peer,
    LinkRecord: _link,
    ShortIdRecord: _short_id,
    RingClaim: _ring,
    HomeRecord: _home,
    SeedPromise: _promise,
    SeedAccepted: _accepted,
    SeedProposal: _proposal,
    AddressRecord: _address,
    AttachmentRecord: _attachment,
    UnmaskedRecord: _unmasked,
    TargetRecord: _target,
    TargetList: _targets,
    ForgottenRecord: _forgotten,
    RetiredRecord: _retired,
    TakeoverRecord: _takeover,
    FenceRecord: _fence,
    NameRecord: _name,
    PortRecord: _port,
    TextRecord: _text,
}
