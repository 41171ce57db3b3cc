"""Tests the lists of hosts and projects that `weave ls` prints."""

from core.facts.keys import ephemeral_key, home_key, link_key, peer_key
from core.facts.removed_peers import retire
from core.facts.types import EphemeralRecord, HomeRecord, LinkRecord, PeerRecord, gone, put
from core.views.hosts import Item, hosts, projects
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


def test_idle_unreachable_host_is_listed_unless_it_was_removed_or_has_left() -> None:
    sample = Hosts()
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    assert listed(sample)["cat"]["State"] == "not connected"
    sample.publish(ANN, retire(past_of(sample).context, CAT, ()))
    assert "cat" not in listed(sample)
    sample.publish(CAT, gone(link_key(BOB), LinkRecord))
    assert "cat" in listed(sample), "it has been back since its removal"
    sample.publish(CAT, gone(home_key(), HomeRecord))
    assert "cat" not in listed(sample)


def test_unreachable_ephemeral_host_is_listed_only_for_its_containers() -> None:
    sample = Hosts()
    sample.publish(CAT, put(ephemeral_key(), EphemeralRecord(600_000, "0.1.0")))
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    assert "cat" not in listed(sample)
    sample.attach(CAT, "db", "10.32.0.200")
    assert listed(sample)["cat"]["State"] == "not connected"


def test_containers_of_an_unreachable_host_are_unreachable_and_do_not_count_as_ready() -> None:
    sample = Hosts()
    sample.run(ANN, "blog-api-1", "10.32.0.1")
    sample.run(BOB, "blog-api-1", "10.32.0.130", state="unhealthy")
    sample.run(CAT, "blog-api-1", "10.32.0.200")
    sample.publish(BOB, gone(link_key(CAT), LinkRecord))
    states = [container["State"] for host in listed(sample).values() for container in host["Containers"]]
    assert states == ["ready", "unhealthy", "unreachable"]
    past = past_of(sample)
    (service,) = projects(past.describe(), past.context.facts)
    assert (service["Ready"], service["Total"], service["Hosts"]) == (1, 3, ["ann", "bob", "cat"])
    assert [container["State"] for container in service["Containers"]] == states


def test_container_on_two_networks_is_listed_once() -> None:
    sample = Hosts()
    sample.run(ANN, "blog-api-1", "10.32.0.1 blog_front", "10.32.0.2 blog_back")
    (container,) = listed(sample)["ann"]["Containers"]
    assert (container["Name"], container["Project"], container["Service"]) == ("blog-api-1", "blog", "api")
    assert (container["Networks"], len(container["Addresses"])) == (["blog_back", "blog_front"], 2)
    snapshot = sample.snapshot()
    for section in ("containers", "projects"):
        assert [item["networks"] for item in snapshot[section].values()] == [("blog_back", "blog_front")]
