"""Tests the DNS routes: the commands that they send, and the requests that they refuse."""

from pathlib import Path

import pytest

from core.events import NameAdd
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.served import FakeBackend, Get, with_server


def test_delete_name_returns_a_remark_only_if_requested(tmp_path: Path) -> None:
    async def scenario(_backend: FakeBackend, get: Get) -> None:
        socket_path = str(tmp_path / "control.sock")
        assert await get(socket_path, "DELETE /name/web") == (204, "")
        assert await get(socket_path, "DELETE /name/web?remark=true") == (200, "done")

    with_server(tmp_path, (), scenario)


def test_put_ignores_a_name_outside_the_domain_as_weave_net_does(tmp_path: Path) -> None:
    assert send(tmp_path, "PUT /name/c1/10.32.0.7?fqdn=web.example.com.") == (204, "", [])
    command = NameAdd("c1", "web.weave.local.", ("10.32.0.7",))
    assert send(tmp_path, "PUT /name/c1/10.32.0.7?fqdn=web.weave.local.") == (204, "", [command])


@pytest.mark.parametrize("ttl", ["soon", "1.5", "--1"])
def test_ttl_that_is_not_a_whole_number_is_refused(tmp_path: Path, ttl: str) -> None:
    outcome = send(tmp_path, "POST /name/c1", [("fqdn", "web"), ("ttl", ttl)])
    assert outcome == (400, f"invalid TTL {ttl!r}: expected a number of seconds\n", [])


@pytest.mark.parametrize("path", ["/domain", "/dns-address", "/dns-address-attached", "/name"])
def test_queries_name_the_option_that_has_disabled_dns(tmp_path: Path, path: str) -> None:
    assert send(tmp_path, f"GET {path}", args=["--no-dns"]) == (404, "DNS is disabled: --no-dns\n", [])
