"""Tests the warnings with which `weave launch` starts an agent."""

import os
import socket
from pathlib import Path

import pytest

from adapters.command import lifecycle
from adapters.command.cli import main


@pytest.mark.skipif(os.getuid() != 0, reason="only root may launch")
def test_launch_succeeds_with_warnings_for_a_cr_in_the_password_and_an_unknown_peer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def start(_runtime: Path, _args: list[str], _key: bytes) -> int:
        return 7

    def resolve(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    monkeypatch.setattr(lifecycle, "_password", lambda _verb, args: ("secret\r", args))
    monkeypatch.setattr("adapters.command.launch.daemon.launch", start)
    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    monkeypatch.setenv("WEAVE_RUNTIME_DIR", str(tmp_path))
    args = ["launch", "--name", "02:00:00:00:00:01", "--docker-api=", "--data-dir", str(tmp_path), "host9"]
    assert main(args) == 0
    out, err = capsys.readouterr()
    assert out == "7\n"
    first, second = err.splitlines()
    assert first.startswith("WARNING: the password ends with a newline (CR, the carriage return of a file from Win")
    assert second.startswith("WARNING: cannot resolve peer host9: Name or service not known; ")
