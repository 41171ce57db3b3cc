"""Tests building the web UI's topology map from the agent's status and replicated state."""

import json
from dataclasses import replace

import pytest

from core.facts.keys import attachment_key, link_key
from core.facts.types import AttachmentRecord, LinkRecord, gone, put
from core.views.topology_map import build_snapshot as drawing
from core.views.topology_map.snapshot import link_id
from crdt.fact import Change
from tests.unit.core.views.history import past_of
from tests.unit.core.views.topology_map.facts import ANN, BOB, CAT, CONFIG, INCARNATION, Hosts

AB, BC = link_id(ANN, BOB), link_id(CAT, BOB)


@pytest.fixture
def hosts() -> Hosts:
    return Hosts()


def test_hosts_are_shown_with_their_next_hop_and_owned_address_count(hosts: Hosts) -> None:
    peers = hosts.snapshot()["peers"]
    assert list(peers) == [ANN, BOB, CAT]
    assert [peers[peer]["via"] for peer in (BOB, CAT)] == [BOB, BOB], "cat is relayed by bob"
    assert [peers[peer]["is_me"] for peer in peers] == [True, False, False]
    assert [peers[peer]["addresses"] for peer in peers] == [128, 128, 0]
    assert peers[BOB]["born_ms"] == INCARNATION * 1000


def test_link_is_shown_once_with_its_transport_and_both_ends(hosts: Hosts) -> None:
    links = hosts.snapshot()["links"]
    assert list(links) == [AB, BC]
    assert (links[BC]["state"], links[BC]["transport"]) == ("established", "sleeve")
    assert links[AB]["ends"] == {
        ANN: {"address": "192.0.2.2:6783", "outbound": True, "transport": "fastdp"},
        BOB: {"address": "192.0.2.1:6783", "outbound": False, "transport": "fastdp"},
    }


def test_link_reported_by_only_one_end_is_half_open_and_not_routed(hosts: Hosts) -> None:
    hosts.publish(CAT, gone(link_key(BOB), LinkRecord))
    topology = hosts.snapshot()
    assert topology["links"][BC]["state"] == "half"
    assert topology["peers"][CAT]["is_reachable"] is False
    hosts.link(BOB, CAT, "")
    assert hosts.snapshot()["links"][BC]["state"] == "pending"


def test_containers_of_all_hosts_are_shown_with_null_for_unknown_link_state(hosts: Hosts) -> None:
    hosts.attach(ANN, "web", "10.32.0.7")
    hosts.attach(CAT, "db", "10.32.0.200")
    topology = hosts.snapshot()
    ours, theirs = topology["containers"].values()
    assert (ours["container"], ours["addresses"], ours["why"], ours["at_ms"]) == ("web", ("10.32.0.7/24",), "attach", 7)
    assert ours["is_up"] is None, "the link state is unknown for a past status"
    assert (theirs["peer"], theirs["mac"], theirs["is_up"]) == (CAT, "02:00:00:00:00:07", None)
    name = topology["names"][f"{CAT}\tdb\tdb.weave.local.\t10.32.0.200"]
    assert (name["is_present"], name["container"]) == (True, "db")


def test_service_is_shown_with_its_hosts_and_endpoints(hosts: Hosts) -> None:
    hosts.expose(BOB, "10.32.0.1/24")
    hosts.serve(1, "db:80")
    web = hosts.snapshot()["services"]["web"]
    assert web["hosts"] == (BOB,)
    assert web["endpoints"] == ({"address": "10.32.0.200", "port": 80, "peer": CAT, "trouble": ""},)


def test_blocks_are_positioned_as_fractions_of_the_ip_range(hosts: Hosts) -> None:
    ranges = list(hosts.snapshot()["ranges"].values())
    assert [(item["lo"], item["hi"], item["start"], item["end"]) for item in ranges] == [
        ("10.32.0.0", "10.32.0.127", 0.0, 0.5),
        ("10.32.0.128", "10.32.0.255", 0.5, 1.0),
    ]


def test_map_with_malformed_peer_facts_serializes_to_json(hosts: Hosts) -> None:
    hosts.publish(CAT, Change("att/only-a-container", "att.2", b"no body"))
    hosts.publish(
        CAT, put(attachment_key("x" * 40, "\t<script>"), AttachmentRecord("", ("\n",), "", True, "", 1 << 70))
    )
    hosts.publish(CAT, put(link_key(CAT), LinkRecord("itself:1", True, True, "fastdp")))
    hosts.publish(CAT, put("link/", LinkRecord("nobody:1", True, True, "</script>")))
    topology = hosts.snapshot()
    json.dumps(topology, allow_nan=False)
    assert link_id(CAT, CAT) not in topology["links"], "a link from a peer to itself is not shown"


def test_oversized_section_is_truncated_with_a_warning(hosts: Hosts, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(drawing, "ITEMS_MAX", 2)
    topology = hosts.snapshot()
    assert len(topology["peers"]) == 2
    messages = [problem["message"] for problem in topology["problems"].values()]
    assert "there are more than 2 peers: the others are not shown" in messages


@pytest.mark.parametrize(("ends", "expected"), [(("on", "on"), True), (("off", ""), False), (("on", ""), None)])
def test_link_between_other_hosts_is_encrypted_if_both_report_it(
    hosts: Hosts, ends: tuple[str, str], expected: bool | None
) -> None:
    for (end, remote), encryption in zip(((BOB, CAT), (CAT, BOB)), ends, strict=True):
        hosts.publish(
            end, put(link_key(remote), LinkRecord("192.0.2.9:1", True, True, "sleeve", encryption=encryption))
        )
    past = past_of(hosts, replace(CONFIG, has_password=True))
    assert drawing.draw(past.describe(), past.context.facts)["links"][BC]["encrypted"] is expected


def test_networks_have_their_subnets_and_hosts_their_addresses(hosts: Hosts) -> None:
    hosts.attach(ANN, "weave:expose", "10.32.0.7")
    hosts.run(CAT, "shop-web-1", "10.57.0.9 shop_front", "10.58.0.9 shop_back")
    topology = hosts.snapshot()
    subnets = {name: item["subnets"] for name, item in topology["networks"].items()}
    assert subnets == {"shop_back": ("10.58.0.0/24",), "shop_front": ("10.57.0.0/24",)}
    assert [item["address"] for item in topology["peers"].values()] == ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
