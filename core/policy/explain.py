"""Explains whether a connection is allowed, and which policies decide it: `weave why web db:5432`."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from core.containers.index import by_holder
from core.context import Context
from core.events import PolicyExplain
from core.facts.keys import workload_key
from core.facts.types import ContainerRecord, ServiceRecord, WorkloadRecord
from core.formats.numbers import whole_number
from core.policy.bypass import network_text, network_towards, networks_text, remedy
from core.policy.compiler import Tables
from core.policy.equivalence_classes import Workload, WorkloadId
from core.policy.forwarding import GRANT_LABEL, REQUEST_LABEL
from core.policy.model import PROTOCOLS, Decision, evaluate, order
from core.policy.registry import PolicyRegistry
from core.policy.shared_networks import (
    identities_at,
    identities_named,
    networks_by_identity,
    networks_of,
    with_siblings,
)
from core.policy.verdicts import has_port, readings
from core.types import PORT_MAX, Address, PeerName, Subnet, address_of, address_text, is_v4, utc_text

MATCHES_MAX = 8
"""Containers of the same name that a message lists."""


class AmbiguousTarget(ValueError):
    """An argument does not identify exactly one container, address or port."""


@dataclass(frozen=True, slots=True)
class End:
    """One end of a connection."""

    title: str
    """The display name, such as `shop/web`."""
    address: Address
    workload: Workload
    key: WorkloadId | None
    """None for an external address."""


def explain(context: Context, registry: PolicyRegistry, tables: Tables | None, command: PolicyExplain) -> str:
    """Return the answer, several lines. `tables` is None while there is no policy. Raises: AmbiguousTarget."""
    _port(command.port)
    senders = with_siblings(context.facts, _identities(context, command.source))
    is_service = any(record.name == command.target for _, _, record in context.facts.all(ServiceRecord))
    receivers = [] if is_service and tables is None else _identities(context, command.target)
    networks = networks_by_identity(context.facts)
    ours, theirs = networks_of(senders, networks), networks_of(receivers, networks)
    if ours and theirs:
        shared = next((network for network in ours if network in theirs), None)
        if shared is None:
            return _no_shared_network_text(command, ours, theirs)
        senders, receivers = ([key for key in keys if networks.get(key) == shared] for keys in (senders, receivers))
    if tables is None:
        return "allowed: there is no network policy\n"
    sources = _ends(context, tables, command.source, senders)
    return _verdict(context, registry, tables, command, (sources, _ends(context, tables, command.target, receivers)))


def _no_shared_network_text(command: PolicyExplain, ours: list[str], theirs: list[str]) -> str:
    source, target = command.source, command.target
    return (
        f"unreachable: {source} to {target}\n"
        f"  they share no network: {source} is on {', '.join(ours)}, and {target} is on {', '.join(theirs)}\n"
        f"  add a common network to both services in their Compose files, or run 'docker network connect {theirs[0]} "
        "CONTAINER' on the source's host\n"
    )


def _verdict(
    context: Context,
    registry: PolicyRegistry,
    tables: Tables,
    command: PolicyExplain,
    ends: tuple[list[End], list[End]],
) -> str:
    """Return what the policies decide. Raises: AmbiguousTarget."""
    protocol, port = _port(command.port)
    sources, targets = ends
    pairs = [(src, dst) for src in sources for dst in targets if is_v4(src.address) == is_v4(dst.address)]
    if not pairs:
        raise AmbiguousTarget(f"{command.source} and {command.target} have no addresses of the same family")
    containers = by_holder(context.facts)
    sender, receiver = (containers.get(end[0].key or ("", "")) for end in ends)
    source, target = min(pairs, key=lambda pair: bool(sender and network_towards(sender, pair[1].address)))
    to = f"{target.title} on {port}/{command.port.partition('/')[2] or 'tcp'}"
    if source.key is not None and source.key == target.key:
        return f"allowed: policies do not apply to traffic from {source.title} to itself\n"
    if sender is not None and (network := network_towards(sender, target.address)):
        return _bypass_text(source, to, network, sender, is_to_overlay=target.key is not None)
    out = _decide(tables, (source, target), protocol, port, is_into=False)
    into = _decide(tables, (target, source), protocol, port, is_into=True)
    is_allowed = out.is_allowed and into.is_allowed
    lines = [f"{'allowed' if is_allowed else 'denied'}: {source.title} to {to}"]
    lines += _decision_lines(registry, source, out, "egress of")
    lines += _decision_lines(registry, target, into, "ingress of")
    if is_allowed and source.key is None and tables.policies:
        lines.append(
            f"  if a container forwards it, that needs the label {REQUEST_LABEL}=true, and its namespace "
            f"{GRANT_LABEL}=true"
        )
    if receiver is not None and receiver.other_networks and not is_allowed:
        lines.append(
            f"  this covers only the address {address_text(target.address)}: {target.title} also has an interface on "
            f"{networks_text(receiver)}, where policies do not apply, neither to its neighbours nor to published ports"
        )
    return "".join(f"{line}\n" for line in lines)


def _bypass_text(source: End, to: str, network: str, sender: ContainerRecord, *, is_to_overlay: bool) -> str:
    """Explain a connection that does not leave its source through the overlay."""
    route = f"{source.title} sends it through {network_text(network)}, where policies do not apply"
    if is_to_overlay:
        # The host drops it unless it is exposed in the target's subnet, and then it is the source that policies see.
        return f"not on the overlay: {source.title} to {to}\n  the target is in another subnet, so {route}\n"
    return f"allowed: {source.title} to {to}\n  {route}\n  {remedy([sender])}\n"


def title_at(context: Context, tables: Tables, address: str) -> str:
    """Return the display name of the container with an address, or the address itself if no container has it."""
    holder = tables.holder(address_of(address))
    return address if holder is None else _title(context, holder)


def _decide(tables: Tables, ends: tuple[End, End], protocol: int, port: int, *, is_into: bool) -> Decision:
    """Evaluate the first end's policies for traffic with the second end."""
    own, other = ends
    if other.key is None:
        width = 32 if is_v4(other.address) else 128
        identity = tables.classes.outside(Subnet(other.address, width))
    else:
        identity = tables.classes.identity_of(other.workload, other.address)
    named = own.workload.ports if is_into else other.workload.ports
    policies = sorted((policy for policy, _ in tables.selecting(own.workload, is_into=is_into)), key=order)
    variants = readings(policies, identity.seen(is_into=is_into), is_into=is_into)
    decisions = [
        evaluate(variant, is_into=is_into, matches=lambda rule: has_port(rule, protocol, port, named))
        for variant in variants
    ]
    decision, variant = min(zip(decisions, variants, strict=True), key=lambda pair: pair[0].is_allowed)
    # Each variant has the same policies in the same order, reduced to the rules that match this peer.
    whole = (policy for policy, read in zip(policies, variant, strict=True) if read is decision.policy)
    return replace(decision, policy=next(whole, None))


