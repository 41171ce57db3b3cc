"""Tests which DNS servers a container gets, and how an edited `resolv.conf` is recognised."""

import pytest

from adapters.shared.dns.container_resolv_conf import dns_servers, original, pointed, restored, uses_weave_dns
from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_IPV6, DOCKER_DNS_SERVER

OTHER = "192.0.2.53"


@pytest.mark.parametrize(
    ("configured", "expected"),
    [
        ([], [DNS_SERVER]),
        ([OTHER], [DNS_NO_RECURSION_ADDRESS, OTHER]),
        ([DNS_NO_RECURSION_ADDRESS, OTHER], [DNS_NO_RECURSION_ADDRESS, OTHER]),
        ([OTHER, DNS_SERVER], [DNS_SERVER, OTHER]),
    ],
)
def test_our_server_comes_first_and_leaves_recursion_to_the_users_servers(
    configured: list[str], expected: list[str]
) -> None:
    assert dns_servers(configured, DNS_SERVER) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (f"# comment\nnameserver\nnameserver {DNS_SERVER_IPV6}\n", True),
        (f"nameserver {OTHER}\nnameserver {DNS_SERVER}\n", False),
        (f"nameserver {DOCKER_DNS_SERVER}\n", False),
        (pointed(f"nameserver {OTHER}\n", [DOCKER_DNS_SERVER], []), True),
        (restored(pointed(f"nameserver {OTHER}\n", [DNS_SERVER], [])), False),
    ],
    ids=["ours", "ours second", "Docker's", "relayed", "restored"],
)
def test_container_uses_our_server_only_if_it_queries_that_first(text: str, expected: bool) -> None:
    assert uses_weave_dns(text) == expected


def test_dockers_text_is_recovered_exactly_so_that_its_hash_matches() -> None:
    text = f"# by Docker\nsearch example\nnameserver {OTHER}\noptions ndots:2\n"
    assert original(pointed(text, [DNS_SERVER], ["weave.local"])) == text
