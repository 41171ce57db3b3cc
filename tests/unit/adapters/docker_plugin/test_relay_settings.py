"""The names that a container's relay leaves to Docker."""

from __future__ import annotations

from adapters.docker_plugin.relay_settings import Container, by_network, client_for, container_of
from adapters.shared.dns.relay import Relay, relay_of
from adapters.shared.docker.container import parse_container


def container(service: str, *, links: tuple[str, ...] = (), is_running: bool = True, **addresses: str) -> Container:
    networks = {
        network: {
            "Aliases": [service],
            "Links": list(links),
            "IPAddress": address,
            "IPPrefixLen": 12,
            "EndpointID": "e",
        }
        for network, address in addresses.items()
    }
    labels = {"com.docker.compose.project": "shop", "com.docker.compose.service": service}
    description = {
        "Name": f"/Shop-{service}-1",
        "Config": {"Labels": labels},
        "State": {"Running": is_running},
        "NetworkSettings": {"Networks": networks},
    }
    return container_of(parse_container(description))


def private_names(querier: Container, *others: Container) -> dict[str, tuple[str, ...]]:
    client = client_for(querier, by_network((querier, *others)), ("weave",))
    assert relay_of(Relay("/ns", "127.0.0.11", (), client).to_text()).client == client
    return {name: addresses for name, addresses in client.private_names.items() if name != querier.name}


def test_names_on_the_other_networks_of_a_container_are_private_even_while_stopped() -> None:
    app = container("app", weave="10.32.0.1", back="172.18.0.1", bridge="172.17.0.2")
    stopped, elsewhere = container("cache", is_running=False, back="172.18.0.2"), container("db", bridge="172.17.0.3")
    assert private_names(app, stopped, elsewhere) == {"cache": (), "shop-cache-1": ()}


def test_a_service_that_is_also_on_our_network_spans_hosts() -> None:
    app, web = (container(name, weave="10.32.0.1", back="172.18.0.1") for name in ("app", "web"))
    assert list(private_names(app, web)) == ["shop-web-1"]


def test_only_links_with_another_alias_are_private() -> None:
    app = container("app", links=("shop-db-1:db", "shop-db-1:shop-db-1", "shop-db-1:sql"), weave="10.32.0.1")
    assert private_names(app, container("db", weave="10.32.0.2")) == {"sql": ("10.32.0.2",)}


def test_a_description_with_null_members_is_accepted() -> None:
    description = {"Config": None, "State": None, "HostConfig": None, "NetworkSettings": {"Networks": {"weave": None}}}
    assert container_of(parse_container(description)).endpoints["weave"].identity == ""
