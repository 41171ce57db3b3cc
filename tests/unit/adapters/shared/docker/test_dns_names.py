"""Tests a container's aliases, group and reserved names. The tests of the Docker proxy cover its other names."""

from __future__ import annotations

import pytest

from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.dns_names import ONE_OFF, SERVICE, dns_names, group_of, reserved_names

DOMAIN = "weave.local."


def container(domainname: str = "", **labels: str) -> DockerContainer:
    config = {"Hostname": "0123456789ab", "Domainname": domainname, "Labels": {SERVICE: "DB", **labels}}
    return parse_container({"Id": "e3" * 32, "Name": "/shop-db-1", "Config": config})


def test_aliases_join_the_group_unless_they_are_implied_or_in_another_domain() -> None:
    aliases = ["sql", "db.other.weave.local.", "db.example.com", "db.notweave.local", "shop-db-1", "e3" * 6]
    grouped = container("shop.weave.local")
    added = [name for name in dns_names(grouped, DOMAIN, aliases=aliases) if name not in dns_names(grouped, DOMAIN)]
    assert added == ["sql.shop.weave.local.", "db.other.weave.local."]


@pytest.mark.parametrize(
    ("domainname", "group"), [("Shop.weave.local.", "shop.weave.local."), ("weave.local", ""), ("example.com", "")]
)
def test_only_a_subdomain_is_a_group(domainname: str, group: str) -> None:
    assert group_of(container(domainname), DOMAIN) == group


def test_service_and_names_in_the_group_stay_reserved_while_the_container_is_stopped() -> None:
    assert reserved_names(container(), DOMAIN, ["sql"]) == ("db.weave.local.",)
    assert reserved_names(container(**{ONE_OFF: "True"}), DOMAIN) == ()
    expected = tuple(f"{name}.shop.weave.local." for name in ("0123456789ab", "shop-db-1", "db", "sql"))
    assert reserved_names(container("shop.weave.local"), DOMAIN, ["sql"]) == expected
