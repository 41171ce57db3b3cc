"""Tests the polling, the progress messages and the Docker requests that all steps of a migration share."""

import io
import sys

import pytest

from adapters.shared.docker.client import DockerError
from adapters.tools.migration import host
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal


def test_waiting_ends_when_the_obstacle_is_gone_or_returns_it_at_the_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "POLL_S", 0.0)
    obstacles = iter(("starting", "connecting", "", "lost again"))
    assert host.wait_until_empty(obstacles.__next__, float("inf")) == ""
    assert host.wait_until_empty(obstacles.__next__, 0.0) == "lost again"


def test_closed_terminal_does_not_interrupt_a_migration(monkeypatch: pytest.MonkeyPatch) -> None:
    attempts = []

    class ClosedTerminal(io.StringIO):
        def write(self, text: str) -> int:
            attempts.append(text)
            raise BrokenPipeError

    monkeypatch.setattr(sys, "stderr", ClosedTerminal())
    host.log("Adopting web\x1b")
    assert attempts == ["Adopting web?"]


def test_missing_container_is_no_error_but_a_failing_daemon_is(fake_host: FakeHost) -> None:
    fake_host.docker.responses["DELETE /containers/gone"] = Refusal(404, "{}")
    host.remove_container("gone")
    assert host.inspect("gone") is None
    fake_host.docker.responses["DELETE /containers/busy"] = Refusal(500, '{"message": "device is busy"}')
    with pytest.raises(DockerError, match="device is busy"):
        host.remove_container("busy")
