"""Tests how DNS names and hostnames are derived from a container's current Docker metadata."""

import socket
from dataclasses import replace

import pytest

from adapters.docker_proxy.rewrite_create import names_of
from adapters.shared.docker.container import DockerContainer, parse_container
from adapters.shared.docker.describer import named
from core.containers.names import has_shared_hostname
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS

DNS_OPTIONS = replace(OPTIONS, dns_domain="weave.local.", without_dns=False)
COMPOSE = {"com.docker.compose.service": "web", "com.docker.compose.oneoff": "False"}
PROXY_LABELS = {"works.weave.hostname": "web"}


def inspected(host: str, domain: str = "", name: str = "/web", labels: dict[str, str] | None = None) -> DockerContainer:
    return parse_container({"Name": name, "Config": {"Hostname": host, "Domainname": domain, "Labels": labels}})


@pytest.mark.parametrize(
    ("container", "names"),
    [
        (inspected("web", "weave.local"), "web"),
        (inspected("web"), "web"),
        (inspected("my-rabbit"), "my-rabbit web"),
        (inspected("a.example.com"), "web"),
        (inspected("mail", "example.com"), "web"),
        (inspected(socket.gethostname().partition(".")[0].upper()), "web"),
        (inspected("0123456789ab"), "web 0123456789ab"),
        (inspected("0123456789ab", "example.com"), "web"),
        (inspected("0123456789ab", "weave.local"), "0123456789ab web"),
        (inspected("es.Weave.Local."), "es.Weave.Local. web"),
        (inspected("web", "weave.local", "/old", PROXY_LABELS), "old"),
        (inspected("mine", "weave.local", "/old", PROXY_LABELS), "mine old"),
        (inspected("web", "weave.local", "/old"), "web old"),
        (inspected("web", "example.com", "/web", PROXY_LABELS), "web"),
        (inspected("web", "shop.weave.local", "/web", PROXY_LABELS), "web.shop web"),
        (inspected("web.weave.local", "", "/old", PROXY_LABELS), "old"),
        (inspected("a.b", "weave.local", "/a.b", {**COMPOSE, "works.weave.hostname": "a.b"}), "a.b web"),
        (inspected("other", "", "/web", PROXY_LABELS)._replace(uts_mode="host"), "web"),
        (inspected("0123456789ab", "", "/web", PROXY_LABELS), "web 0123456789ab"),
        (inspected("p_web_1", "weave.local", "/p_web_1", COMPOSE), "p_web_1 web"),
        (inspected("www", "shop.weave.local.", "/p_web_1", COMPOSE), "www.shop p_web_1 web.shop"),
        (inspected("www.shop.weave.local", "", "/p_web_1", COMPOSE), "www.shop p_web_1 web.shop"),
        (inspected("0123456789ab", "", "/run", {**COMPOSE, "com.docker.compose.oneoff": "True"}), "run 0123456789ab"),
    ],
)
def test_dns_names_are_derived_from_name_hostname_and_compose_labels(container: DockerContainer, names: str) -> None:
    assert names_of(container, DNS_OPTIONS) == tuple(
        name if name[-1] == "." else f"{name}.weave.local." for name in names.split()
    )
    assert names_of(container, replace(DNS_OPTIONS, without_dns=True)) == ()
    assert names_of(container, replace(DNS_OPTIONS, dns_domain="")) == ()


def test_hostname_match_is_applied_to_the_new_name_after_a_rename() -> None:
    options = replace(DNS_OPTIONS, hostname_match="(.*)-[0-9]+")
    assert names_of(inspected("web", "weave.local", "/api-7", PROXY_LABELS), options) == ("api.weave.local.",)


def test_a_hostname_from_a_label_replaces_the_name_and_stays_in_its_group() -> None:
    options = replace(DNS_OPTIONS, hostname_label="com.docker.compose.service")
    labels = {**COMPOSE, "works.weave.changes": '{"Hostname":["","web"]}'}
    for domain in ("weave.local", "shop.weave.local"):
        container = inspected("web", domain, "/p_web_1", labels)
        assert names_of(container, options) == (f"web.{domain}.",)
        assert not has_shared_hostname(named(container, "weave.local."), "weave.local."), "the user has not set it"
