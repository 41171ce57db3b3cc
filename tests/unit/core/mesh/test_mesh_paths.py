"""Tests transport selection for a neighbour, when its link counts as established, and the reported status."""

from __future__ import annotations

import pytest

from core.effects import Persist, SetTimer
from core.events import LinkUp
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    STREAM,
    BroadcastTree,
    NextHop,
    OverlayFirewall,
    PlaintextPeer,
    Tap,
    Tunnel,
)
from core.mesh.allowed_transports import (
    FASTDP_IPV6,
    FOR_IPV6,
    LINK_LOCAL,
    NO_LOCAL_ESP,
    NO_REMOTE_ESP,
    ONLY_IPV4,
    link_policy_of,
    transports_of,
)
from core.mesh.forwarding_state import NOWHERE
from core.mesh.session import Session
from core.mesh.sessions import HOLD
from core.mesh.transport_selection import ASSUMED_MS, TIMER
from core.protocol.messages import Hello
from core.types import HostPort, LinkId
from tests.unit.core.frames import FAR_ID, NEXT, SESSION, Frames
from tests.unit.core.playbook import HIGH, ME, config, hello, of, sent

WITH_IPV6 = transports_of(config(fastdp_ipv6=True, esp_ipv6=True))


def test_a_link_is_established_when_a_transport_is_up_and_the_fast_one_is_preferred() -> None:
    book = Frames()
    book.opens(1)
    assert book.choice == (False, "")
    assert (book.line.state, book.line.info) == ("pending", f"unencrypted none   {HIGH}(n9)")
    assert book.line.why == "; ".join(f"{name}: no answer to probes yet" for name in (FASTDP, SLEEVE, STREAM))
    book.goes_up(SLEEVE)
    assert book.choice == (True, SLEEVE)
    assert book.line.why == "fastdp: no answer to probes yet"
    book.goes_up(FASTDP)
    assert book.choice == (True, FASTDP)
    assert (book.line.state, book.line.info, book.line.why) == ("established", f"unencrypted fastdp {HIGH}(n9)", "")
    book.goes_down(FASTDP, "nothing heard for 2.5 s")
    assert book.choice == (True, SLEEVE)
    assert book.line.why == "fastdp: nothing heard for 2.5 s"
    assert dict(book.line.attributes)["name"] == SLEEVE
    book.goes_down(SLEEVE)
    assert book.choice == (False, "")
    assert book.line.state == "pending"
    book.goes_up(FASTDP)
    assert book.choice == (True, FASTDP)


def test_neighbour_without_a_data_path_is_reachable_but_has_no_next_hop() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    assert book.replica.mesh.reachable(HIGH)
    assert not book.replica.mesh.next_hops
    book.goes_up(SLEEVE)
    book.fires("mesh/routes")
    assert book.replica.mesh.next_hops == {HIGH: HIGH}


def test_link_is_established_immediately_without_a_datapath_or_session_id() -> None:
    for book in (Frames(config()), Frames()):
        book.opens(1, "" if book.replica.desired() else SESSION)
        assert book.choice == (True, FASTDP)
        assert not book.wants(Tunnel)


def test_a_tunnel_is_created_once_both_short_ids_are_known() -> None:
    book = Frames()
    assert book.wants(Tap) == [Tap("weave-sleeve", 1376, 6783)]
    book.opens(1, port=7000)
    assert not book.wants(Tunnel)
    book.learns(1)
    tunnel = Tunnel(HIGH, SESSION, False, FAR_ID, "10.0.0.9", 7000, False, True, 1376)  # type: ignore[arg-type]  # a number
    assert book.wants(Tunnel) == [tunnel]


def test_transport_change_updates_next_hops_and_trees_but_not_the_graph() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_up(FASTDP)
    book.passes(1000)
    book.fires("mesh/routes")
    graph = book.replica.mesh.topology.graph
    fast = book.wants(NextHop, BroadcastTree)
    assert [item.by for item in fast if isinstance(item, NextHop)] == [FASTDP]
    book.goes_up(SLEEVE)
    book.goes_down(FASTDP)
    book.passes(1000)
    book.fires("mesh/routes")
    assert book.replica.mesh.topology.graph is graph
    slow = book.wants(NextHop, BroadcastTree)
    assert [item.key for item in slow] == [item.key for item in fast]
    assert [item.by for item in slow if isinstance(item, NextHop)] == [SLEEVE]
    own = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is None)
    far = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is not None)
    assert (own.children, own.sleeved) == (((FAR_ID, "10.0.0.9"),), (FAR_ID,))
    assert (far.parent, far.parent_number) == ("10.0.0.9", FAR_ID)


