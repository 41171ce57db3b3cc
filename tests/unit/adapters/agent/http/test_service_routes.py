"""Tests the routes of `weave service`."""

import json
from pathlib import Path

import pytest

from core.events import CommandReceived, ServiceSet
from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.sample_hosts import host_with_web


def test_service_is_set_with_all_its_hosts_and_targets_and_a_warning_is_returned(tmp_path: Path) -> None:
    form = [("kind", "export"), ("port", "80"), ("host", "a"), ("host", "b"), ("target", "web:8080"), ("target", "www")]
    command = ServiceSet("shop", "export", "80", ("a", "b"), ("web:8080", "www"), keeps_client_address=None)
    assert send(tmp_path, "POST /services/shop", form) == (200, "done", [command])


@pytest.mark.parametrize(
    ("kind", "value"), [("export", "false"), ("export", ""), ("import", "true"), ("export-keep-client-address", "true")]
)
def test_masquerade_is_refused_where_it_has_no_clear_meaning(tmp_path: Path, kind: str, value: str) -> None:
    outcome = send(tmp_path, "POST /services/shop", [("kind", kind), ("port", "80"), ("masquerade", value)])
    assert outcome == (400, "masquerade must be 'true', and needs the service kind export\n", [])


def test_unknown_kind_is_refused(tmp_path: Path) -> None:
    outcome = send(tmp_path, "POST /services/shop", [("kind", "forward")])
    assert outcome == (
        400,
        "invalid service kind 'forward': expected export, import or export-keep-client-address\n",
        [],
    )


def test_service_is_found_by_its_name_in_any_case(tmp_path: Path) -> None:
    host = host_with_web()
    host.send_request(lambda request: CommandReceived(request, ServiceSet("shop", "export", "80", ("all",), ("web",))))
    text = send(tmp_path, "GET /services/Shop?format=json", playbook=host.book).text
    assert [service["Name"] for service in json.loads(text)] == ["shop"]
    assert send(tmp_path, "GET /services/mail", playbook=host.book)[:2] == (
        404,
        "no such service: 'mail'; see 'weave service ls'\n",
    )
