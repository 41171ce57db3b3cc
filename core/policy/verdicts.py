"""Computes which protocols and ports a container's policies allow to or from one group of remote addresses.

The result is a default verdict and a list of exceptions. The kernel looks them up by longest prefix match, so each port
range is split into as few bit prefixes as possible, just as an address range is split into CIDRs.

`core/policy/compiler.py` calls `verdicts` for each group of addresses that all policies treat alike.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from heapq import heappop, heappush
from itertools import chain

from core.kernel.policy_objects import ANY_PROTOCOL, PORT_BITS
from core.policy.model import PROTOCOLS, Action, Policy, Ports, Rule, Tier, Workloads, evaluate, names_port
from core.types import PORT_MAX

NamedPort = tuple[str, int, int]
"""Name, protocol number and port of a container."""
Verdict = tuple[int, int, int, bool]
"""Protocol, port, prefix length of the port, and whether packets are allowed; see `PolicyRule`."""
UNKNOWN = 0
"""Appears among the matched peers of an overlay address whose container is not known to this host yet. Only traffic
that would be allowed for every possible container is allowed; see `readings`."""


@dataclass(frozen=True, slots=True)
class PeerIdentity:
    """The identity of a remote peer: everything about it that policies can distinguish."""

    matched: tuple[int, ...] = ()
    """The digests of the rule peers that match it, ascending."""
    ports: tuple[NamedPort, ...] = ()
    """Its ports whose names the sender's policies use, ascending."""

    def seen(self, *, is_into: bool) -> tuple[int, ...]:
        """Return the peers that select it in ingress rules (`is_into`), or in egress rules."""
        return self.matched


@dataclass(frozen=True, slots=True)
class SomeHost(PeerIdentity):
    """The identity of a host's overlay address. Ingress rules also match it by the host's underlay addresses.

    Egress rules do not, because the overlay address gives access to imported services.
    """

    as_client: tuple[int, ...] = ()
    """Takes the place of `matched` in ingress rules."""

    def seen(self, *, is_into: bool) -> tuple[int, ...]:
        return self.as_client if is_into else self.matched


def rule_matches(rule: Rule, matched: Collection[int]) -> bool:
    """Return whether a rule definitely matches a peer, regardless of the port."""
    return rule.peers is None or not rule.peer_digests.isdisjoint(matched)


def readings(policies: Iterable[Policy], matched: Collection[int], *, is_into: bool) -> tuple[tuple[Policy, ...], ...]:
    """Return the policies reduced to the rules that match a peer: one variant, or two if the peer is unknown.

    A packet is allowed only if every variant allows it. An unknown peer may match any selector and have any named
    ports, so a rule that may match it applies if it denies, and does not if it accepts. For a Pass rule in the admin
    tier either outcome can be the stricter one, hence the two variants. In the baseline tier, ignoring a Pass rule is
    always at least as strict.
    """
    every = tuple(policies)
    cases = (False, True) if UNKNOWN in matched else (False,)
    return tuple(
        tuple(_with_rules_for(policy, matched, is_into=is_into, is_passed_on=case) for policy in every)
        for case in cases
    )


def verdicts(
    policies: Iterable[Policy], identity: PeerIdentity, own_ports: tuple[NamedPort, ...], *, is_into: bool
) -> tuple[Verdict, ...]:
    """Return a set's verdicts for packets from a peer (`is_into`) or to it. O(n log n) in ports.

    `own_ports` are the named ports of the selected container. The first entry is the default for all protocols, and the
    others are exceptions to it.
    """
    variants = readings(policies, identity.matched, is_into=is_into)
    named = own_ports if is_into else identity.ports
    rest = all(
        evaluate(variant, is_into=is_into, matches=lambda rule: not rule.ports).is_allowed for variant in variants
    )
    entries: list[Verdict] = [(ANY_PROTOCOL, 0, 0, rest)]
    for protocol in PROTOCOLS.values():
        sweeps = [_sweep(variant, protocol, named, is_into=is_into) for variant in variants]
        allowed = [rest] * len(sweeps)
        range_start: int | None = None
        for start in (*sorted(dict.fromkeys(chain.from_iterable(sweeps))), PORT_MAX + 1):
            allowed = [sweep.get(start, before) for sweep, before in zip(sweeps, allowed, strict=True)]
            is_other = start <= PORT_MAX and all(allowed) != rest
            if is_other and range_start is None:
                range_start = start
            elif not is_other and range_start is not None:
                entries.extend((protocol, port, bits, not rest) for port, bits in prefixes(range_start, start - 1))
                range_start = None
    return tuple(entries)


