"""Tests that other programs' rules on packet marks work as they would without weavenet."""

import re
from collections.abc import Iterator

import pytest

from core.kernel.nat_objects import Listener
from tests.kernel.firewall.commands import run
from tests.kernel.services_world import GATEWAY, World
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = [pytest.mark.quick, NEEDS_PRIVILEGES]
REMOTE, PORT, EXPORTED = "10.32.0.2", 8000, 80
# Only the request counts. The kernel's own IGMP and MLD reports have arbitrary marks, because `mark` shares its place
# in `struct sk_buff` with `reserved_tailroom`.
ON_BRIDGE = f"oifname weave udp dport {PORT}"
IN_TUNNEL = f"udp dport 6784 @th,224,16 0x0800 @th,312,8 17 @th,416,16 {PORT}"
"""The raw matches are the EtherType, the IP protocol and the destination port of the inner frame."""
RULES = """
table ip theirs; delete table ip theirs
table ip theirs {{
    set seen {{ type mark; flags dynamic; }}
    chain early {{ type filter hook prerouting priority -150; iifname to8 meta mark set {mark}; }}
    chain late {{ type filter hook {hook}; {packets} add @seen {{ meta mark }}; }}
}}
"""


@pytest.fixture(scope="module")
def world() -> Iterator[World]:
    world = World()
    try:
        world.serve(world.containers[REMOTE], REMOTE, PORT, "udp")
        world.set_listeners(Listener("udp", "", EXPORTED, ((REMOTE, PORT),)))
        yield world
    finally:
        world.remove()


def marks_seen(world: World, mark: int, *, hook: str, packets: str) -> set[int]:
    """Give the request of an export's client a mark, and return the marks that a later chain sees on some packets."""
    assert world.a.sh("nft", RULES.format(mark=mark, hook=hook, packets=packets)).stderr == ""
    assert world.query(world.out, world.ingress_ip, EXPORTED, "udp") == (REMOTE, GATEWAY)
    return {int(text, 16) for text in re.findall(r"0x\w+", run(world.a, "nft list set ip theirs seen"))}


@pytest.mark.parametrize("hook", ["forward priority 0", "postrouting priority -150", "postrouting priority 1000000"])
def test_chain_that_saves_or_compares_a_mark_sees_no_bit_of_ours(world: World, hook: str) -> None:
    assert marks_seen(world, 2, hook=hook, packets=ON_BRIDGE) == {2}


@pytest.mark.parametrize("masquerade_request", [0x4000, 0x40000], ids=["kube-proxy", "tailscale"])
def test_tunnel_loses_a_request_for_masquerading_and_keeps_other_bits(world: World, masquerade_request: int) -> None:
    """With 0x80000, Tailscale keeps its own packets out of its tunnel."""
    others, reserved = 0x80002, 0x1F000000
    seen = marks_seen(world, masquerade_request | others, hook="output priority 0", packets=IN_TUNNEL)
    assert {mark & ~reserved for mark in seen} == {others}
