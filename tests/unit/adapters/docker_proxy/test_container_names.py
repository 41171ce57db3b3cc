"""Tests how DNS names and hostnames are derived from a container's current Docker metadata."""

from __future__ import annotations

import socket
from dataclasses import replace
from typing import Any

import pytest

from adapters.docker_proxy.rewrite_create import names_of
from adapters.shared.docker.dns_names import has_shared_hostname
from tests.unit.adapters.docker_proxy.test_attacher import OPTIONS

NAMING = replace(OPTIONS, dns_domain="weave.local.", without_dns=False)
COMPOSE = {"com.docker.compose.service": "web", "com.docker.compose.oneoff": "False"}
MADE = {"works.weave.hostname": "web"}


def found(host: str, domain: str = "", name: str = "/web", labels: dict[str, str] | None = None) -> dict[str, Any]:
    return {"Name": name, "Config": {"Hostname": host, "Domainname": domain, "Labels": labels}}


@pytest.mark.parametrize(
    ("container", "names"),
    [
        (found("web", "weave.local"), "web"),
        (found("web"), "web"),
        (found("my-rabbit"), "my-rabbit web"),
        (found("a.example.com"), "web"),
        (found("mail", "example.com"), "web"),
        (found(socket.gethostname().partition(".")[0].upper()), "web"),
        (found("0123456789ab"), "web"),
        (found("0123456789ab", "weave.local"), "0123456789ab web"),
        (found("es.Weave.Local."), "es.Weave.Local. web"),
        (found("web", "weave.local", "/old", MADE), "old"),
        (found("mine", "weave.local", "/old", MADE), "mine old"),
        (found("web", "weave.local", "/old"), "web old"),
        (found("web", "example.com", "/web", MADE), "web"),
        (found("web", "shop.weave.local", "/web", MADE), "web.shop web"),
        (found("web.weave.local", "", "/old", MADE), "old"),
        (found("a.b", "weave.local", "/a.b", {**COMPOSE, "works.weave.hostname": "a.b"}), "a.b web"),
        ({**found("other", "", "/web", MADE), "HostConfig": {"UTSMode": "host"}}, "web"),
        (found("0123456789ab", "", "/web", MADE), "web"),
        (found("p_web_1", "weave.local", "/p_web_1", COMPOSE), "p_web_1 web"),
        (found("www", "shop.weave.local.", "/p_web_1", COMPOSE), "www.shop p_web_1 web.shop"),
        (found("www.shop.weave.local", "", "/p_web_1", COMPOSE), "www.shop p_web_1 web.shop"),
        (found("0123456789ab", "", "/run", {**COMPOSE, "com.docker.compose.oneoff": "True"}), "run"),
    ],
)
def test_dns_names_are_derived_from_name_hostname_and_compose_labels(container: dict[str, Any], names: str) -> None:
    assert names_of(container, NAMING) == tuple(
        one if one[-1] == "." else f"{one}.weave.local." for one in names.split()
    )
    assert names_of(container, replace(NAMING, without_dns=True)) == ()
    assert names_of(container, replace(NAMING, dns_domain="")) == ()


def test_hostname_match_is_applied_to_the_new_name_after_a_rename() -> None:
    options = replace(NAMING, hostname_match="(.*)-[0-9]+")
    assert names_of(found("web", "weave.local", "/api-7", MADE), options) == ("api.weave.local.",)


def test_a_hostname_from_a_label_replaces_the_name_and_stays_in_its_group() -> None:
    options = replace(NAMING, hostname_label="com.docker.compose.service")
    labels = {**COMPOSE, "works.weave.changes": '{"Hostname":["","web"]}'}
    for domain in ("weave.local", "shop.weave.local"):
        container = found("web", domain, "/p_web_1", labels)
        assert names_of(container, options) == (f"web.{domain}.",)
        assert not has_shared_hostname(container, "weave.local."), "the user has not set it"
