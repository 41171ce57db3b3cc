"""Tests the list of hosts that `weave ls` prints."""

from __future__ import annotations

from core.facts.keys import link_key, peer_key
from core.facts.removed_peers import retire
from core.facts.types import LinkRecord, PeerRecord, gone, put
from core.views.hosts import Item, hosts, public_part
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts


def listed(sample: Hosts) -> dict[str, Item]:
    past = past_of(sample)
    return {host["NickName"]: host for host in hosts(past.describe(), past.context.facts)}


def test_this_host_comes_first_and_a_relayed_host_names_its_next_hop() -> None:
    sample = Hosts()
    sample.publish(ANN, put(peer_key(), PeerRecord("zoe", "0.1.0", 6783, 0)))
    rows = [(name, host["State"], host["Via"]) for name, host in listed(sample).items()]
    assert rows == [("zoe", "this host", ""), ("bob", "connected", ""), ("cat", "connected", "bob")]


def test_unreachable_host_without_address_ranges_is_listed_only_for_its_containers() -> None:
    sample = Hosts()
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    assert "cat" not in listed(sample)
    sample.attach(CAT, "db", "10.32.0.200")
    assert listed(sample)["cat"]["State"] == "not connected"
    sample.publish(ANN, retire(past_of(sample).context, CAT, ()))
    assert "cat" not in listed(sample)


def test_public_part_omits_only_the_state_of_containers() -> None:
    sample = Hosts()
    sample.attach(ANN, "web", "10.32.0.1")
    host = listed(sample)["ann"]
    (public,) = public_part([host])
    assert public["State"] == "this host"
    assert set(host["Containers"][0]) - set(public["Containers"][0]) == {"State"}
