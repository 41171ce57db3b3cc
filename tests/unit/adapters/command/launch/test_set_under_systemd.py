"""Tests what `weave set` saves for the systemd unit, and how it introduces the new agent's problems."""

from pathlib import Path

import pytest

from adapters.command.launch import set_options, summary, systemd
from adapters.shared import saved_config
from adapters.shared.saved_config import Encryption, Launch, SavedConfig
from core.health.diagnostic import ERROR, Finding
from tests.unit.adapters.command.fake_servers import FakeHost

KEY = bytes(range(32))


@pytest.mark.parametrize(("saved", "passed", "written"), [(KEY, None, []), (KEY, KEY, []), (None, KEY, [KEY])])
def test_key_of_the_unit_is_rewritten_only_if_the_saved_one_was_lost(
    fake_host: FakeHost,
    monkeypatch: pytest.MonkeyPatch,
    saved: bytes | None,
    passed: bytes | None,
    written: list[bytes],
) -> None:
    launch, keys = Launch(["--name=::1"], [], {}, "/", has_key=True, resume=False), []
    stored = set_options.Stored(fake_host.data, SavedConfig(launch, Encryption.EXPECTED, True, saved))
    monkeypatch.setattr(systemd, "runs", lambda _pid: True)
    monkeypatch.setattr(systemd, "relaunch", lambda _launch, key: None)
    monkeypatch.setattr(saved_config, "write_unit_launch", lambda _launch, key: keys.append(key))
    monkeypatch.setattr(set_options, "_save", lambda *_: None)
    set_options._start_or_restore(fake_host.runtime, 1, passed, stored, launch)
    assert keys == written


def test_error_of_a_connected_host_is_not_presented_as_a_missing_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(summary, "fetch_problems", lambda _control: [Finding(ERROR, "journal", "the disk is full")])
    text = "\n".join(summary.problem_lines(Path("control.sock"), is_connected=True))
    assert ("the disk is full" in text, "not connected" in text) == (True, False)