def prefixes(first: int, last: int) -> Iterator[tuple[int, int]]:
    """Split a port range into prefixes: the lowest port and the prefix length of each."""
    while first <= last:
        size = first & -first or 1 << PORT_BITS
        while size > last - first + 1:
            size >>= 1
        yield first, PORT_BITS + 1 - size.bit_length()
        first += size


def _with_rules_for(policy: Policy, matched: Collection[int], *, is_into: bool, is_passed_on: bool) -> Policy:
    """Return a policy with only the rules that match a peer. `is_passed_on` applies Pass rules that may match."""
    rules = policy.rules(is_into=is_into)
    if rules is not None and UNKNOWN in matched:
        counting = (Action.DENY, Action.PASS) if is_passed_on and policy.tier == Tier.ADMIN else (Action.DENY,)
        widened = (_for_unknown(rule, matched, is_into=is_into) if rule.action in counting else rule for rule in rules)
        rules = tuple(widened)
    kept = None if rules is None else tuple(rule for rule in rules if rule_matches(rule, matched))
    into, out_of = (kept, None) if is_into else (None, kept)
    return replace(policy, ingress=into, egress=out_of)


def _for_unknown(rule: Rule, matched: Collection[int], *, is_into: bool) -> Rule:
    """Widen a rule for an unknown peer: it matches if it could, and its named ports become all ports."""
    may_match = rule_matches(rule, matched) or any(isinstance(peer, Workloads) for peer in rule.peers or ())
    ports = rule.ports
    if not is_into and any(entry.name for entry in ports):
        plain = (entry for entry in ports if not entry.name)
        kinds = (entry.protocol for entry in ports if entry.name)
        named = (Ports(kind) for proto in kinds for kind in (PROTOCOLS.values() if proto == ANY_PROTOCOL else (proto,)))
        ports = tuple(dict.fromkeys((*plain, *named)))
    return replace(rule, peers=None if may_match else rule.peers, ports=ports)


def has_port(rule: Rule, protocol: int, port: int, named: tuple[NamedPort, ...]) -> bool:
    """Return whether a rule matches a port. `named` are the receiver's named ports."""
    return not rule.ports or any(names_port(ports, protocol, port, named) for ports in rule.ports)


def _sweep(
    policies: Sequence[Policy], protocol: int, named: tuple[NamedPort, ...], *, is_into: bool
) -> dict[int, bool]:
    """Return whether packets pass, for each port at which that may change.

    The result equals that of `evaluate` for every port. Only the first matching rule of each tier counts, so this walks
    up the ports and keeps the rules that cover the current one in a heap per tier.
    """
    rules = [(policy.tier, rule) for policy in policies for rule in policy.rules(is_into=is_into) or ()]
    is_isolated = any(
        policy.tier == Tier.NAMESPACE and policy.rules(is_into=is_into) is not None for policy in policies
    )
    starting: dict[int, list[tuple[int, int]]] = {0: []}
    for rank, (_, rule) in enumerate(rules):
        for first, last in _ranges(rule, protocol, named):
            starting.setdefault(first, []).append((rank, last))
            starting.setdefault(last + 1, [])
    starting.pop(PORT_MAX + 1, None)
    covering: dict[Tier, list[tuple[int, int]]] = {tier: [] for tier in Tier}
    allowed: dict[int, bool] = {}
    for port in sorted(starting):
        for rank, last in starting[port]:
            heappush(covering[rules[rank][0]], (rank, last))
        for heap in covering.values():
            while heap and heap[0][1] < port:
                heappop(heap)
        actions = {tier: rules[heap[0][0]][1].action for tier, heap in covering.items() if heap}
        allowed[port] = _is_allowed(actions, is_isolated=is_isolated)
    return allowed


def _is_allowed(actions: Mapping[Tier, Action], *, is_isolated: bool) -> bool:
    """Decide a packet by the action of the first matching rule in each tier."""
    if actions.get(Tier.ADMIN, Action.PASS) is not Action.PASS:
        return actions[Tier.ADMIN] is Action.ACCEPT
    if is_isolated:
        return actions.get(Tier.NAMESPACE) is Action.ACCEPT
    return actions.get(Tier.BASELINE) is not Action.DENY


def _ranges(rule: Rule, protocol: int, named: tuple[NamedPort, ...]) -> Iterator[tuple[int, int]]:
    """Yield the first and last port of each range that a rule matches in one protocol."""
    if not rule.ports:
        yield 0, PORT_MAX
    for ports in rule.ports:
        if ports.name:
            yield from ((port, port) for _, _, port in named if names_port(ports, protocol, port, named))
        elif ports.protocol == protocol:
            yield ports.first, ports.last
