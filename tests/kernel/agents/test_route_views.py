"""Compares the relay that the views of real agents name with the host whose interface counters rise.

The homes A and B each have a link to the servers V and W. Neither server forwards IP packets, so the homes have no
link to each other.
"""

import json
import os
import re
from collections.abc import Iterator
from typing import Any

import pytest

from adapters.tools.lab.hosts import Lab, peer_name
from tests.kernel.agents.transport_lab import address, reaches
from tests.support.labs import consensus, lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnrv{os.getpid()}"
HOSTS, SERVERS = "VWAB", "VW"
LINKS = ("AV", "AW", "BV", "BW", "VW")
PINGS, PING_SIZE = 300, 1_200
PAYLOAD_SIZE = PINGS * PING_SIZE


@pytest.fixture
def lab() -> Iterator[Lab]:
    launch = (*consensus(len(HOSTS)), "--no-dns")
    with quiet_lab(lab_file(NAME, HOSTS, launch=launch, links=LINKS, attached=("A.a", "B.b"))) as lab:
        yield lab


def run(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def get(lab: Lab, host: str, path: str) -> str:
    return run(lab, host, "curl", "--silent", "--fail", f"http://127.0.0.1:6784{path}")


def picture(lab: Lab, host: str) -> Any:  # Any: JSON
    return json.loads(get(lab, host, "/picture"))


def sent_bytes(lab: Lab, server: str, home: str) -> int:
    (device,) = json.loads(run(lab, server, "ip", "-json", "-statistics", "link", "show", f"to-{home}"))
    return int(device["stats64"]["tx"]["bytes"])


def relays_by_counters(lab: Lab) -> list[str]:
    """Send pings from A to B, and return the servers that have sent them on, for each direction."""
    target, ends = address(lab, "B", "b"), [(server, home) for home in "BA" for server in SERVERS]
    eventually(lambda: reaches(lab, "A.a", target), "relayed traffic")
    before = {end: sent_bytes(lab, *end) for end in ends}
    lab.run("A.a", "ping", "-q", "-c", str(PINGS), "-i", "0.005", "-s", str(PING_SIZE), target)
    return [server for server, home in ends if sent_bytes(lab, server, home) - before[server, home] > PAYLOAD_SIZE / 2]


def relays_on_map(lab: Lab, host: str) -> list[str]:
    """Return the relays of all pairs, for each direction."""
    shown = picture(lab, host)
    routes = (route for pair in shown["relayed"].values() for route in pair["relays"].values())
    return [shown["peers"][relay]["nickname"] for route in routes for relay in route]


def assert_views_name(lab: Lab, relay: str) -> None:
    source, target = address(lab, "A", "a"), address(lab, "B", "b")
    for host in HOSTS:
        assert relays_on_map(lab, host) == [relay, relay], host
        (pair,) = json.loads(get(lab, host, f"/picture/routes?host={peer_name(NAME, 'A')}")).values()
        assert pair["relays"][peer_name(NAME, "A")] == [peer_name(NAME, relay)]
        assert f"from A to B is relayed through {relay}\n" in run(lab, host, "weave", "why", source, f"{target}:80")
        listing = run(lab, host, "script", "-qec", "weave ls", "/dev/null")
        assert ("This host relays 1 pair of hosts: A ↔ B" in listing) == (host == relay), listing
        relayed = re.findall(r'^weave_peer_relayed{nickname="(\w)".* 1$', get(lab, host, "/metrics"), re.MULTILINE)
        assert relayed == {"A": ["B"], "B": ["A"]}.get(host, [])


def wait_for_all_links(lab: Lab) -> None:
    def link_counts() -> list[int]:
        return [run(lab, host, "weave", "status", "peers").count("established") for host in HOSTS]

    eventually_equal(link_counts, [2 * len(LINKS)] * len(HOSTS))


@pytest.mark.nightly("waits for the timeouts of real agents")
def test_views_name_the_relay_whose_counters_rise_and_forget_a_host_that_has_left(lab: Lab) -> None:
    wait_for_all_links(lab)
    first, back = relays_by_counters(lab)
    assert first == back
    assert_views_name(lab, first)

    (second,) = set(SERVERS) - {first}
    run(lab, first, "weave", "set", "--backup-relay")
    wait_for_all_links(lab)
    eventually_equal(lambda: relays_by_counters(lab), [second, second])
    assert_views_name(lab, second)

    run(lab, "B", "weave", "reset")
    eventually(lambda: all(len(picture(lab, host)["peers"]) == 3 for host in "VWA"), "maps without B")
    for host in "VWA":
        assert picture(lab, host)["pairs"]["all"] == {"direct": 3, "relayed": 0, "is_listed": True}
        assert "(B)" not in run(lab, host, "weave", "status", "peers")
        assert 'nickname="B"' not in get(lab, host, "/metrics")
        assert len(json.loads(run(lab, host, "weave", "report"))["Router"]["Peers"]) == 3
