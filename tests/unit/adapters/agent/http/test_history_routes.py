"""Tests the routes of `weave at` and `weave why`."""

from pathlib import Path

from tests.unit.adapters.agent.http.route_requests import send
from tests.unit.adapters.agent.http.sample_hosts import host_with_web
from tests.unit.core.playbook import ME


def test_failed_query_returns_400_with_the_reason(tmp_path: Path) -> None:
    status, text, _ = send(tmp_path, "GET /at?time=2023-11-14&what=status")
    assert (status, "there is no history" in text) == (400, True), text


def test_why_explains_the_current_state_without_a_history(tmp_path: Path) -> None:
    args = ["--history-size=0", f"--name={ME}", "--ipalloc-range=10.32.0.0/24"]
    status, text, _ = send(tmp_path, "GET /why?what=10.32.0.7", args=args, playbook=host_with_web().book)
    assert (status, text.splitlines()[0]) == (200, "10.32.0.7 is held by web on me")
