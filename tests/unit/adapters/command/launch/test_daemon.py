"""Tests the progress messages of a launch whose agent is slow to start."""

from types import SimpleNamespace

import pytest

from adapters.command.launch import daemon


@pytest.mark.parametrize(("log", "suffix"), [("loading", "; its log ends with: loading"), ("", "")])
def test_progress_quotes_the_log_unless_it_is_empty(
    log: str, suffix: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(daemon, "time", SimpleNamespace(monotonic=iter((0.0, 100.0, 200.0)).__next__))
    progress = daemon.Progress(lambda: log)
    progress.report_if_slow()
    progress.report_if_slow()
    assert capsys.readouterr().err.splitlines() == [
        "weave: the agent is starting ...",
        f"weave: the agent is still starting after 200 s{suffix}",
    ]
