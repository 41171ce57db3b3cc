"""Tests how the list of hosts is fetched by a user who may not read all of it."""

import pytest

from adapters.command import host_list
from adapters.shared.agent_client import PermissionDenied


def serve_unprivileged(monkeypatch: pytest.MonkeyPatch, public: str) -> None:
    def send_request(_method: str, path: str) -> str:
        if path != "/hosts/public":
            raise PermissionDenied("weave must be run as 'root'")
        return public

    monkeypatch.setattr(host_list, "send_request_raw", send_request)


def test_unprivileged_user_gets_the_public_list(monkeypatch: pytest.MonkeyPatch) -> None:
    serve_unprivileged(monkeypatch, '[{"NickName": "host1"}]')
    assert host_list.fetch_hosts() == [{"NickName": "host1"}]
