"""Tests which LAN addresses of peers a host remembers, and when it dials them."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from core.context import Context
from core.effects import SetTimer
from core.facts.keys import home_key, subnet_peer_key, underlay_key
from core.facts.types import HomeRecord, LinkRecord, SubnetPeerRecord, UnderlayRecord, put
from core.mesh.connections.subnet_dialler import TIMER, SubnetDialler
from core.mesh.connections.subnet_peers import remembered_targets, update_remembered
from core.types import HostPort
from tests.unit.core.contexts import context_of, introduce, publish, reach
from tests.unit.core.playbook import HIGH, ME, of

TARGET = HostPort("192.168.1.9", 6783)


def on_one_lan() -> Context:
    context = context_of(has_password=True)
    introduce(context, ME, HIGH)
    for peer, cidr in ((ME, "192.168.1.5/24"), (HIGH, f"{TARGET.host}/24")):
        underlay = UnderlayRecord((cidr,), 1500, 1500, dialable=(cidr,))
        publish(context, peer, put(underlay_key(), underlay), put(home_key(), HomeRecord("10.32.0.0/24", "")))
    return context


@pytest.mark.parametrize("by_shared_subnet", [False, True])
def test_host_with_a_public_address_remembers_only_peers_found_on_a_shared_subnet(by_shared_subnet: bool) -> None:
    context, link = on_one_lan(), LinkRecord(str(TARGET), True, True, "fastdp", by_shared_subnet=by_shared_subnet)
    update_remembered(context, SimpleNamespace(all=lambda: [(HIGH, link)]))
    assert remembered_targets(context) == ({HIGH: TARGET} if by_shared_subnet else {})


@pytest.mark.parametrize("is_reachable", [False, True])
def test_large_network_dials_a_remembered_peer_only_while_it_is_unreachable(is_reachable: bool) -> None:
    context = on_one_lan()
    context.write(put(subnet_peer_key(HIGH), SubnetPeerRecord(str(TARGET))))
    reach(context, *[HIGH] * is_reachable)
    no_links = SimpleNamespace(all=list, get={}.get, private_version=0)
    sessions = SimpleNamespace(own_links=no_links, links={}, terminations=0)
    SubnetDialler(context, sessions, SimpleNamespace(selected=(), separated=frozenset)).facts_changed()
    assert (TIMER in [timer.name for timer in of(context.effects, SetTimer)]) != is_reachable
