"""Describes the facts (replicated records), messages, requests and kernel operations of a simulation as text.

Hosts appear by nickname, never by peer name or underlay address. A kind of fact that has no description here, such as
one from a newer version, is shown by its key and fields, so nothing is omitted.
"""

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
from core.mesh.connections.configured_targets import targets_in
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
    """Describes events with the nicknames of a scenario's hosts."""

    def __init__(self, scenario: Scenario) -> None:
        self.names = tuple(host.nickname for host in scenario.hosts)
        self._by_peer = {str(peer_name(index)): name for index, name in enumerate(self.names)}
        self._by_address = {address_of(index): name for index, name in enumerate(self.names)}

    def plain(self, text: str) -> str:
        """Replace the peer names in a text with nicknames."""
        return PEER_NAME.sub(lambda match: self.peer(match[0]), text)

    def peer(self, name: str) -> str:
        """Return the nickname of a peer."""
        return self._by_peer.get(name, name)

    def target(self, text: str) -> str:
        """Return the nickname of the host at an underlay address, which may include a port."""
        return self._by_address.get(text.partition(":")[0], text)

    def fact(self, origin: Origin, fact: Fact) -> str:
        """Describe a fact, such as `h1 allocates 10.32.0.9 to c3`."""
        writer = self.peer(origin.peer)
        if fact.body is None:
            return self._deletion(writer, fact.key)
        body = parse(fact.kind, fact.body)
        if body is None:
            return f"{writer} writes {self.plain(fact.key)} ({fact.kind}, which this version cannot read)"
        describe = _FACTS.get(type(body))
        return describe(self, writer, fact.key, body) if describe is not None else self._record(writer, fact.key, body)

    def facts_of(self, message: Message) -> tuple[str, ...]:
        """Describe each fact in a message. A request for address space counts as one fact."""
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
        """Describe a request."""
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

    def answer(self, request: Asked) -> str:
        """Describe a request and its response."""
        what = self.question(request.question)
        if request.reply is None:
            return f"{what}: no response"
        if isinstance(request.reply, Ok):
            text = self.plain(request.reply.text).strip().replace("\n", "; ")
            return f"{what}: {text or 'done'}"
        return f"{what}: refused, {self.plain(request.reply.why)}"

    def op(self, op: Op) -> str:
        """Describe a kernel operation, such as `+ endpoint c3 ethwe`."""
        return f"{SIGNS[op.verb]} {' '.join(op.object.key)}"

    def op_result(self, result: OpResult) -> str:
        """Describe the result of a kernel operation; empty if it succeeded."""
        if isinstance(result, Done | Unchanged):
            return ""
        return f"{'not now' if isinstance(result, RetryLater) else 'refused'}: {self.plain(result.why)}"

    def _deletion(self, writer: str, key: str) -> str:
        prefix, _, rest = key.partition("/")
        first, _, second = rest.partition("/")
        match prefix:
            case "peer" if first == "started":
                return f"{writer} has restarted"
            case "link":
                return f"{writer} is disconnected from {self.peer(rest)}"
            case "ip" if HEX.fullmatch(second):
                return f"{writer} releases {address_text(Address(int(second, 16)))} from {first}"
            case "att":
                return f"{writer} detaches {first}"
            case "dns" | "srv" | "txt" if second:
                return f"{writer} removes the name {first} from {second.partition('/')[0]}"
            case "target":
                return f"{writer} forgets {self.target(rest)}"
            case "seed":
                return f"{writer} ends its {first}"
            case "takeover":
                return f"{writer} ends its takeover"
            case "home":
                return f"{writer} no longer shares a range"
            case "fence":
                return f"{writer} lifts its fence around {self.peer(rest)}"
            case "retired":
                return f"{writer} no longer lists {self.peer(rest)} as removed"
            case _:
                return f"{writer} deletes {self.plain(key)}"

    def _record(self, writer: str, key: str, body: Body) -> str:
        values = (f"{field.name} {_value(getattr(body, field.name))}" for field in fields(body))
        return self.plain(f"{writer} writes {key}: {', '.join(values)}")


def range_text(lo: Address, hi: Address) -> str:
    """Format a range with its last address included, such as `10.32.0.64-10.32.0.127`."""
    return f"{address_text(lo)}-{address_text(Address(hi - 1))}" if hi - lo > 1 else address_text(lo)


def _value(value: object) -> str:
    return " ".join(map(str, value)) if isinstance(value, tuple) else str(value)


def _peer(_describer: Describer, writer: str, _key: str, body: PeerRecord) -> str:
    adopted = f" and adopts its incarnation {body.adopts}" if body.adopts else ""
    return f"{writer} runs version {body.version}{adopted}"


