"""Tests the settings of the DNS relays, above all the names that a relay leaves to Docker."""

from typing import Any

import pytest

from core.containers.description import STOPPED, UNKNOWN, Endpoint, Hostname
from core.containers.tracker import LIST_TIMER
from core.events import ContainerGone, ContainerMissing, ContainersListed
from tests.unit.core.containers.docker_host import DockerHost

HOLDER = "endpoint-app"
BACK = Endpoint("back", "endpoint-x", "172.18.0.1/16")
DB = Endpoint("back", "endpoint-y", "172.18.0.2/16", aliases=("DB",))


def app(*others: Endpoint, **fields: Any) -> tuple[DockerHost, tuple[Endpoint, ...]]:
    host = DockerHost()
    host.happens(ContainersListed(()))
    endpoints = (host.plug(HOLDER, "10.32.0.1/24", **fields), *others)
    host.describe("app", endpoints=endpoints, project="shop")
    return host, endpoints


def private_names(host: DockerHost) -> dict[str, tuple[str, ...]]:
    """Return those without a network's name, except the container's own."""
    names = host.relays[HOLDER].private_names
    return {name: addresses for name, addresses in names if name != "name-app" and not name.endswith(".back")}


def test_relay_has_the_addresses_of_all_networks_with_relays_and_ends_with_its_attachment() -> None:
    host, _ = app()
    # Each of Docker's requests names only one endpoint.
    host.describe("app", endpoints=(host.plug("endpoint-2", "10.40.1.1/24", "mine"),))
    host.describe("app", endpoints=(host.plug("endpoint-3", "10.40.2.1/24", "plain", has_relay=False),))
    both = ["10.32.0.1/24", "10.40.1.1/24"]
    assert {holder: sorted(relay.cidrs) for holder, relay in host.relays.items()} == {HOLDER: both, "endpoint-2": both}
    host.happens(ContainerGone(HOLDER))
    assert {holder: relay.cidrs for holder, relay in host.relays.items()} == {"endpoint-2": ("10.40.1.1/24",)}


@pytest.mark.parametrize("state", [STOPPED, UNKNOWN])
def test_names_on_the_other_networks_are_private_even_while_stopped(state: str) -> None:
    host, _ = app(BACK, Endpoint("bridge", "endpoint-z", "172.17.0.2/16"))
    host.describe("cache", state, endpoints=(Endpoint("back", aliases=("cache",)),))
    host.describe("elsewhere", endpoints=(Endpoint("bridge", "endpoint-w", "172.17.0.3/16"),))
    assert private_names(host) == {"cache": (), "name-cache": ()}
    host.happens(ContainerMissing("cache"))
    assert private_names(host) == {}


def test_hostname_on_another_network_is_private_although_it_is_no_alias() -> None:
    host, _ = app(BACK)
    host.describe("db", endpoints=(DB,), hostname=Hostname("Postgres"))
    assert private_names(host) == dict.fromkeys(("db", "name-db", "postgres"), ("172.18.0.2",))


def test_service_that_is_also_on_our_network_spans_hosts() -> None:
    host, _ = app(BACK)
    host.describe("db", endpoints=(DB,))
    host.describe("db", endpoints=(DB, host.plug("endpoint-db", "10.32.0.2/24", aliases=("db",))))
    assert list(private_names(host)) == ["name-db"]


def test_names_with_their_local_network_are_private_so_that_they_resolve_without_docker() -> None:
    host, _ = app(BACK)
    host.describe("db", endpoints=(DB, host.plug("endpoint-db", "10.32.0.2/24", aliases=("db",))))
    names = dict(host.relays[HOLDER].private_names)
    assert names["db.back"] == names["name-db.back"] == ("172.18.0.2",)


def test_only_links_with_another_alias_are_private() -> None:
    host, _ = app(links=(("name-db", "db"), ("name-db", "name-db"), ("name-db", "sql")))
    host.describe("db", endpoints=(host.plug("endpoint-db", "10.32.0.2/24"),), service="db")
    assert private_names(host) == {"sql": ("10.32.0.2",)}


@pytest.mark.parametrize("is_hung", [False, True])
def test_next_agent_leaves_a_relay_alone_until_all_containers_are_described(is_hung: bool) -> None:
    before, endpoints = app(BACK)
    before.describe("db", endpoints=(DB,))
    host = DockerHost(before)
    host.happens(ContainersListed(("app", "db")))
    host.describe("app", endpoints=endpoints, project="renamed")
    assert (host.relays[HOLDER].project, "db" in private_names(host)) == ("shop", True)
    if is_hung:
        host.process(host.book.fire_timer(LIST_TIMER))
    else:
        host.describe("db", endpoints=(DB,))
    assert (host.relays[HOLDER].project, "db" in private_names(host)) == ("renamed", not is_hung)


def test_next_agent_removes_the_relays_that_its_options_exclude() -> None:
    host = DockerHost(app()[0])
    host.happens(ContainersListed(("app",)))
    host.describe("app", endpoints=(Endpoint("weave", HOLDER, is_ours=True),))
    assert host.relays == {}
