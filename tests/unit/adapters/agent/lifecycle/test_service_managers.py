"""Tests the agent's integration with systemd (readiness notification) and with Docker's container restarts."""

from __future__ import annotations

import socket
from pathlib import Path

import pytest

from adapters.agent.lifecycle import service_managers
from adapters.shared.agent_process import MARKER_VARIABLE


@pytest.mark.parametrize("prefix", ["", "@"])
def test_systemd_is_told_when_the_agent_works(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prefix: str) -> None:
    name = f"{prefix}{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" + name[1:] if prefix else name)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        service_managers.notify_service_manager()
        assert manager.recv(100) == b"READY=1"


def test_a_container_that_docker_starts_again_is_known_by_its_own_file_system(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service_managers, "STARTED", tmp_path / "started")
    assert [service_managers.is_restarted_container({}) for _ in range(2)] == [False, False]
    assert [service_managers.is_restarted_container({MARKER_VARIABLE: "{}"}) for _ in range(2)] == [False, True]
