"""Tests the output of the read-only commands."""

import json

import pytest

from adapters.command.cli import main

pytestmark = pytest.mark.usefixtures("no_agent_or_docker")


def test_version_option_prints_the_same_as_the_version_command(capfd: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    out = capfd.readouterr().out
    assert out.startswith("weave script ")
    assert main(["version"]) == 0
    assert capfd.readouterr().out == out


def test_ps_shows_pods_by_name_and_finds_them_by_name_or_id(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    pod, other = "ab" * 32, "cd" * 32
    text = "weave:expose 02:00:00:00:00:05\n"
    text += f"{pod} 02:00:00:00:00:01 10.32.0.1/12\n{other} 02:00:00:00:00:02 10.32.0.2/12\n"
    monkeypatch.setattr("adapters.command.status.request_or_fail", lambda *_: text)
    monkeypatch.setattr("adapters.command.status.workload_names", lambda: {pod: "default/web-0"})
    outputs = {}
    for command_line in ("ps", "ps default/web-0", f"ps {pod}", "ps --json"):
        assert main(command_line.split()) == 0
        outputs[command_line] = capsys.readouterr().out
    assert outputs["ps"].splitlines()[1:] == [
        "default/web-0 02:00:00:00:00:01 10.32.0.1/12",
        "cdcdcdcdcdcd 02:00:00:00:00:02 10.32.0.2/12",
    ]
    assert outputs["ps default/web-0"] == "default/web-0 02:00:00:00:00:01 10.32.0.1/12\n"
    assert outputs[f"ps {pod}"] == "abababababab 02:00:00:00:00:01 10.32.0.1/12\n"
    _, first, second = json.loads(outputs["ps --json"])
    assert (first["Container"], first["Workload"]) == ("abababababab", "default/web-0")
    assert list(second) == ["Container", "MAC", "Addresses"], "other containers keep the old fields"
