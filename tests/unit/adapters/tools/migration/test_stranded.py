"""Tests which containers `weave import --revert` warns of."""

import pytest

from adapters.tools.migration.stranded import find_warnings
from core.defaults import CHANGES_LABEL, DNS_SERVER
from tests.unit.adapters.command.fake_servers import FakeHost

DRIVERS = {"shop_default": "weavenet", "weave": "weavemesh", "bridge": "bridge"}
CONTAINERS = {
    "shop-db-1": ("shop_default", [], {}),
    "plain": ("weave", [], {}),
    "our-dns": ("weave", [DNS_SERVER], {}),
    "adopted": ("weave", ["172.17.0.1"], {}),
    "proxied": ("bridge", [DNS_SERVER], {CHANGES_LABEL: "{}"}),
    "unrelated": ("bridge", [], {}),
}
"""The network, the DNS servers and the labels of each."""


@pytest.mark.parametrize(
    ("has_dns", "expected"),
    [
        (True, ["not start again: shop-db-1.", "on other hosts: our-dns, plain.", "until they restart: proxied."]),
        (False, ["not start again: shop-db-1. Run 'weave compose-up --undo'"]),
    ],
)
def test_only_containers_that_depend_on_weavenet_are_named(
    fake_host: FakeHost, has_dns: bool, expected: list[str]
) -> None:
    responses = fake_host.docker.responses
    responses["GET /networks"] = [{"Name": name, "Driver": driver} for name, driver in DRIVERS.items()]
    # Stopped containers are stranded too.
    responses["GET /containers/json?all=1"] = [{"Id": name} for name in (*CONTAINERS, "removed")]
    for name, (network, servers, labels) in CONTAINERS.items():
        responses[f"GET /containers/{name}/json"] = {
            "Id": name,
            "Name": f"/{name}",
            "Config": {"Labels": labels},
            "HostConfig": {"Dns": servers},
            "NetworkSettings": {"Networks": {network: {}}},
        }
    for text, warning in zip(expected, find_warnings(has_dns=has_dns), strict=True):
        assert text in warning
