"""Tests the warnings of `weave launch`, such as for unresolvable peers or a password with a Windows line ending."""

from __future__ import annotations

import os
import socket
import threading
from pathlib import Path

import pytest

from adapters.command import lifecycle
from adapters.command.cli import main
from adapters.shared import peer_address as target


def test_unresolvable_peers_are_reported_with_the_dns_error(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups: list[tuple[str, int]] = []

    def resolve(host: str, port: int, **_: object) -> list[object]:
        lookups.append((host, port))
        if host == "host9":
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return []

    monkeypatch.setattr(socket, "getaddrinfo", resolve)
    problems = target.start_lookups(("host1", "host9", "10.0.0.2:7000"))()
    assert sorted(lookups) == [("10.0.0.2", 7000), ("host1", 6783), ("host9", 6783)]
    assert problems == {"host9": "Name or service not known"}


def test_peer_lookup_times_out_if_the_resolver_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    release = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: release.wait(60))
    monkeypatch.setattr(target, "LOOKUP_TIMEOUT_S", 0.0)
    try:
        assert target.start_lookups(("host1",))() == {"host1": "the DNS lookup timed out"}
    finally:
        release.set()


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
