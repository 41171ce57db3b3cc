"""Indexes network policy rules by the sources or destinations that they select.

The policy compiler needs the rules that match each class, a group of addresses that all policies treat alike. Thousands
of policies may select one container, and each may add a class, so comparing every class with every rule would take
quadratic time.
"""

from collections.abc import Collection
from dataclasses import replace
from itertools import chain

from core.policy.digest import peer_digest
from core.policy.model import Action, Policy, Rule, Tier, Workloads
from core.policy.verdicts import UNKNOWN


class RuleIndex:
    """The rules of some policies in one direction, by the digests of their peers."""

    def __init__(self, policies: tuple[Policy, ...], *, is_into: bool) -> None:
        """`policies` have rules for that direction, and are in the order of evaluation."""
        self._policies = policies
        self._is_into = is_into
        self._rules = [
            (position, rule) for position, policy in enumerate(policies) for rule in policy.rules(is_into=is_into) or ()
        ]
        self._isolating = [position for position, policy in enumerate(policies) if policy.tier == Tier.NAMESPACE][:1]
        """One NetworkPolicy is always kept: it isolates the container even if none of its rules matches."""
        self._for_any_peer = [rank for rank, (_, rule) in enumerate(self._rules) if rule.peers is None]
        self._by_peer: dict[int, list[int]] = {UNKNOWN: []}
        for rank, (_, rule) in enumerate(self._rules):
            for peer in rule.peers or ():
                self._by_peer.setdefault(peer_digest(peer), []).append(rank)
            # A rule that restricts containers by selector also restricts those that are not known yet.
            if rule.action is not Action.ACCEPT and any(isinstance(peer, Workloads) for peer in rule.peers or ()):
                self._by_peer[UNKNOWN].append(rank)

    def __contains__(self, peer: int) -> bool:
        """Return whether a peer's digest, or `UNKNOWN`, can affect the verdicts."""
        return peer in self._by_peer

    def policies_for(self, peers: Collection[int]) -> tuple[Policy, ...]:
        """Return policies that give a class the same verdicts as the whole set. O(n log n) in its matching rules."""
        kept: dict[int, list[Rule]] = {position: [] for position in self._isolating}
        for rank in sorted(dict.fromkeys(chain(self._for_any_peer, *(self._by_peer[peer] for peer in peers)))):
            position, rule = self._rules[rank]
            kept.setdefault(position, []).append(rule)
        return tuple(self._with_rules(self._policies[position], tuple(kept[position])) for position in sorted(kept))

    def _with_rules(self, policy: Policy, rules: tuple[Rule, ...]) -> Policy:
        return replace(policy, ingress=rules) if self._is_into else replace(policy, egress=rules)