def test_older_ipv6_neighbour_uses_the_sleeve_instead_of_vxlan() -> None:
    book = Frames()
    book.opens(1, host="fd00::9")
    book.learns(1)
    assert [(item.address, item.tries_fastdp) for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [
        ("fd00::9", False)
    ]
    book.goes_up(FASTDP)
    assert book.choice == (False, ""), "nobody has asked for it"
    assert not book.wants(NextHop)
    book.goes_up(SLEEVE, address="[fd00::9]:6783")
    assert book.choice == (True, SLEEVE)
    assert (book.line.address, book.line.why) == ("[fd00::9]:40000", f"fastdp: {ONLY_IPV4}")
    book.passes(1000)
    book.fires("mesh/routes")
    assert book.wants(NextHop) == [NextHop(FAR_ID, FAR_ID, NOWHERE, 6784, SLEEVE)]  # type: ignore[arg-type]  # a number
    trees = [item for item in book.wants(BroadcastTree) if isinstance(item, BroadcastTree)]
    assert {(item.parent, item.parent_number, item.sleeved) for item in trees} == {
        (None, None, (FAR_ID,)),
        (NOWHERE, FAR_ID, ()),
    }


def test_ipv6_neighbour_uses_vxlan_if_both_ends_support_it() -> None:
    book = Frames(config(datapath=True, fastdp_ipv6=True))
    book.opens(1, host="fd00::9", transports=WITH_IPV6)
    book.learns(1)
    assert [item.tries_fastdp for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [True]
    book.goes_up(FASTDP, address="[fd00::9]:6784")
    assert book.choice == (True, FASTDP)
    book.passes(1000)
    book.fires("mesh/routes")
    assert book.wants(NextHop) == [NextHop(FAR_ID, FAR_ID, "fd00::9", 6784, FASTDP)]  # type: ignore[arg-type]  # a number
    trees = [item for item in book.wants(BroadcastTree) if isinstance(item, BroadcastTree)]
    assert {(item.parent, item.children) for item in trees} == {(None, ((FAR_ID, "fd00::9"),)), ("fd00::9", ())}


@pytest.mark.parametrize(
    ("here", "there", "host", "why"),
    [
        ({}, {}, "fd00::9", ""),
        ({}, {"transports": f"fastdp sleeve {FASTDP_IPV6}"}, "fd00::9", NO_REMOTE_ESP + FOR_IPV6),
        ({"esp_ipv6": False}, {}, "fd00::9", NO_LOCAL_ESP + FOR_IPV6),
        ({"esp_ipv6": False}, {}, "10.0.0.9", ""),
        ({}, {"esp": False}, "fd00::9", NO_REMOTE_ESP),
        ({}, {"transports": "fastdp sleeve stream"}, "fd00::9", ONLY_IPV4),
        ({"fastdp_ipv6": False}, {}, "fd00::9", ONLY_IPV4),
        ({}, {}, "fe80::9%2", LINK_LOCAL),
    ],
)
def test_link_policy_reports_why_encrypted_vxlan_over_ipv6_is_unavailable(
    here: dict[str, bool], there: dict[str, object], host: str, why: str
) -> None:
    settings = {"has_password": True, "esp": True, "fastdp_ipv6": True, "esp_ipv6": True, **here}
    greeting = hello(HIGH, **{"transports": WITH_IPV6, "esp": True, **there})
    connection = Session(LinkId(1), True, HostPort(host, 6783), None, 0, 0, 0, SESSION, is_encrypted=True)
    policy = link_policy_of(config(**settings), greeting, connection)
    assert (policy.no_fastdp, policy.has_esp) == (why, not why)


def test_vxlan_is_not_assumed_up_when_a_neighbour_reconnects_over_ipv6() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT, host="fd00::9")
    assert book.choice == (False, "")
    assert not book.wants(NextHop)


def test_reconnected_link_keeps_its_transport_until_the_prober_reports_on_it() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    assert book.choice == (True, FASTDP)
    book.goes_up(SLEEVE, NEXT)
    assert book.choice == (True, FASTDP)
    book.goes_down(FASTDP, session=NEXT)
    assert book.choice == (True, SLEEVE)


@pytest.mark.parametrize(
    ("transport", "is_silent_first", "is_told"),
    [(SLEEVE, True, True), (SLEEVE, False, False), (STREAM, False, True), (FASTDP, True, False)],
)
def test_link_fact_is_republished_if_an_assumed_transport_may_have_lost_frames(
    transport: str, is_silent_first: bool, is_told: bool
) -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(transport)
    book.loses(1)
    book.opens(2, NEXT)
    if is_silent_first:
        book.goes_down(transport, session=NEXT)
    effects = book.goes_up(transport, NEXT)
    assert book.choice == (True, transport)
    assert bool(of(effects, Persist)) == is_told


def test_unconfirmed_transport_times_out_in_favour_of_a_confirmed_one() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_up(SLEEVE, NEXT)
    book.passes(ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (True, SLEEVE)


def test_link_with_only_an_unconfirmed_transport_goes_down_after_two_timeouts() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_down(FASTDP, session=NEXT)
    book.passes(ASSUMED_MS)
    timers = [effect for effect in of(book.fires(TIMER + HIGH), SetTimer) if effect.name == TIMER + HIGH]
    assert book.choice == (True, FASTDP)
    assert timers[-1].due_ms == book.now_ms + ASSUMED_MS
    book.passes(ASSUMED_MS)
    book.fires(TIMER + HIGH)
    assert book.choice == (False, "")
    assert book.line.state == "pending"
    book.goes_up(SLEEVE, NEXT)
    assert book.choice == (True, SLEEVE)


def test_held_link_ignores_probe_failures_for_fastdp_but_not_for_the_sleeve() -> None:
    book = Frames()
    book.opens(1)
    book.goes_up(FASTDP)
    book.loses(1)
    book.goes_down(FASTDP, "nothing heard")
    assert book.choice == (True, FASTDP), "the kernel over there forwards without its agent"
    book.opens(2, NEXT)
    book.goes_up(SLEEVE, NEXT)
    book.goes_down(FASTDP, session=NEXT)
    book.loses(2)
    book.goes_down(SLEEVE, "nothing heard", NEXT)
    assert book.choice == (False, "")
    book.fires(HOLD + HIGH)
    assert book.replica.facts.get(ME, link_key(HIGH), LinkRecord) is None
    assert not book.replica.mesh.transport_selection.link_policies


def test_path_reports_for_old_sessions_or_unknown_transports_are_ignored() -> None:
    book = Frames()
    book.opens(1)
    book.loses(1)
    book.opens(2, NEXT)
    book.goes_up(FASTDP, SESSION)
    book.goes_up("pigeon", NEXT)
    assert book.choice == (False, "")


def test_disabled_transport_is_neither_used_nor_probed() -> None:
    book = Frames(config(datapath=True, fastdp=False))
    greeting = sent(book.happens(LinkUp(LinkId(9), False, HostPort("10.0.0.1", 1), None, "", False)), Hello)[0]
    assert greeting.transports == f"{SLEEVE} {STREAM}"
    book.opens(1)
    book.learns(1)
    book.goes_up(FASTDP)
    assert book.choice == (False, "")
    book.goes_up(SLEEVE)
    line = next(line for line in book.replica.mesh.describe().connections if line.peer == HIGH)
    assert line.why == "fastdp: disabled on this host"
    assert [item.tries_fastdp for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [False]

    book = Frames()
    book.opens(1, transports=SLEEVE)
    book.goes_up(SLEEVE)
    assert book.line.why == "fastdp: disabled on the peer"


def test_without_a_sleeve_nothing_is_probed_and_the_fast_datapath_counts_as_up() -> None:
    book = Frames(config(datapath=True, sleeve=False))
    book.opens(1)
    book.learns(1)
    assert book.choice == (True, FASTDP)
    assert not book.wants(Tap, Tunnel)
    book = Frames()
    book.opens(1, transports=FASTDP)
    assert book.choice == (True, FASTDP)


def test_with_a_password_frames_are_encrypted_unless_both_ends_are_in_trusted_subnets() -> None:
    trusting = {"datapath": True, "has_password": True, "trusted": ("10.0.0.0/8",)}
    book = Frames(config(**trusting))
    greeting = sent(book.happens(LinkUp(LinkId(9), False, HostPort("10.0.0.1", 1), None, NEXT, True)), Hello)[0]
    assert greeting.trusts
    assert book.wants(OverlayFirewall) == [OverlayFirewall(6784)]
    book.opens(1, is_sealed=True, trusts=True)
    book.learns(1)
    assert book.wants(PlaintextPeer) == [PlaintextPeer("10.0.0.9")]
    assert [item.is_sealed for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [False]

    book = Frames(config(**trusting))
    book.opens(1, is_sealed=True, trusts=False)
    book.learns(1)
    assert not book.wants(PlaintextPeer)
    assert [item.is_sealed for item in book.wants(Tunnel) if isinstance(item, Tunnel)] == [True]
    book.goes_up(FASTDP)
    assert book.choice == (False, ""), "no plain VXLAN"
    book.goes_up(SLEEVE)
    assert book.line.info == f"encrypted   sleeve {HIGH}(n9)"
    assert dict(book.line.attributes) == {"encrypted": True, "mtu": 1376, "name": SLEEVE}
    assert book.line.why == "fastdp: no ESP in this kernel"
    book = Frames(config(**trusting, esp=True))
    book.opens(1, is_sealed=True)
    assert book.line.why.startswith("fastdp: no ESP in the peer's kernel; sleeve: ")


def test_no_frames_are_sent_if_the_connection_should_be_encrypted_and_is_not() -> None:
    book = Frames(config(datapath=True, has_password=True))
    book.opens(1, is_sealed=False)
    book.learns(1)
    book.goes_up(SLEEVE)
    assert book.choice == (False, "")
    assert not book.wants(Tunnel, PlaintextPeer)


def test_restarted_agent_restores_transports_from_its_link_facts() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_up(SLEEVE)
    store = book.replica.store
    streams = tuple(store.delta_for(origin, 0) for origin in store.origins())
    again = Frames(streams=streams)
    assert again.choice == (True, SLEEVE)
    assert [item.by for item in again.wants(NextHop) if isinstance(item, NextHop)] == [SLEEVE]
    again.opens(1, NEXT)
    assert again.choice == (True, SLEEVE)
    again.goes_up(FASTDP, NEXT)
    assert again.choice == (True, FASTDP)


def test_stream_transport_is_used_only_while_no_other_transport_is_up() -> None:
    book = Frames()
    book.opens(1)
    book.learns(1)
    book.goes_down(SLEEVE, "no UDP")
    book.goes_down(FASTDP, "no VXLAN")
    book.goes_up(STREAM)
    assert book.choice == (True, STREAM)
    assert (book.line.info, book.line.why) == (
        f"unencrypted stream {HIGH}(n9)",
        "fastdp: no VXLAN; sleeve: no UDP",
    )
    book.fires("mesh/routes")
    assert [item.by for item in book.wants(NextHop) if isinstance(item, NextHop)] == [SLEEVE], (
        "the same process carries it"
    )
    book.goes_up(SLEEVE)
    assert book.choice == (True, SLEEVE)
    assert book.line.why == "fastdp: no VXLAN"
    book.goes_down(STREAM, "not needed")
    book.goes_down(SLEEVE, "no UDP")
    assert book.choice == (False, "")
    assert book.line.why == "fastdp: no VXLAN; sleeve: no UDP; stream: not needed"


def test_stream_transport_is_not_used_unless_the_peer_supports_it() -> None:
    book = Frames()
    book.opens(1, transports="fastdp sleeve")
    book.learns(1)
    book.goes_up(STREAM)
    assert book.choice == (False, "")
    assert "stream: disabled on the peer" in book.line.why


def test_only_the_dialling_end_opens_the_stream_at_the_port_it_connected_to() -> None:
    config_ = config(datapath=True)
    greeting = hello(HIGH, uid=1, port=7000)
    for outbound, wanted in ((True, 16_783), (False, 0)):
        remote = HostPort("10.0.0.9", 16_783 if outbound else 40_000)
        line = link_policy_of(config_, greeting, Session(LinkId(1), outbound, remote, None, 0, 0, 0, SESSION, False))
        assert (line.remote.port, line.stream_port) == (7000, wanted)
