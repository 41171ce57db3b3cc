"""Tests how the list of hosts is fetched by a user who may not read all of it."""

from __future__ import annotations

import pytest

from adapters.command import host_list
from adapters.shared.agent_client import PermissionDenied, RouteNotFound


def serve_unprivileged(monkeypatch: pytest.MonkeyPatch, public: str | None) -> None:
    def send_request(_method: str, path: str) -> str:
        if path != "/hosts/public":
            raise PermissionDenied("weave must be run as 'root'")
        if public is None:
            raise RouteNotFound(404, "not found")
        return public

    monkeypatch.setattr(host_list, "send_request_raw", send_request)


def test_unprivileged_user_gets_the_public_list(monkeypatch: pytest.MonkeyPatch) -> None:
    serve_unprivileged(monkeypatch, '[{"NickName": "host1"}]')
    assert host_list.fetch_hosts() == [{"NickName": "host1"}]


def test_agent_without_a_public_list_is_reported_as_needing_root(monkeypatch: pytest.MonkeyPatch) -> None:
    serve_unprivileged(monkeypatch, None)
    with pytest.raises(PermissionDenied, match="root"):
        host_list.fetch_hosts()
