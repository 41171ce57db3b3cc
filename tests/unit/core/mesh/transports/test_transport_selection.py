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
from core.mesh.connections.session import Session
from core.mesh.connections.sessions import HOLD
from core.mesh.forwarding.forwarding_state import NOWHERE
from core.mesh.transports.allowed_transports import (
    FASTDP_IPV6,
    FOR_IPV6,
    LINK_LOCAL,
    NO_LOCAL_ESP,
    NO_REMOTE_ESP,
    ONLY_IPV4,
    link_policy_of,
    transports_of,
)
from core.mesh.transports.transport_selection import ASSUMED_MS, TIMER
from core.protocol.messages import Hello
from core.types import HostPort, LinkId
from tests.unit.core.frames import NEXT_SESSION, PEER_SHORT_ID, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH, ME, config, hello, of, sent

WITH_IPV6 = transports_of(config(fastdp_ipv6=True, esp_ipv6=True))


def test_a_link_is_established_when_a_transport_is_up_and_the_fast_one_is_preferred() -> None:
    host = DatapathHost()
    host.accept(1)
    assert host.link_state == (False, "")
    assert (host.status.state, host.status.info) == ("pending", f"unencrypted none   {HIGH}(n9)")
    assert host.status.why == "; ".join(f"{name}: no answer to probes yet" for name in (FASTDP, SLEEVE, STREAM))
    host.path_up(SLEEVE)
    assert host.link_state == (True, SLEEVE)
    assert host.status.why == "fastdp: no answer to probes yet"
    host.path_up(FASTDP)
    assert host.link_state == (True, FASTDP)
    assert (host.status.state, host.status.info, host.status.why) == (
        "established",
        f"unencrypted fastdp {HIGH}(n9)",
        "",
    )
    host.path_down(FASTDP, "nothing heard for 2.5 s")
    assert host.link_state == (True, SLEEVE)
    assert host.status.why == "fastdp: nothing heard for 2.5 s"
    assert dict(host.status.attributes)["name"] == SLEEVE
    host.path_down(SLEEVE)
    assert host.link_state == (False, "")
    assert host.status.state == "pending"
    host.path_up(FASTDP)
    assert host.link_state == (True, FASTDP)


def test_neighbour_without_a_data_path_is_reachable_but_has_no_next_hop() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    assert host.replica.mesh.reachable(HIGH)
    assert not host.replica.mesh.next_hops
    host.path_up(SLEEVE)
    host.fire_timer("mesh/routes")
    assert host.replica.mesh.next_hops == {HIGH: HIGH}


def test_link_is_established_immediately_without_a_datapath_or_session_id() -> None:
    for host in (DatapathHost(config()), DatapathHost()):
        host.accept(1, "" if host.replica.desired() else SESSION)
        assert host.link_state == (True, FASTDP)
        assert not host.desired_objects(Tunnel)


def test_a_tunnel_is_created_once_both_short_ids_are_known() -> None:
    host = DatapathHost()
    assert host.desired_objects(Tap) == [Tap("weave-sleeve", 1376, 6783)]
    host.accept(1, port=7000)
    assert not host.desired_objects(Tunnel)
    host.receive_peer_facts(1)
    tunnel = Tunnel(HIGH, SESSION, False, PEER_SHORT_ID, "10.0.0.9", 7000, False, True, 1376)  # type: ignore[arg-type]  # a number
    assert host.desired_objects(Tunnel) == [tunnel]


def test_transport_change_updates_next_hops_and_trees_but_not_the_graph() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    host.advance(1000)
    host.fire_timer("mesh/routes")
    graph = host.replica.mesh.topology.graph
    fast = host.desired_objects(NextHop, BroadcastTree)
    assert [item.by for item in fast if isinstance(item, NextHop)] == [FASTDP]
    host.path_up(SLEEVE)
    host.path_down(FASTDP)
    host.advance(1000)
    host.fire_timer("mesh/routes")
    assert host.replica.mesh.topology.graph is graph
    slow = host.desired_objects(NextHop, BroadcastTree)
    assert [item.key for item in slow] == [item.key for item in fast]
    assert [item.by for item in slow if isinstance(item, NextHop)] == [SLEEVE]
    own = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is None)
    remote = next(item for item in slow if isinstance(item, BroadcastTree) and item.parent is not None)
    assert (own.children, own.sleeved) == (((PEER_SHORT_ID, "10.0.0.9"),), (PEER_SHORT_ID,))
    assert (remote.parent, remote.parent_number) == ("10.0.0.9", PEER_SHORT_ID)


