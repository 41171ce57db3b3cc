"""Tests the agent's integration with systemd (readiness notification) and with Docker's container restarts."""

import socket
from pathlib import Path

import pytest

from adapters.agent.lifecycle import service_managers
from adapters.shared.agent_process import MARKER_VARIABLE


@pytest.mark.parametrize("prefix", ["", "@"])
def test_readiness_is_sent_to_the_systemd_notify_socket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prefix: str
) -> None:
    name = f"{prefix}{tmp_path}/notify"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" + name[1:] if prefix else name)
        monkeypatch.setenv("NOTIFY_SOCKET", name)
        service_managers.notify_service_manager()
        assert manager.recv(100) == b"READY=1"


def test_container_restart_is_detected_by_a_marker_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service_managers, "STARTED", tmp_path / "started")
    assert [service_managers.is_restarted_container({}) for _ in range(2)] == [False, False]
    assert [service_managers.is_restarted_container({MARKER_VARIABLE: "{}"}) for _ in range(2)] == [False, True]
