"""Tests which VXLAN packets the model of the firewall and of IPsec lets through."""

from dataclasses import replace

import pytest

from core.kernel.objects import EspAssociation, EspCipher, EspPolicy, KernelObject, OverlayFirewall, PlaintextPeer
from sim.world.ipsec_model import CLEAR, Form, vxlan_rules_of

PEER = "10.0.0.2"
FIREWALL, POLICY = OverlayFirewall(6784), EspPolicy(PEER, 6784, 7)
OUTBOUND = EspAssociation(PEER, False, 7, 6784, "session", 1, True)
INBOUND = replace(OUTBOUND, is_inbound=True)


@pytest.mark.parametrize(
    ("objects", "form"),
    [
        ((), CLEAR),
        ((FIREWALL,), None),
        ((FIREWALL, PlaintextPeer(PEER)), CLEAR),
        ((FIREWALL, PlaintextPeer(PEER), POLICY), None),
        ((FIREWALL, POLICY, replace(OUTBOUND, spi=8)), None),
        ((FIREWALL, POLICY, OUTBOUND), OUTBOUND),
    ],
)
def test_firewall_drops_by_default_and_an_ipsec_policy_overrides_a_plaintext_exception(
    objects: tuple[KernelObject, ...], form: Form | None
) -> None:
    rules = vxlan_rules_of(objects)
    assert rules.out(PEER) == form
    assert rules.lets_in(PEER, CLEAR) == (form == CLEAR)


def test_esp_packet_needs_a_policy_and_an_association_with_the_same_key() -> None:
    rules = vxlan_rules_of((FIREWALL, POLICY, INBOUND))
    assert rules.lets_in(PEER, OUTBOUND)
    for difference in ({"spi": 8}, {"session": "other"}, {"epoch": 2}, {"from_dialler": False}):
        assert not rules.lets_in(PEER, replace(OUTBOUND, **difference))
    assert not rules.lets_in(PEER, replace(OUTBOUND, cipher=EspCipher.CHACHA20_POLY1305))
    assert not vxlan_rules_of((FIREWALL, INBOUND)).lets_in(PEER, OUTBOUND)
