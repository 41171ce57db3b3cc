"""Tests which containers get a DNS relay, and the validation of its settings."""

import json
from dataclasses import asdict

import pytest

from adapters.shared.dns.relay import Relay, relay_of, relay_to
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DOCKER_DNS_SERVER
from core.dns.queriers import RelayClient

OTHER = "192.0.2.53"
RELAY = Relay(
    "/n", DNS_SERVER, (OTHER,), RelayClient(("10.32.0.7/12",), "web", "shop", {"db.": ("172.18.0.2",)}), (OTHER,)
)


@pytest.mark.parametrize(
    "servers", [[], ["ns.example"], [OTHER, "172.17.0.1"], [DNS_SERVER], [DNS_NO_RECURSION_ADDRESS, OTHER]]
)
def test_no_relay_without_valid_servers_or_if_the_user_has_listed_ours(servers: list[str]) -> None:
    assert relay_to(servers, "/n", ours="172.17.0.1") is None


@pytest.mark.parametrize(
    ("server", "ours", "address"),
    [
        (OTHER, DNS_SERVER, DNS_SERVER),
        (DOCKER_DNS_SERVER, DNS_SERVER, DOCKER_DNS_SERVER),
        (OTHER, "fd00::53", DOCKER_DNS_SERVER),
    ],
)
def test_relay_takes_our_address_unless_it_is_ipv6_or_dockers_server_is_used(
    server: str, ours: str, address: str
) -> None:
    assert relay_to([server], "/n", ours) == Relay("/n", address, (server,), RelayClient())


@pytest.mark.parametrize("relay", [RELAY, Relay("/n", "", ())])
def test_settings_are_read_as_they_were_written(relay: Relay) -> None:
    assert relay_of(relay.to_text()) == relay


@pytest.mark.parametrize(
    "changes", [{"address": "fd00::53"}, {"servers": ["ns.example"]}, {"servers": None}, {"client": {"name": "web"}}]
)
def test_invalid_settings_raise_only_value_error(changes: dict[str, object]) -> None:
    with pytest.raises(ValueError, match=r"malformed|fd00::53|ns\.example"):
        relay_of(json.dumps({**asdict(RELAY), **changes}))