def _link(describer: Describer, writer: str, key: str, body: LinkRecord) -> str:
    state = "is connected to" if body.established else "has no working link to"
    return f"{writer} {state} {describer.peer(read_link_key(key))}"


def _short_id(_describer: Describer, writer: str, _key: str, body: ShortIdRecord) -> str:
    return f"{writer} has short id {body.short_id}"


def _ring(describer: Describer, writer: str, _key: str, body: RingClaim) -> str:
    span = range_text(Address(body.lo), Address(body.hi))
    owner = describer.peer(body.owner)
    if owner == writer:
        return f"{writer} owns {span} ({describer.plain(body.why)})"
    return f"{writer} donates {span} to {owner}"


def _home(_describer: Describer, writer: str, _key: str, body: HomeRecord) -> str:
    if not body.universe:
        return f"{writer} shares no range"
    return f"{writer} shares {body.universe}{f' in ring {body.ring}' if body.ring else ', which is not divided yet'}"


def _promise(describer: Describer, writer: str, _key: str, body: SeedPromise) -> str:
    return f"{writer} promises ballot {body.round} to {describer.peer(body.proposer)}"


def _accepted(describer: Describer, writer: str, key: str, body: SeedAccepted) -> str:
    sharers = ", ".join(describer.peer(name) for name in body.value)
    if is_decided_key(key):
        return f"{writer} learns the decision: {sharers} share the range"
    return f"{writer} accepts ballot {body.round} of {describer.peer(body.proposer)}: {sharers} share the range"


def _proposal(describer: Describer, writer: str, _key: str, body: SeedProposal) -> str:
    if not body.round:
        return f"{writer} needs the range to be divided"
    if not body.value:
        return f"{writer} asks for promises for ballot {body.round}"
    return f"{writer} proposes in ballot {body.round} that {', '.join(map(describer.peer, body.value))} share the range"


def _address(_describer: Describer, writer: str, key: str, body: AddressRecord) -> str:
    return f"{writer} allocates {address_text(Address(body.address))} to {read_address_key(key)[0]}"


def _attachment(_describer: Describer, writer: str, key: str, body: AttachmentRecord) -> str:
    addresses = f" with {' '.join(body.addresses)}" if body.addresses else ""
    return f"{writer} attaches {read_attachment_key(key)[0]}{addresses}"


def _unmasked(_describer: Describer, writer: str, _key: str, body: UnmaskedRecord) -> str:
    return f"{writer} exposes {body.subnet} without masquerade"


def _name(_describer: Describer, writer: str, _key: str, body: NameRecord) -> str:
    return f"{writer} registers {body.name} for {body.container} at {address_text(Address(body.address))}"


def _port(_describer: Describer, writer: str, _key: str, body: PortRecord) -> str:
    return f"{writer} registers {body.service} for {body.container} at {body.name}, port {body.port}"


def _text(describer: Describer, writer: str, _key: str, body: TextRecord) -> str:
    return describer.plain(f"{writer} registers TXT records for {body.name}: {'; '.join(body.texts)}")


def _target(describer: Describer, writer: str, _key: str, body: TargetRecord) -> str:
    return f"{writer} will dial {describer.target(body.name)}"


def _targets(_describer: Describer, writer: str, _key: str, body: TargetList) -> str:
    return f"{writer} will dial {len(targets_in((body,)))} more targets"


def _forgotten(describer: Describer, writer: str, key: str, _body: ForgottenRecord) -> str:
    return f"{writer} will no longer dial {describer.peer(read_forgotten_key(key))}"


def _retired(describer: Describer, writer: str, key: str, body: RetiredRecord) -> str:
    missing = f" without a response from {', '.join(map(describer.peer, body.missing))}" if body.missing else ""
    return f"{writer} has removed {describer.peer(read_retired_key(key))}{missing}"


def _takeover(describer: Describer, writer: str, _key: str, body: TakeoverRecord) -> str:
    dead = ", ".join(describer.peer(name) for name in body.targets)
    forced = " (forced)" if body.force else ""
    return f"{writer} starts a takeover of {dead} and requests fences{forced}"


def _fence(describer: Describer, writer: str, key: str, body: FenceRecord) -> str:
    held = ", ".join(f"{seq} of incarnation {life}" for life, seq in zip(body.incarnations, body.seqs, strict=False))
    fenced, taker = describer.peer(read_fence_key(key)), describer.peer(body.taker)
    return f"{writer} fences {fenced} for {taker}, and holds {held or 'nothing'}"


# Any: each function takes the record type that is its key.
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
