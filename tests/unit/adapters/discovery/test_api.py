"""Tests the responses and events of the discovery socket."""

import json
from dataclasses import replace
from typing import Any
from urllib.parse import quote

import pytest

from adapters.discovery.api import Catalogue, route_of
from core.containers.description import ListedContainer

RULE = 'Host(`a`) "\\\n\x1b<b>'
SHOP = ListedContainer(
    "a" * 52 + "020000000001",
    "shop",
    "ready",
    (("weave", "fd00::2/64"), ("weave", "10.32.0.2/12")),
    (("rule", RULE),),
    ("80/tcp", "x"),
)
BLOG = ListedContainer("b" * 64, "blog", "stopping", (("weave", "10.32.0.3/12"),), (("scrape", "true"),), ())
HIDDEN = ListedContainer("c" * 64, "caddy", "ready", (("weave", "10.32.0.4/12"),), (), ())


@pytest.fixture
def catalogue() -> Catalogue:
    catalogue = Catalogue()
    catalogue.update([SHOP, BLOG, HIDDEN], (), is_full_sync=True)
    return catalogue


def get(catalogue: Catalogue, path: str, query: str = "", method: str = "GET") -> tuple[int, Any]:
    response = catalogue.respond(method, route_of(path), query)
    return response.status, json.loads(response.body)


def test_list_has_the_labelled_containers_with_their_addresses_and_ports(catalogue: Catalogue) -> None:
    _, (shop, blog) = get(catalogue, "/v1.24/containers/json")
    assert (shop["Labels"], shop["Ports"]) == ({"rule": RULE}, [{"PrivatePort": 80, "Type": "tcp"}])
    assert shop["NetworkSettings"]["Networks"]["weave"]["IPAddress"] == "10.32.0.2"
    assert blog["Names"] == ["/blog"]


@pytest.mark.parametrize(
    ("filters", "names"),
    [
        ({"label": ["rule"]}, ["/shop"]),
        ({"label": {"scrape=true": True}}, ["/blog"]),
        ({"label": ["rule", "scrape"]}, []),
    ],
)
def test_label_filter_is_applied_in_both_of_dockers_formats(catalogue: Catalogue, filters: Any, names: Any) -> None:
    _, listed = get(catalogue, "/containers/json", f"filters={quote(json.dumps(filters))}")
    assert [item["Names"][0] for item in listed] == names


@pytest.mark.parametrize("name", [SHOP.id, "a" * 64, "a" * 12, "shop"])
def test_container_is_inspected_by_any_id_or_name(catalogue: Catalogue, name: str) -> None:
    _, details = get(catalogue, f"/containers/{name}/json")
    assert (details["Id"], details["State"]["Health"]["Status"]) == (SHOP.id, "healthy")
    assert details["NetworkSettings"]["Ports"] == {"80/tcp": None}


def test_local_container_without_labels_can_inspect_itself(catalogue: Catalogue) -> None:
    _, details = get(catalogue, "/containers/cccccccccccc/json")
    network_id = details["NetworkSettings"]["Networks"]["weave"]["NetworkID"]
    assert get(catalogue, f"/networks/{network_id}")[1]["Name"] == "weave"


@pytest.mark.parametrize(
    ("method", "path", "query", "status"),
    [
        ("POST", "/containers/create", "", 405),
        ("DELETE", "/containers/shop", "", 405),
        ("GET", "/images/json", "", 404),
        ("GET", "/containers/shop/logs", "", 404),
        ("GET", "/containers/a/json", "", 404),
        ("GET", "/containers/json", "filters=%7B", 400),
        ("GET", "/containers/json", "filters=" + "[" * 9_000, 400),
        ("GET", "/containers/json", 'filters={"name":["shop"]}', 400),
    ],
    ids=lambda value: str(value)[:30],
)
def test_other_requests_get_an_error(catalogue: Catalogue, method: str, path: str, query: str, status: int) -> None:
    result, body = get(catalogue, path, query, method)
    assert (result, list(body)) == (status, ["message"])


def test_whole_list_of_a_new_agent_causes_events_only_for_differences(catalogue: Catalogue) -> None:
    def actions(*containers: ListedContainer) -> list[str]:
        return [json.loads(line)["Action"] for line in catalogue.update(containers, (), is_full_sync=True)]

    assert actions(SHOP, BLOG) == []
    assert actions(replace(SHOP, state="stopping")) == ["die", "health_status: unhealthy"]
    assert actions(replace(SHOP, labels=()), BLOG) == ["die", "start"]


def test_container_on_two_networks_has_each_address_under_the_name_of_its_network() -> None:
    catalogue = Catalogue()
    addresses = (("back", "10.40.1.2/24"), ("front", "10.40.2.2/24"))
    catalogue.update([ListedContainer("d" * 64, "app", "ready", addresses, (("a", "b"),), ())], (), is_full_sync=True)
    (summary,) = get(catalogue, "/containers/json")[1]
    networks = summary["NetworkSettings"]["Networks"]
    assert {name: item["IPAddress"] for name, item in networks.items()} == {"back": "10.40.1.2", "front": "10.40.2.2"}
    assert summary["HostConfig"]["NetworkMode"] in networks
    listed = {network["Id"]: network["Name"] for network in get(catalogue, "/networks")[1]}
    assert [listed[item["NetworkID"]] for item in networks.values()] == ["back", "front"]
