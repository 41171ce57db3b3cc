"""Tests what `weave service export` prints at a terminal."""

import pytest

from adapters.command import export_summary
from adapters.command.export_summary import summarise_export
from adapters.shared import polling
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal

ROUTE = "GET /services/web/reach"
PRELIMINARY = {"Lines": ["open at:", "  vps"], "IsSettled": False, "Problem": "no endpoint", "Notes": ["no address"]}
SETTLED = PRELIMINARY | {"IsSettled": True, "Problem": "", "Notes": ["a caveat", "a policy denies"]}


@pytest.fixture
def host(fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch) -> FakeHost:
    monkeypatch.setattr(export_summary, "is_terminal", lambda: True)
    fake_host.agent.responses[ROUTE] = PRELIMINARY
    return fake_host


def test_only_the_settled_notes_are_printed_and_none_twice(
    host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(polling.time, "sleep", lambda _: host.agent.responses.update({ROUTE: SETTLED}))
    summarise_export("web", "a caveat\n")
    assert capsys.readouterr() == ("", "open at:\n  vps\nnote: a policy denies\n")


def test_export_that_does_not_settle_is_shown_as_it_is(
    host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(export_summary, "SETTLE_S", 0.01)
    summarise_export("web", "")
    assert capsys.readouterr().err == "open at:\n  vps\n! no endpoint\nnote: no address\n"


def test_nothing_is_printed_to_a_script(fake_host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    fake_host.agent.responses[ROUTE] = SETTLED
    summarise_export("web", "")
    assert capsys.readouterr() == ("", "")


def test_error_after_the_export_does_not_fail_the_command(host: FakeHost, capsys: pytest.CaptureFixture[str]) -> None:
    host.agent.responses[ROUTE] = Refusal(500, "out of order")
    summarise_export("web", "")
    assert "web is exported, but its state is unknown" in capsys.readouterr().err
