"""Tests when a host dials the public addresses that a member publishes.

Each case changes one thing in a network in which this host has dialled a server in public, and has no link to a member.
"""

from dataclasses import dataclass, field

import pytest

from core.facts.index import FactIndex
from core.facts.keys import home_key, peer_key, underlay_key
from core.facts.types import HomeRecord, LinkRecord, PeerRecord, UnderlayRecord, put
from core.mesh.connections.dial_plan import DialPlan, Rule
from core.mesh.connections.dial_rules import Situation, plan_dials
from core.mesh.connections.operator_splits import Separation
from core.mesh.connections.remembered_addresses import LinkAddress, Remembered
from core.types import HostPort, PeerName
from crdt.fact import Fact, Origin
from tests.unit.core.playbook import HIGH, LOW, ME, config

SERVER, MEMBER = LOW, HIGH
PUBLIC, PUBLIC_IPV6 = "198.51.100.9", "2001:db8:9::9"
IN_PUBLIC, IN_PRIVATE = HostPort("203.0.113.1", 6783), HostPort("100.64.0.1", 6783)


@dataclass(frozen=True)
class Case:
    options: dict = field(default_factory=dict)
    own: tuple[str, ...] = ("192.168.1.5/24",)
    published: tuple[str, ...] = (f"{PUBLIC}/24",)
    allows_dials: bool = True
    server: LinkAddress = LinkAddress(IN_PUBLIC, was_dialled=True)  # noqa: RUF009  # a tuple
    situation: dict = field(default_factory=dict)

    def plan(self) -> DialPlan:
        facts = FactIndex(Origin(ME, 1))
        publish(facts, ME, UnderlayRecord(self.own, 0, 0, self.own))
        publish(facts, MEMBER, UnderlayRecord(self.published, 0, 0, self.published if self.allows_dials else ()))
        fields = {
            "config": config(**{"has_password": True} | self.options),
            "facts": facts,
            "remembered": Remembered(latest={SERVER: self.server}),
            "reached": frozenset((SERVER, MEMBER)),
            "selected": None,
            "separation": Separation(),
            "is_catching_up": False,
            **{name: {} for name in ("named", "listed", "reported", "sessions", "links")},
            **{name: frozenset() for name in ("served", "nodes")},
            **dict.fromkeys(("revoked", "removed"), ()),
        }
        return plan_dials(Situation(**fields | self.situation))


def publish(facts: FactIndex, peer: PeerName, underlay: UnderlayRecord) -> None:
    changes = (
        put(peer_key(), PeerRecord("host", "1", 6783, 0)),
        put(home_key(), HomeRecord("", "")),
        put(underlay_key(), underlay),
    )
    facts.absorb(Origin(peer, 1), [Fact(seq, it.key, it.kind, it.body) for seq, it in enumerate(changes, 1)])


BOTH_VERSIONS = (f"{PUBLIC_IPV6}/64", f"{PUBLIC}/24")
ONLY_INBOUND = LinkAddress(IN_PUBLIC, was_dialled=False)
CASES = {
    "by default": (Case(), [PUBLIC]),
    "in a trusted subnet": (Case({"trusted": ("198.51.100.0/24",)}), []),
    "beside a trusted subnet": (Case({"trusted": ("198.51.101.0/24",)}), [PUBLIC]),
    "without a password": (Case({"has_password": False}), []),
    "without discovery": (Case({"discovery": False}), []),
    "a private address": (Case(published=("172.16.0.9/24",)), []),
    "a member that allows no dials": (Case(allows_dials=False), []),
    "only this host's IP version": (Case(published=BOTH_VERSIONS), [PUBLIC]),
    "IPv4 first": (Case(own=("192.168.1.5/24", "2001:db8:5::5/64"), published=BOTH_VERSIONS), [PUBLIC, PUBLIC_IPV6]),
    "a host that stays in a tailnet": (Case(server=LinkAddress(IN_PRIVATE, was_dialled=True)), []),
    "a host that was only dialled from a public address": (Case(server=ONLY_INBOUND), []),
    "a public target that has dialled first": (
        Case(server=ONLY_INBOUND, situation={"named": {"vps": SERVER}}),
        [PUBLIC],
    ),
    "a link exists": (Case(situation={"links": {MEMBER: LinkRecord("10.1.0.9:6783", True, True, "fastdp")}}), []),
    "a large network selects it": (Case(situation={"selected": {MEMBER: None}}), [PUBLIC]),
    "a large network does not select it": (Case(situation={"selected": {}}), []),
    "a revoked member": (Case(situation={"revoked": (MEMBER,)}), []),
    "a removed member": (Case(situation={"removed": (MEMBER,)}), []),
}


@pytest.mark.parametrize("name", CASES)
def test_public_addresses_that_are_dialled(name: str) -> None:
    case, hosts = CASES[name]
    dials = [(dial.peer, dial.address) for dial in case.plan().members if dial.rule is Rule.PUBLIC]
    assert dials == [(MEMBER, HostPort(host, 6783)) for host in hosts]


def test_a_configured_target_is_dialled_even_in_a_trusted_subnet() -> None:
    case = Case({"trusted": ("198.51.100.0/24",)}, situation={"named": {PUBLIC: MEMBER}})
    assert case.plan().addresses_of(MEMBER) == [(PUBLIC, Rule.TARGET)]
