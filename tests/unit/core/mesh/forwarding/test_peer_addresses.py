"""Tests which underlay addresses containers are blocked from."""

from core.facts.keys import link_key
from core.facts.types import LinkRecord, gone
from core.mesh.forwarding.peer_addresses import ADDRESSES_MAX, PeerAddresses
from crdt.fact import Change
from tests.unit.core.contexts import context_of, link_to, publish
from tests.unit.core.playbook import HIGH, LOW


def blocked_after(*changes: Change) -> tuple[str, ...]:
    context = context_of(guards_ports=True)
    addresses = PeerAddresses(context)
    for change in changes:
        publish(context, LOW, change)
        addresses.facts_changed()
        (firewall,) = addresses.desired_objects()
    return firewall.peers


def test_address_stays_blocked_after_its_link_has_closed() -> None:
    assert blocked_after(link_to(HIGH, "10.0.0.9:6783"), gone(link_key(HIGH), LinkRecord)) == ("10.0.0.9",)


def test_only_valid_addresses_reach_the_firewall_in_canonical_form() -> None:
    texts = ("[FD00:0::9]:6783", "[fe80::9%eth0]:6783", "host9:6783", "10.0.0.9 }:6783", "")
    assert blocked_after(*(link_to(HIGH, text) for text in texts)) == ("fd00::9",)


def test_oldest_address_of_a_peer_is_evicted_at_the_limit() -> None:
    addresses = [f"10.0.{number}.9" for number in range(ADDRESSES_MAX + 1)]
    assert blocked_after(*(link_to(HIGH, f"{address}:6783") for address in addresses)) == tuple(addresses[1:])
