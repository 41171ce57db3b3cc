"""Tests that `weave reset` warns about its consequences only once the host has left."""

import os

import pytest

from adapters.command import docker_release
from adapters.command.cli import main
from adapters.shared import agent_process
from tests.unit.adapters.command.fake_servers import FakeHost, Refusal


@pytest.mark.parametrize("has_left", [True, False])
def test_only_a_host_that_has_left_warns_of_a_split_and_of_an_interruption(
    fake_host: FakeHost, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], has_left: bool
) -> None:
    def press_ctrl_c(_argument: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(agent_process, "running_pid", lambda _runtime: os.getpid())
    monkeypatch.setattr(agent_process, "end", press_ctrl_c)
    monkeypatch.setattr(docker_release, "release_networks", press_ctrl_c)
    fake_host.agent.responses = {"GET /sole-relay": "a split", "DELETE /peer": "" if has_left else Refusal(400, "no")}
    fake_host.agent.responses |= {"GET /bound-services": "one export\nanother export\n", "GET /policies": "[]"}
    assert main(["reset"]) == (130 if has_left else 1)
    messages = capsys.readouterr().err
    assert ("WARNING: a split\nWARNING: one export\nWARNING: another export" in messages) == has_left
    assert ("only partly reset" in messages) == has_left
