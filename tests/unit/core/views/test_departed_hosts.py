"""Tests that a host that has left or was removed is gone in every view, as it is in `weave ls`."""

import json
from dataclasses import replace

import pytest

from adapters.agent.http.status_text import dns_text, peers_text, status_text
from core.facts.keys import ephemeral_key, home_key, link_key
from core.facts.removed_peers import retire
from core.facts.types import EphemeralRecord, HomeRecord, LinkRecord, gone, put
from core.views.containers import CONNECTED, host_states
from core.views.departed_hosts import departed_hosts, without_departed
from core.views.past_snapshot import past_snapshot
from core.views.topology_map.event_log import describe_changes
from core.views.topology_map.networks import all_subnets
from core.views.topology_map.whole_map import map_of
from core.views.why.explain import explain
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, Hosts


def with_dead_cat() -> Hosts:
    hosts = Hosts()
    hosts.attach(CAT, "db", "10.32.0.200")
    hosts.run(CAT, "shop-web-1", "10.57.0.9 shop_front")
    hosts.publish(BOB, gone(link_key(CAT), LinkRecord))
    return hosts


def texts(hosts: Hosts) -> str:
    past = hosts.past()
    status = without_departed(past.describe(), past.context.facts)
    status = replace(status, config=replace(status.config, dns=True))
    subnets = all_subnets(past.context.facts, departed_hosts(past.describe(), past.context.facts))
    return peers_text(status) + dns_text(status) + status_text(status, (), subnets)


def test_removed_host_is_gone_with_its_links_containers_networks_and_names() -> None:
    hosts = with_dead_cat()
    before = hosts.snapshot()
    assert (len(before["peers"]), len(before["links"]), len(before["containers"])) == (3, 2, 2)
    assert "withheld" in texts(hosts)
    assert "shop_front" in texts(hosts)
    hosts.publish(ANN, retire(hosts.past().context, CAT, ()))
    after = map_of(past_snapshot(hosts.past()))
    assert "cat was removed from the network" in [line.text for line in describe_changes(before, after)]
    assert after.pop("departed") == {
        CAT: {"nickname": "cat", "state": "removed", "about": "was removed from the network"}
    }
    assert CAT not in json.dumps(after)
    assert after["networks"] == {}
    assert CAT not in texts(hosts)
    assert "shop_front" not in texts(hosts)
    assert "Peers: 2 " in texts(hosts)


@pytest.mark.parametrize("has_left", [False, True])
def test_unreachable_host_stays_unless_it_has_left(has_left: bool) -> None:
    hosts = Hosts()
    hosts.publish(BOB, gone(link_key(CAT), LinkRecord))
    if has_left:
        hosts.publish(CAT, gone(home_key(), HomeRecord))
    assert (CAT not in hosts.snapshot()["peers"], CAT not in texts(hosts)) == (has_left, has_left)
    steps = explain("cat", hosts.past(), (), "").steps
    assert steps[0].text.startswith("it has left the network") == has_left


def test_host_that_has_left_is_gone_while_its_neighbour_still_holds_their_link() -> None:
    hosts = Hosts()
    hosts.publish(CAT, gone(home_key(), HomeRecord))
    assert CAT not in hosts.snapshot()["peers"]
    assert CAT not in texts(hosts)


def test_relayed_host_that_is_leaving_is_shown_while_it_has_containers() -> None:
    hosts = Hosts()
    hosts.attach(CAT, "db", "10.32.0.200")
    hosts.publish(CAT, gone(home_key(), HomeRecord))
    assert hosts.snapshot()["peers"][CAT]["is_reachable"]


def test_relayed_host_that_is_leaving_is_connected_while_it_owns_addresses() -> None:
    hosts = Hosts()
    hosts.unlink(ANN, BOB)
    hosts.link(ANN, CAT, "sleeve")
    hosts.publish(BOB, gone(home_key(), HomeRecord))
    past = hosts.past()
    assert host_states(past.describe(), past.context.facts)[BOB] == CONNECTED


def test_dns_record_of_a_departed_host_is_listed_while_it_is_served() -> None:
    hosts = with_dead_cat()
    hosts.publish(ANN, retire(hosts.past().context, CAT, ()))
    past = hosts.past()
    served = tuple(replace(entry, is_last_known=True) for entry in past.describe().names)
    assert [entry.peer for entry in served] == [CAT]
    assert without_departed(replace(past.describe(), names=served), past.context.facts).names == served


def test_joining_host_whose_link_carries_no_traffic_yet_is_shown() -> None:
    hosts = Hosts()
    hosts.unlink(BOB, CAT)
    hosts.publish(CAT, put(ephemeral_key(), EphemeralRecord(600_000, "0.1.0")))
    hosts.link(CAT, ANN, "")
    assert CAT in hosts.snapshot()["peers"]
