"""Tests the progress messages that explain why attaching a container is delayed."""

import threading
from typing import Any

import pytest

from adapters.command import progress
from adapters.command.progress import OTHERWISE, WaitReporter, reason
from adapters.shared.agent_client import NotRunning

WAIT = {"PendingReasons": [{"Ident": "web", "Why": "no ring"}], "InSync": True}
DOWN = {"Attachments": [{"Container": "web", "Interface": "ethwe", "Up": False, "WaitsFor": "no namespace"}]}


@pytest.mark.parametrize(
    ("report", "expected"),
    [
        (WAIT, "no address yet: no ring"),
        ({"InSync": False, **DOWN}, "this host has not caught up with its peers yet"),
        ({"Disk": "it is full"}, "cannot write to disk: it is full"),
        (DOWN, "ethwe is not up: no namespace"),
        ({}, OTHERWISE),
    ],
)
def test_most_relevant_wait_reason_is_chosen(report: dict[str, Any], expected: str) -> None:
    assert reason(report, "web").startswith(expected)
    assert reason(report, "api") != reason(WAIT, "web")


def test_repeated_wait_reason_is_printed_only_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(progress, "REPORT_AFTER_S", 0.001)
    responses, exhausted = iter([WAIT] * 3), threading.Event()

    def query() -> Any:
        response = next(responses, None)
        if response is None:
            exhausted.set()
            raise NotRunning("weave is not running")
        return response

    with WaitReporter("web", query=query):
        assert exhausted.wait(10)
    lines = capsys.readouterr().err.splitlines()
    assert lines[0] == "web is waiting: no address yet: no ring (Ctrl-C to cancel)"
    assert len(lines) <= 2
