"""Names of containers follow from what the daemon says of them, as it is now."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from adapters.docker_proxy.create import names_of
from tests.unit.adapters.docker_proxy.test_attacher import OPTIONS

NAMING = replace(OPTIONS, dns_domain="weave.local.", without_dns=False)
COMPOSE = {"com.docker.compose.service": "web", "com.docker.compose.oneoff": "False"}
MADE = {"works.weave.hostname": "web"}


def found(host: str, domain: str = "", name: str = "/web", labels: dict[str, str] | None = None) -> dict[str, Any]:
    return {"Name": name, "Config": {"Hostname": host, "Domainname": domain, "Labels": labels}}


@pytest.mark.parametrize(
    ("container", "names"),
    [
        (found("web", "weave.local"), ("web.weave.local",)),
        (found("a.example.com"), ("a.example.com",)),
        (found("0123456789ab"), ()),
        (found("web", "weave.local", "/old", MADE), ("old.weave.local",)),
        (found("mine", "weave.local", "/old", MADE), ("mine.weave.local",)),
        (found("web", "weave.local", "/old"), ("web.weave.local",)),
        (found("web", "example.com", "/web", MADE), ("web.weave.local",)),
        (found("web", "shop.weave.local", "/web", MADE), ("web.shop.weave.local",)),
        (found("web.weave.local", "", "/old", MADE), ("old.weave.local",)),
        ({**found("0123456789ab", "", "/web", MADE), "HostConfig": {"UTSMode": "host"}}, ("web.weave.local",)),
        (found("0123456789ab", "", "/web", MADE), ()),
        (found("p_web_1", "weave.local", "/p_web_1", COMPOSE), ("p_web_1.weave.local", "web.weave.local.")),
        (found("0123456789ab", labels={**COMPOSE, "com.docker.compose.oneoff": "True"}), ()),
    ],
)
def test_names(container: dict[str, Any], names: tuple[str, ...]) -> None:
    assert names_of(container, NAMING) == names
    assert names_of(container, replace(NAMING, without_dns=True)) == ()
    assert names_of(container, replace(NAMING, dns_domain="")) == ()


def test_a_host_name_is_made_of_the_new_name_by_the_same_rule() -> None:
    options = replace(NAMING, hostname_match="(.*)-[0-9]+")
    assert names_of(found("web", "weave.local", "/api-7", MADE), options) == ("api.weave.local",)
