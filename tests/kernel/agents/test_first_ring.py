"""Hosts that have joined each other form one ring without `weave prime`, also if some run the previous release."""

import json
import os
from collections.abc import Iterator

import pytest

from adapters.tools.lab.hosts import Lab, peer_name
from tests.support.labs import lab_file, quiet_lab
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.releases import PREVIOUS, released_weave
from tests.support.timeouts import SLOW_TIMEOUT_S
from tests.support.waiting import eventually, eventually_equal

pytestmark = NEEDS_PRIVILEGES
NAME = f"wnfr{os.getpid()}"
HOSTS, JOINERS = "ABC", "BC"
FURTHER = pytest.mark.nightly("further orders of releases and containers")


@pytest.fixture(scope="module")
def old_weave(tmp_path_factory: pytest.TempPathFactory) -> str:
    return released_weave(PREVIOUS, tmp_path_factory.mktemp("release"))


@pytest.fixture
def lab() -> Iterator[Lab]:
    links, containers = [("A", host) for host in JOINERS], [f"{host}.c" for host in HOSTS]
    with quiet_lab(lab_file(NAME, HOSTS, launch=None, links=links, containers=containers)) as lab:
        yield lab


def run(lab: Lab, host: str, *args: str) -> str:
    result = lab.run(host, *args, timeout_s=SLOW_TIMEOUT_S)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.strip()


def launch_all(lab: Lab, weave: dict[str, str]) -> None:
    """Launch A without peers, and the others with its address."""
    for host in HOSTS:
        peers = [lab.address("A", host)] if host in JOINERS else []
        options = ("--docker-api=", "--no-dns", "--no-discovery", "--nickname", host, "--name", peer_name(NAME, host))
        run(lab, host, weave[host], "launch", *options, *peers)
    eventually_equal(lambda: run(lab, "A", weave["A"], "status", "connections").count("established"), len(JOINERS))


def attach(lab: Lab, host: str, weave: str) -> str:
    return run(lab, host, weave, "attach", str(lab.namespace(host, "c").path))


def ranges(lab: Lab, host: str, weave: str) -> list[tuple[str, str]]:
    """Return the first address and the owner of each range that a host knows."""
    entries = json.loads(run(lab, host, weave, "report"))["IPAM"]["Entries"] or ()
    return [(entry["Token"], entry["Nickname"]) for entry in entries]


def assert_one_ring(lab: Lab, weave: dict[str, str], addresses: dict[str, str]) -> None:
    assert len(set(addresses.values())) == len(HOSTS), addresses
    eventually(lambda: len({tuple(ranges(lab, host, weave[host])) for host in HOSTS}) == 1, "the same ranges")
    for host in HOSTS:
        assert "is split" not in run(lab, host, weave[host], "status", "ipam")
    eventually(lambda: lab.run("B.c", "ping", "-c1", "-W1", addresses["C"]).returncode == 0, "a reply")


def test_hosts_that_are_all_cut_off_give_their_first_containers_different_addresses(lab: Lab) -> None:
    weave = dict.fromkeys(HOSTS, "weave")
    launch_all(lab, weave)
    for host in JOINERS:
        eventually(lambda host=host: host in dict(ranges(lab, host, "weave")).values(), f"a block for {host}")
        lab.cut("A", host)
    addresses = {host: attach(lab, host, "weave") for host in HOSTS}
    assert addresses["A"] == "10.32.0.1"
    for host in JOINERS:
        lab.heal("A", host)
    assert_one_ring(lab, weave, addresses)


@pytest.mark.parametrize(
    ("old_hosts", "order"),
    [
        ("A", "ABC"),
        pytest.param("B", "BAC", marks=FURTHER),
        pytest.param("A", "BCA", marks=FURTHER),
        pytest.param("AB", "CBA", marks=FURTHER),
        pytest.param("BC", "ABC", marks=FURTHER),
        pytest.param("BC", "BCA", marks=FURTHER),
    ],
)
def test_mix_with_the_previous_release_forms_one_ring(lab: Lab, old_weave: str, old_hosts: str, order: str) -> None:
    weave = {host: old_weave if host in old_hosts else "weave" for host in HOSTS}
    launch_all(lab, weave)
    addresses = {host: attach(lab, host, weave[host]) for host in order}
    assert order[0] != "A" or addresses["A"] == "10.32.0.1"
    assert_one_ring(lab, weave, addresses)
