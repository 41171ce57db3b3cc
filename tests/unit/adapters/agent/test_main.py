"""Tests how an agent that cannot start informs the command that has launched it."""

import os
from pathlib import Path

import pytest

from adapters.agent import main
from adapters.agent.lifecycle.startup import Start
from adapters.agent.part import StartError
from adapters.shared.options.settings import Settings
from tests.unit.adapters.agent.host_settings import host_settings


@pytest.fixture
def start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Start:
    """A start on a host without VXLAN, which changes no limit of this process."""

    def refuse(_settings: Settings) -> str:
        raise StartError("no vxlan module")

    monkeypatch.setattr(main, "check_host", refuse)
    monkeypatch.setattr(main, "raise_limit", lambda: None)
    return Start(host_settings(tmp_path))


def test_reason_goes_to_the_launcher_and_the_log_and_nothing_is_written(
    start: Start, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    reading, writing = os.pipe2(os.O_NONBLOCK)
    with open(reading, "rb", buffering=0) as launcher:
        assert main.run(start, writing) == 1
        assert (launcher.read(99), launcher.read(99)) == (b"no vxlan module\n", b""), "the pipe is closed"
    assert (capsys.readouterr().err, list(tmp_path.iterdir())) == ("FATA: no vxlan module\n", [])


def test_launcher_that_has_exited_causes_no_traceback(start: Start) -> None:
    reading, writing = os.pipe()
    os.close(reading)
    assert main.run(start, writing) == 1