def test_older_ipv6_neighbour_uses_the_sleeve_instead_of_vxlan() -> None:
    host = DatapathHost()
    host.accept(1, host="fd00::9")
    host.receive_peer_facts(1)
    assert [(item.address, item.tries_fastdp) for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [
        ("fd00::9", False)
    ]
    host.path_up(FASTDP)
    assert host.link_state == (False, ""), "fastdp was not enabled for this link"
    assert not host.desired_objects(NextHop)
    host.path_up(SLEEVE, address="[fd00::9]:6783")
    assert host.link_state == (True, SLEEVE)
    assert (host.status.address, host.status.why) == ("[fd00::9]:40000", f"fastdp: {ONLY_IPV4}")
    host.advance(1000)
    host.fire_timer("mesh/routes")
    assert host.desired_objects(NextHop) == [NextHop(PEER_SHORT_ID, PEER_SHORT_ID, NOWHERE, 6784, SLEEVE)]  # type: ignore[arg-type]  # a number
    trees = [item for item in host.desired_objects(BroadcastTree) if isinstance(item, BroadcastTree)]
    assert {(item.parent, item.parent_number, item.sleeved) for item in trees} == {
        (None, None, (PEER_SHORT_ID,)),
        (NOWHERE, PEER_SHORT_ID, ()),
    }


def test_ipv6_neighbour_uses_vxlan_if_both_ends_support_it() -> None:
    host = DatapathHost(config(datapath=True, fastdp_ipv6=True))
    host.accept(1, host="fd00::9", transports=WITH_IPV6)
    host.receive_peer_facts(1)
    assert [item.tries_fastdp for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [True]
    host.path_up(FASTDP, address="[fd00::9]:6784")
    assert host.link_state == (True, FASTDP)
    host.advance(1000)
    host.fire_timer("mesh/routes")
    assert host.desired_objects(NextHop) == [NextHop(PEER_SHORT_ID, PEER_SHORT_ID, "fd00::9", 6784, FASTDP)]  # type: ignore[arg-type]  # a number
    trees = [item for item in host.desired_objects(BroadcastTree) if isinstance(item, BroadcastTree)]
    assert {(item.parent, item.children) for item in trees} == {(None, ((PEER_SHORT_ID, "fd00::9"),)), ("fd00::9", ())}


@pytest.mark.parametrize(
    ("local_config", "remote_hello", "host", "why"),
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
    local_config: dict[str, bool], remote_hello: dict[str, object], host: str, why: str
) -> None:
    settings = {"has_password": True, "esp": True, "fastdp_ipv6": True, "esp_ipv6": True, **local_config}
    hello_message = hello(HIGH, **{"transports": WITH_IPV6, "esp": True, **remote_hello})
    session = Session(LinkId(1), True, HostPort(host, 6783), None, 0, 0, 0, SESSION, is_encrypted=True)
    policy = link_policy_of(config(**settings), hello_message, session)
    assert (policy.no_fastdp, policy.has_esp) == (why, not why)


def test_vxlan_is_not_assumed_up_when_a_neighbour_reconnects_over_ipv6() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION, host="fd00::9")
    assert host.link_state == (False, "")
    assert not host.desired_objects(NextHop)


def test_reconnected_link_keeps_its_transport_until_the_prober_reports_on_it() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    assert host.link_state == (True, FASTDP)
    host.path_up(SLEEVE, NEXT_SESSION)
    assert host.link_state == (True, FASTDP)
    host.path_down(FASTDP, session=NEXT_SESSION)
    assert host.link_state == (True, SLEEVE)


@pytest.mark.parametrize(
    ("transport", "fails_first", "is_republished"),
    [(SLEEVE, True, True), (SLEEVE, False, False), (STREAM, False, True), (FASTDP, True, False)],
)
def test_link_fact_is_republished_if_an_assumed_transport_may_have_lost_frames(
    transport: str, fails_first: bool, is_republished: bool
) -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(transport)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    if fails_first:
        host.path_down(transport, session=NEXT_SESSION)
    effects = host.path_up(transport, NEXT_SESSION)
    assert host.link_state == (True, transport)
    assert bool(of(effects, Persist)) == is_republished


def test_unconfirmed_transport_times_out_in_favour_of_a_confirmed_one() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_up(SLEEVE, NEXT_SESSION)
    host.advance(ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (True, SLEEVE)


def test_link_with_only_an_unconfirmed_transport_goes_down_after_two_timeouts() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_down(FASTDP, session=NEXT_SESSION)
    host.advance(ASSUMED_MS)
    timers = [effect for effect in of(host.fire_timer(TIMER + HIGH), SetTimer) if effect.name == TIMER + HIGH]
    assert host.link_state == (True, FASTDP)
    assert timers[-1].due_ms == host.now_ms + ASSUMED_MS
    host.advance(ASSUMED_MS)
    host.fire_timer(TIMER + HIGH)
    assert host.link_state == (False, "")
    assert host.status.state == "pending"
    host.path_up(SLEEVE, NEXT_SESSION)
    assert host.link_state == (True, SLEEVE)


def test_held_link_ignores_probe_failures_for_fastdp_but_not_for_the_sleeve() -> None:
    host = DatapathHost()
    host.accept(1)
    host.path_up(FASTDP)
    host.link_down(1)
    host.path_down(FASTDP, "nothing heard")
    assert host.link_state == (True, FASTDP), "the remote kernel forwards without its agent"
    host.accept(2, NEXT_SESSION)
    host.path_up(SLEEVE, NEXT_SESSION)
    host.path_down(FASTDP, session=NEXT_SESSION)
    host.link_down(2)
    host.path_down(SLEEVE, "nothing heard", NEXT_SESSION)
    assert host.link_state == (False, "")
    host.fire_timer(HOLD + HIGH)
    assert host.replica.facts.get(ME, link_key(HIGH), LinkRecord) is None
    assert not host.replica.mesh.transport_selection.link_policies


def test_path_reports_for_old_sessions_or_unknown_transports_are_ignored() -> None:
    host = DatapathHost()
    host.accept(1)
    host.link_down(1)
    host.accept(2, NEXT_SESSION)
    host.path_up(FASTDP, SESSION)
    host.path_up("pigeon", NEXT_SESSION)
    assert host.link_state == (False, "")


def test_disabled_transport_is_neither_used_nor_probed() -> None:
    host = DatapathHost(config(datapath=True, fastdp=False))
    hello_message = sent(host.happens(LinkUp(LinkId(9), False, HostPort("10.0.0.1", 1), None, "", False)), Hello)[0]
    assert hello_message.transports == f"{SLEEVE} {STREAM}"
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(FASTDP)
    assert host.link_state == (False, "")
    host.path_up(SLEEVE)
    connection = next(connection for connection in host.replica.mesh.describe().connections if connection.peer == HIGH)
    assert connection.why == "fastdp: disabled on this host"
    assert [item.tries_fastdp for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [False]

    host = DatapathHost()
    host.accept(1, transports=SLEEVE)
    host.path_up(SLEEVE)
    assert host.status.why == "fastdp: disabled on the peer"


def test_without_a_sleeve_nothing_is_probed_and_the_fast_datapath_counts_as_up() -> None:
    host = DatapathHost(config(datapath=True, sleeve=False))
    host.accept(1)
    host.receive_peer_facts(1)
    assert host.link_state == (True, FASTDP)
    assert not host.desired_objects(Tap, Tunnel)
    host = DatapathHost()
    host.accept(1, transports=FASTDP)
    assert host.link_state == (True, FASTDP)


def test_with_a_password_frames_are_encrypted_unless_both_ends_are_in_trusted_subnets() -> None:
    trusted_config = {"datapath": True, "has_password": True, "trusted": ("10.0.0.0/8",)}
    host = DatapathHost(config(**trusted_config))
    hello_message = sent(
        host.happens(LinkUp(LinkId(9), False, HostPort("10.0.0.1", 1), None, NEXT_SESSION, True)), Hello
    )[0]
    assert hello_message.trusts
    assert host.desired_objects(OverlayFirewall) == [OverlayFirewall(6784)]
    host.accept(1, is_encrypted=True, trusts=True)
    host.receive_peer_facts(1)
    assert host.desired_objects(PlaintextPeer) == [PlaintextPeer("10.0.0.9")]
    assert [item.is_sealed for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [False]

    host = DatapathHost(config(**trusted_config))
    host.accept(1, is_encrypted=True, trusts=False)
    host.receive_peer_facts(1)
    assert not host.desired_objects(PlaintextPeer)
    assert [item.is_sealed for item in host.desired_objects(Tunnel) if isinstance(item, Tunnel)] == [True]
    host.path_up(FASTDP)
    assert host.link_state == (False, ""), "unencrypted VXLAN is not used"
    host.path_up(SLEEVE)
    assert host.status.info == f"encrypted   sleeve {HIGH}(n9)"
    assert dict(host.status.attributes) == {"encrypted": True, "mtu": 1376, "name": SLEEVE}
    assert host.status.why == "fastdp: no ESP in this kernel"
    host = DatapathHost(config(**trusted_config, esp=True))
    host.accept(1, is_encrypted=True)
    assert host.status.why.startswith("fastdp: no ESP in the peer's kernel; sleeve: ")


def test_no_frames_are_sent_if_the_connection_should_be_encrypted_and_is_not() -> None:
    host = DatapathHost(config(datapath=True, has_password=True))
    host.accept(1, is_encrypted=False)
    host.receive_peer_facts(1)
    host.path_up(SLEEVE)
    assert host.link_state == (False, "")
    assert not host.desired_objects(Tunnel, PlaintextPeer)


def test_restarted_agent_restores_transports_from_its_link_facts() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_up(SLEEVE)
    store = host.replica.store
    streams = tuple(store.delta_for(origin, 0) for origin in store.origins())
    restarted = DatapathHost(streams=streams)
    assert restarted.link_state == (True, SLEEVE)
    assert [item.by for item in restarted.desired_objects(NextHop) if isinstance(item, NextHop)] == [SLEEVE]
    restarted.accept(1, NEXT_SESSION)
    assert restarted.link_state == (True, SLEEVE)
    restarted.path_up(FASTDP, NEXT_SESSION)
    assert restarted.link_state == (True, FASTDP)


def test_stream_transport_is_used_only_while_no_other_transport_is_up() -> None:
    host = DatapathHost()
    host.accept(1)
    host.receive_peer_facts(1)
    host.path_down(SLEEVE, "no UDP")
    host.path_down(FASTDP, "no VXLAN")
    host.path_up(STREAM)
    assert host.link_state == (True, STREAM)
    assert (host.status.info, host.status.why) == (
        f"unencrypted stream {HIGH}(n9)",
        "fastdp: no VXLAN; sleeve: no UDP",
    )
    host.fire_timer("mesh/routes")
    assert [item.by for item in host.desired_objects(NextHop) if isinstance(item, NextHop)] == [SLEEVE], (
        "the sleeve process also handles the stream transport"
    )
    host.path_up(SLEEVE)
    assert host.link_state == (True, SLEEVE)
    assert host.status.why == "fastdp: no VXLAN"
    host.path_down(STREAM, "not needed")
    host.path_down(SLEEVE, "no UDP")
    assert host.link_state == (False, "")
    assert host.status.why == "fastdp: no VXLAN; sleeve: no UDP; stream: not needed"


def test_stream_transport_is_not_used_unless_the_peer_supports_it() -> None:
    host = DatapathHost()
    host.accept(1, transports="fastdp sleeve")
    host.receive_peer_facts(1)
    host.path_up(STREAM)
    assert host.link_state == (False, "")
    assert "stream: disabled on the peer" in host.status.why


def test_only_the_dialling_end_opens_the_stream_at_the_port_it_connected_to() -> None:
    host_config = config(datapath=True)
    hello_message = hello(HIGH, uid=1, port=7000)
    for outbound, expected_port in ((True, 16_783), (False, 0)):
        remote = HostPort("10.0.0.9", 16_783 if outbound else 40_000)
        policy = link_policy_of(
            host_config, hello_message, Session(LinkId(1), outbound, remote, None, 0, 0, 0, SESSION, False)
        )
        assert (policy.remote.port, policy.stream_port) == (7000, expected_port)
