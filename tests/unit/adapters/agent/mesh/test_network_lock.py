"""Tests how an agent loads its keys and its access list, and what it does if those files are damaged."""

from dataclasses import replace
from inspect import iscoroutinefunction
from pathlib import Path

import pytest

from adapters.agent.lifecycle.startup import Start
from adapters.agent.mesh.network_lock import NetworkLock, load_identity
from adapters.agent.part import Audience, StartError
from adapters.agent.requests import Requests
from adapters.shared import host_keys, saved_config
from adapters.shared.join_token import Invitation, encode
from adapters.shared.options.settings import parse
from adapters.shared.password import KEY_SIZE
from core.config import Config
from core.effects import SaveAccessList
from core.membership.lock.saved_state import SavedAccessList
from core.protocol.credentials import Credentials
from tests.support.problems import problem_text
from tests.unit.adapters.shared.launch.starting_host import StartingHost

LOCKED = SavedAccessList(("access/locked/01",), (b"\x80",), "1d" * 16)
INVITATION = Invitation(bytes(range(16)), "a0" * 16)


def start_in(data: Path, *, has_password: bool = True) -> Start:
    return Start(parse([f"--data-dir={data}", "--name=02:00:00:00:00:01"], {}, has_password=has_password))


def load(start: Start, *, has_journal: bool = False) -> Config:
    return load_identity(start, has_journal=has_journal, log=lambda *_: None)[0]


def test_a_host_with_a_password_keeps_one_private_key_until_it_is_reset(tmp_path: Path) -> None:
    assert load(start_in(tmp_path, has_password=False)).credentials == Credentials()
    assert not list(tmp_path.iterdir())
    first = load(start_in(tmp_path)).credentials
    assert (tmp_path / host_keys.HOST_KEY).stat().st_mode & 0o777 == 0o600
    assert load(start_in(tmp_path)).credentials == first
    saved_config.delete(tmp_path)
    assert load(start_in(tmp_path)).credentials.host_key not in ("", first.host_key)


def test_a_host_without_its_password_is_still_locked(tmp_path: Path) -> None:
    host_keys.save_access_list(tmp_path, LOCKED)
    assert load(start_in(tmp_path, has_password=False)).access_list == LOCKED


def test_the_files_follow_the_host_to_a_new_data_directory(tmp_path: Path) -> None:
    old, new = tmp_path / "old", tmp_path / "new"
    for directory in (old, new):
        directory.mkdir()
    host_keys.save_access_list(old, LOCKED)
    before = load(replace(start_in(old), invitation=INVITATION))
    assert (before.issuer, before.access_list) == (INVITATION.issuer, LOCKED)
    assert load(replace(start_in(new), previous_data=old)) == before


@pytest.mark.parametrize("content", [b"", b"[]", b'{"entries": 1}', b"\xff"])
def test_a_damaged_access_list_prevents_the_start_unless_the_journal_has_it(tmp_path: Path, content: bytes) -> None:
    (tmp_path / host_keys.ACCESS_LIST).write_bytes(content)
    assert load(start_in(tmp_path), has_journal=True).access_list == SavedAccessList()
    with pytest.raises(StartError, match=r"cannot read .*access-list\.json"):
        load(start_in(tmp_path))


def test_a_damaged_invitation_prevents_the_start_until_the_host_has_joined(tmp_path: Path) -> None:
    (tmp_path / host_keys.INVITATION).write_bytes(b"short")
    with pytest.raises(StartError, match=r"cannot read .*invitation"):
        load(start_in(tmp_path))
    host_keys.save_access_list(tmp_path, LOCKED)
    assert load(start_in(tmp_path)).issuer == ""


def test_a_key_that_cannot_be_saved_is_not_used(tmp_path: Path) -> None:
    assert load(start_in(tmp_path / "missing")).credentials == Credentials()


def test_an_access_list_that_cannot_be_saved_raises_an_alarm(tmp_path: Path) -> None:
    part = NetworkLock(tmp_path / "missing", Requests(lambda _: None), lambda: True)
    part.effects()[SaveAccessList](SaveAccessList(LOCKED))
    assert "cannot save" in problem_text(part)
    (tmp_path / "missing").mkdir()
    part.effects()[SaveAccessList](SaveAccessList(LOCKED))
    assert (problem_text(part), host_keys.is_locked(tmp_path / "missing")) == ("", True)


@pytest.mark.parametrize("setting", ["WEAVE_JOIN={token}", "WEAVE_ARGS={token}", "WEAVE_ARGS=--join-file={file}"])
def test_the_unit_gets_its_invitation_from_the_defaults_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    host, token = StartingHost(tmp_path, monkeypatch, has_unit=True), encode("secret", "host1", INVITATION)
    (tmp_path / "join").write_text(token)
    host.write_defaults(setting.format(token=token, file=tmp_path / "join") + "\n")
    start = host.start_unit()
    assert (start.invitation, start.settings.config.targets) == (INVITATION, ("host1",))
    assert not any("weave2" in arg or "-fd" in arg for arg in start.args)


def test_all_routes_require_root_and_are_coroutine_functions(tmp_path: Path) -> None:
    routes = list(NetworkLock(tmp_path, Requests(lambda _: None), lambda: True).routes())
    assert {(route.audience, iscoroutinefunction(route.handler)) for route in routes} == {(Audience.ROOT, True)}


def test_invitation_tags_identify_a_password_only_together_with_the_host_key(tmp_path: Path) -> None:
    def tags(host: str, key: bytes) -> tuple[str, ...]:
        (tmp_path / host).mkdir(exist_ok=True)
        return load(replace(start_in(tmp_path / host), key=key)).invitation_tags

    old, new = b"o" * KEY_SIZE, b"n" * KEY_SIZE
    assert tags("a", new + old) == (*tags("a", new), *tags("a", old))
    assert len({*tags("a", new), *tags("a", old), *tags("b", old)}) == 3