def _decision_lines(registry: PolicyRegistry, end: End, decision: Decision, direction: str) -> Iterator[str]:
    policy = decision.policy
    if policy is None:
        yield f"  {direction} {end.title}: not restricted by any policy"
        return
    if decision.rule is not None:
        verb = "allows" if decision.is_allowed else "denies"
        yield f"  {direction} {end.title}: {policy.title} {verb} it, {decision.rule.name}"
    else:
        yield f"  {direction} {end.title}: {policy.title} selects {end.title}, and no rule of any policy allows it"
    for known in registry.known.values():
        if known.content == policy:
            yield f"    since {utc_text(known.record.at_ms)} UTC, by {known.record.author}"


def _identities(context: Context, text: str) -> list[WorkloadId]:
    """Return the containers that an argument refers to; none for an external address. Raises: AmbiguousTarget."""
    if (address := _address(text)) is not None:
        return identities_at(context.facts, address)
    if matches := identities_named(context.facts, text):
        return matches
    raise _not_found(text)


def _address(text: str) -> Address | None:
    try:
        return address_of(text.removeprefix("[").removesuffix("]"))
    except ValueError:
        return None


def _not_found(text: str) -> AmbiguousTarget:
    return AmbiguousTarget(f"no container named {text[:64]!r} is on the network; see 'weave ls'")


def _ends(context: Context, tables: Tables, text: str, matches: list[WorkloadId]) -> list[End]:
    """Resolve an argument, which has these `matches`, to the addresses that it refers to. Raises: AmbiguousTarget."""
    if (address := _address(text)) is not None:
        holder = tables.holder(address)
        if holder is None:
            return [End(address_text(address), address, Workload(None), None)]
        return [End(_title(context, holder), address, tables.classes.workloads[holder], holder)]
    present = [key for key in matches if key in tables.classes.workloads]
    if len(present) > 1:
        names = ", ".join(_title(context, key) for key in present[:MATCHES_MAX])
        raise AmbiguousTarget(f"{text} is ambiguous, it matches {names}: use NAMESPACE/NAME or an address")
    if not present:
        raise _not_found(text)
    workload = tables.classes.workloads[present[0]]
    return [End(_title(context, present[0]), address, workload, present[0]) for address in workload.addresses]


def _title(context: Context, key: WorkloadId) -> str:
    record = context.facts.get(PeerName(key[0]), workload_key(key[1]), WorkloadRecord)
    return key[1][:12] if record is None else f"{record.namespace}/{record.name}"


def _port(text: str) -> tuple[int, int]:
    number, _, protocol = text.partition("/")
    kind = PROTOCOLS.get((protocol or "tcp").upper())
    port = whole_number(number, 1, PORT_MAX)
    if kind is None or port is None:
        raise AmbiguousTarget(
            f"{text[:64]!r} is not a valid port: use 1 to {PORT_MAX}, followed by /udp or /sctp unless it is TCP"
        )
    return kind, port
