"""Tests that a sidecar is unhealthy exactly while Docker has left it in a network namespace without its owner."""

from itertools import pairwise

import pytest

from core.containers.description import READY, STOPPED, UNHEALTHY, UNKNOWN
from core.containers.tracker import OWNERS_MAX
from core.events import ContainerGone, ContainerMissing, ContainersListed
from core.facts.types import LocalContainerRecord
from core.views.container_findings import unhealthy_containers
from tests.unit.core.containers.docker_host import ListingHost
from tests.unit.core.playbook import ME

OLD, NEW = 4026532001, 4026532002
ADDRESS = "10.32.0.7/24"
SIDECAR = "s020000000005"
"""Its ID in the list for reverse proxies."""


def start_owner(host: ListingHost, inode: int) -> None:
    host.describe("vpn", is_member=True, netns_inode=inode, endpoints=(host.plug(f"endpoint-{inode}", ADDRESS),))


def start_sidecar(host: ListingHost, inode: int, ident: str = "s", owner: str = "vpn") -> None:
    host.describe(ident, labels=(("traefik.enable", "true"),), network_owner=owner, netns_inode=inode)


def published(host: ListingHost, ident: str = "s") -> tuple[str, tuple[str, ...]] | None:
    record = host.record(ident)
    return record and (record.state, record.networks)


@pytest.fixture
def host() -> ListingHost:
    host = ListingHost()
    host.happens(ContainersListed(()))
    start_owner(host, OLD)
    start_sidecar(host, OLD)
    assert published(host) == (READY, (f"weave {ADDRESS}",))
    return host


@pytest.mark.parametrize("fate", ["stopped", "restarted", "removed"])
def test_sidecar_is_unhealthy_and_unlisted_until_it_is_restarted(host: ListingHost, fate: str) -> None:
    host.happens(ContainerGone(f"endpoint-{OLD}"))
    if fate == "stopped":
        host.describe("vpn", STOPPED, is_member=True)
    elif fate == "restarted":
        start_owner(host, NEW)
    else:
        host.happens(ContainerMissing("vpn"))
    assert published(host) == (UNHEALTHY, ())
    assert SIDECAR not in host.listed
    (problem,) = unhealthy_containers(host.replica.facts, [ME])
    assert "has had no network" in problem.result
    assert "'docker restart name-s'" in problem.advice
    assert published(ListingHost(host)) == (UNHEALTHY, ()), "a restart of the agent does not hide it"

    if fate != "restarted":
        start_owner(host, NEW)
    start_sidecar(host, NEW)
    assert published(host) == (READY, (f"weave {ADDRESS}",))
    assert SIDECAR in host.listed


@pytest.mark.parametrize("state", [READY, UNKNOWN])
def test_owner_whose_namespace_is_not_known_strands_nothing(state: str) -> None:
    host = ListingHost()
    host.happens(ContainersListed(("s", "vpn")))
    start_sidecar(host, OLD)
    assert published(host) is None
    host.describe("vpn", state, is_member=True)
    assert published(host) is None


def test_sidecar_that_knows_its_owner_by_name_is_stranded_only_once_that_has_left(host: ListingHost) -> None:
    start_sidecar(host, OLD, "early", "name-vpn")
    assert not any("name-early" in problem.result for problem in unhealthy_containers(host.replica.facts, [ME]))
    start_owner(host, NEW)
    assert published(host, "early") == (UNHEALTHY, ())


def test_sidecar_on_the_hosts_network_needs_no_owner(host: ListingHost) -> None:
    start_sidecar(host, 0, "monitor", "removed")
    assert published(host, "monitor") is None


def test_sidecar_of_a_container_that_is_off_the_network_gets_no_fact(host: ListingHost) -> None:
    host.describe("other", STOPPED)
    start_sidecar(host, NEW, "helper", "other")
    assert published(host, "helper") is None


def test_chain_of_sidecars_depends_only_on_its_first_container(host: ListingHost) -> None:
    chain = ["s", *(f"s{number}" for number in range(OWNERS_MAX))]
    for owner, ident in pairwise(chain):
        host.describe(
            ident, network_owner=owner, netns_inode=OLD, project="shop", service=ident, bridges=(), exit_code=0
        )

    def stranded() -> list[str]:
        facts = host.replica.facts.of(ME, LocalContainerRecord)
        return sorted((it.service for _, it in facts if it.state == UNHEALTHY), key=chain.index)

    host.describe("s", STOPPED, network_owner="vpn")
    assert stranded() == []
    host.describe("vpn", STOPPED, is_member=True)
    assert stranded() == chain[1:OWNERS_MAX]
