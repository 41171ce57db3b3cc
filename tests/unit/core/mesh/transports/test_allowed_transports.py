"""Tests which transports two hosts may use, and whether their frames must be encrypted."""

import pytest

from core.events import LinkUp
from core.kernel.objects import (
    FASTDP,
    SLEEVE,
    STREAM,
    BroadcastTree,
    NextHop,
    OverlayFirewall,
    PlaintextPeer,
    Tunnel,
)
from core.mesh.connections.session import Session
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
from core.protocol.messages import Hello
from core.types import HostPort, LinkId
from tests.unit.core.frames import NEXT_SESSION, PEER_SHORT_ID, SESSION, DatapathHost
from tests.unit.core.playbook import HIGH, config, hello, sent

WITH_IPV6 = transports_of(config(fastdp_ipv6=True, esp_ipv6=True))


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


def test_stream_transport_is_not_used_unless_the_peer_supports_it() -> None:
    host = DatapathHost()
    host.accept(1, transports="fastdp sleeve")
    host.receive_peer_facts(1)
    host.path_up(STREAM)
    assert host.link_state == (False, "")
    assert "stream: disabled on the peer" in host.status.why
