"""Tests a container's aliases, group and reserved names. The tests of the Docker proxy cover its other names."""

from dataclasses import replace

import pytest

from adapters.shared.docker.container import ONE_OFF, parse_container
from adapters.shared.docker.describer import named
from core.containers.description import Description
from core.containers.names import dns_names, group_of, network_names, project_names, reserved_names
from core.defaults import COMPOSE_CONFIG_HASH, COMPOSE_PROJECT, COMPOSE_SERVICE

DOMAIN = "weave.local."


def container(domainname: str = "", hostname: str = "0123456789ab", **labels: str) -> Description:
    config = {
        "Hostname": hostname,
        "Domainname": domainname,
        "Labels": {COMPOSE_SERVICE: "DB", COMPOSE_CONFIG_HASH: "1", **labels},
    }
    return named(parse_container({"Id": "e3" * 32, "Name": "/shop-db-1", "Config": config}), DOMAIN)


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


@pytest.mark.parametrize(
    ("name", "host", "domain", "aliases", "names"),
    [
        ("/web", "0123456789ab", "", None, ["web.weave.local.", "0123456789ab.weave.local."]),
        ("/web", "abc", "", ["abc", "01"], ["abc.weave.local.", "web.weave.local.", "01.weave.local."]),
        ("/web", "h", "a.weave.local", ["api"], ["h.a.weave.local.", "web.weave.local.", "api.a.weave.local."]),
        ("/web", "h", "weave.local", [], ["h.weave.local.", "web.weave.local."]),
        ("/web", "h.weave.local", "", ["api.weave.local"], ["h.weave.local.", "web.weave.local.", "api.weave.local."]),
        (
            "/p_web_1",
            "0123456789ab",
            "",
            ["web", "0123456789ab"],
            ["p_web_1.weave.local.", "web.weave.local.", "0123456789ab.weave.local."],
        ),
        ("/web", "h", "elsewhere", ["api.weave.local."], ["web.weave.local.", "api.weave.local."]),
    ],
)
def test_dns_names_are_derived_from_container_name_hostname_and_aliases(
    name: str, host: str, domain: str, aliases: list[str] | None, names: list[str]
) -> None:
    document = {"Id": "0123456789ab" + "c" * 52, "Name": name, "Config": {"Hostname": host, "Domainname": domain}}
    assert dns_names(named(parse_container(document), DOMAIN), DOMAIN, aliases=aliases or ()) == tuple(names)


def test_names_with_dots_outside_the_domain_belong_to_the_project() -> None:
    aliases = ("chat", "xmpp.meet.example.", "db.weave.local", "weave.local")
    member = container(hostname="mail.example.com", **{COMPOSE_PROJECT: "shop"})
    assert project_names(member, DOMAIN, aliases) == ("xmpp.meet.example.", "mail.example.com.")
    assert project_names(container(hostname="mail.example.com"), DOMAIN, aliases) == ()


@pytest.mark.parametrize(
    ("network", "aliases", "has_name"),
    [
        pytest.param("proxy", ("shop-db-1", "DB"), True, id="created by Compose"),
        pytest.param("proxy", ("shop-db-1",), False, id="withheld"),
        pytest.param("shop_back", ("shop-db-1", "sql"), False, id="withheld on an own network"),
        pytest.param("proxy", ("e3" * 6,), False, id="connected by hand"),
        pytest.param("shop_back", ("e3" * 6,), True, id="reconnected by Compose"),
    ],
)
@pytest.mark.parametrize("name", ["shop-db-1", "0123456789ab_shop-db-1"])
def test_service_has_its_name_where_compose_gives_it_that_alias(
    name: str, network: str, aliases: tuple[str, ...], has_name: bool
) -> None:
    service = replace(container(**{COMPOSE_PROJECT: "shop"}), name=name)
    assert (f"DB.{network}." in network_names(service, network, aliases)) == has_name


def test_service_can_withhold_its_name_on_weave_and_a_one_off_container_has_none() -> None:
    assert "DB.weave.local." in dns_names(container(), DOMAIN)
    assert "DB.weave.local." not in dns_names(container(), DOMAIN, aliases=("shop-db-1",))
    one_off = container(**{COMPOSE_PROJECT: "shop", ONE_OFF: "True"})
    assert "DB.shop_back." not in network_names(one_off, "shop_back", ())


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        pytest.param({COMPOSE_CONFIG_HASH: "1", ONE_OFF: "False"}, ("shop", "web"), id="compose up"),
        pytest.param({COMPOSE_CONFIG_HASH: "1", ONE_OFF: "True"}, ("shop", ""), id="compose run"),
        pytest.param({ONE_OFF: "True"}, ("shop", ""), id="run of Compose 1"),
        pytest.param({"io.podman.compose.config-hash": "1"}, ("shop", "web"), id="podman-compose"),
        pytest.param({"com.docker.compose.version": "2.26.1"}, ("", ""), id="docker run of a built image"),
    ],
)
def test_only_containers_that_compose_has_created_belong_to_a_project(labels: dict, expected: tuple) -> None:
    config = {"Labels": {COMPOSE_PROJECT: "shop", COMPOSE_SERVICE: "web", **labels}}
    description = named(parse_container({"Config": config}), DOMAIN)
    assert (description.project, description.service) == expected
