"""Tests transport selection for a neighbour, when its link counts as established, and the reported status."""

import pytest

from core.effects import Persist, SetTimer
from core.facts.keys import link_key
from core.facts.types import LinkRecord
from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    STREAM,
    NextHop,
    Tap,
    Tunnel,
)
from core.mesh.connections.session import Session
from core.mesh.transports.allowed_transports import (
    link_policy_of,
)
from core.mesh.transports.transport_selection import ASSUMED_MS, HOLD, TIMER
from core.types import HostPort, LinkId
from tests.unit.core.frames import NEXT_SESSION, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH, ME, config, hello, of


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


def test_link_is_established_immediately_without_a_datapath_or_session_id() -> None:
    for host in (DatapathHost(config()), DatapathHost()):
        host.accept(1, "" if host.replica.desired() else SESSION)
        assert host.link_state == (True, FASTDP)
        assert not host.desired_objects(Tunnel)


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


def test_without_a_sleeve_nothing_is_probed_and_the_fast_datapath_counts_as_up() -> None:
    host = DatapathHost(config(datapath=True, sleeve=False))
    host.accept(1)
    host.receive_peer_facts(1)
    assert host.link_state == (True, FASTDP)
    assert not host.desired_objects(Tap, Tunnel)
    host = DatapathHost()
    host.accept(1, transports=FASTDP)
    assert host.link_state == (True, FASTDP)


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


def test_only_the_dialling_end_opens_the_stream_at_the_port_it_connected_to() -> None:
    host_config = config(datapath=True)
    hello_message = hello(HIGH, uid=1, port=7000)
    for outbound, expected_port in ((True, 16_783), (False, 0)):
        remote = HostPort("10.0.0.9", 16_783 if outbound else 40_000)
        policy = link_policy_of(
            host_config, hello_message, Session(LinkId(1), outbound, remote, None, 0, 0, 0, SESSION, False)
        )
        assert (policy.remote.port, policy.stream_port) == (7000, expected_port)


@pytest.mark.parametrize(("source_port", "reported"), [(0, ()), (40_000, ()), (33_000, (40_000, 20_001))])
def test_ports_are_published_on_request_once_the_sleeve_works_if_a_nat_has_changed_the_tcp_port(
    source_port: int, reported: tuple[int, ...]
) -> None:
    host = DatapathHost()
    host.accept(1, source_port=source_port)
    host.path_up(FASTDP)
    assert host.link_fact.nat_ports == ()
    host.path_up(SLEEVE, address="10.0.0.9:20001")
    assert host.link_fact.nat_ports == reported
