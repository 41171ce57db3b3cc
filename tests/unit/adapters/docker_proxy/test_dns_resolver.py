"""Tests which containers get a DNS relay, and when their `resolv.conf` is rewritten."""

import hashlib
from pathlib import Path

import pytest

from adapters.docker_proxy.dns_resolver import relay_for, write_resolver
from adapters.shared.dns.container_resolv_conf import search_of, servers_of
from adapters.shared.docker.container import DockerContainer, parse_container
from core.defaults import DNS_SERVER, DOCKER_DNS_SERVER

DOMAIN, USERS = "weave.local.", "192.0.2.53"
DOCKERS_TEXT = "nameserver 192.0.2.1\nsearch example\n"


def container(network: str, *, path: str = "", **host_config: list[str]) -> DockerContainer:
    description = {"Id": "c", "Config": {"Hostname": "web"}, "HostConfig": host_config, "ResolvConfPath": path}
    return parse_container({**description, "NetworkSettings": {"Networks": {network: {}}}})


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """The container's `resolv.conf`, with the hash by which Docker recognises its own text."""
    path = tmp_path / "c" / "resolv.conf"
    path.parent.mkdir()
    path.write_text(DOCKERS_TEXT)
    Path(f"{path}.hash").write_text(f"sha256:{hashlib.sha256(DOCKERS_TEXT.encode()).hexdigest()}")
    return path


@pytest.mark.parametrize(
    ("network", "dns", "expected"),
    [
        ("bridge", [], None),
        ("bridge", [USERS], (DNS_SERVER, (USERS,))),
        ("shop", [USERS], (DOCKER_DNS_SERVER, (DOCKER_DNS_SERVER,))),
    ],
)
def test_relay_forwards_to_the_servers_that_the_container_would_use(
    network: str, dns: list[str], expected: object
) -> None:
    relay = relay_for(container(network, Dns=dns), DNS_SERVER, DOMAIN)
    assert (relay and (relay.address, relay.servers)) == expected


@pytest.mark.parametrize(("own", "expected"), [([], (DOMAIN, "example")), (["example"], ("example",))])
def test_our_domain_is_searched_first_unless_the_user_has_set_the_list(
    file: Path, own: list[str], expected: tuple[str, ...]
) -> None:
    write_resolver(container("bridge", path=str(file), DnsSearch=own), [DNS_SERVER], DOMAIN)
    assert (servers_of(file.read_text()), search_of(file.read_text())) == ([DNS_SERVER], expected)


def test_file_that_the_container_has_rewritten_is_left_alone(file: Path) -> None:
    file.write_text("nameserver 10.8.0.1\n")
    write_resolver(container("bridge", path=str(file)), [DNS_SERVER], DOMAIN)
    assert file.read_text() == "nameserver 10.8.0.1\n"
