"""A host keeps its peer name until it is reset, even if the identity of the machine changes."""

from pathlib import Path

import pytest

from adapters.agent.storage.journal_file import JournalFile
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.options.settings import parse
from adapters.shared.peer_name import (
    MACHINE_FILE,
    NAME_FILE,
    delete_peer_name,
    keep_name,
    rename_warning,
    stored_peer_name,
)
from core.effects import Persist
from core.types import PeerName, Ticket
from crdt.fact import Change, Origin
from crdt.stream import Stream

NAME, OTHER = "7e:00:00:00:00:01", "7e:00:00:00:00:02"


def write_journal(data: Path, name: str) -> None:
    """Write a journal, as an agent of any version would."""
    opened = JournalFile.open(data / JOURNAL_FILE, PeerName(name), wall_ms=5_000)
    stream = Stream.empty(Origin(name, 5)).append([Change("x", "unknown", b"")])
    assert opened.file.commit([Persist(Ticket(1), (stream.delta(0),), (), True)]) == [None]
    opened.file.close()


def name_at_launch(data: Path, *args: str) -> str:
    """Return the peer name that a launch with these options would use."""
    return parse(args, {"WEAVE_DATA_DIR": str(data)}).config.peer


def test_peer_name_in_an_existing_journal_overrides_the_derived_name(tmp_path: Path) -> None:
    derived = name_at_launch(tmp_path)
    write_journal(tmp_path, NAME)
    assert derived != name_at_launch(tmp_path) == NAME
    assert name_at_launch(tmp_path, "--name", OTHER) == OTHER, "an explicit name takes precedence"
    assert rename_warning(tmp_path, NAME) == ""
    assert rename_warning(tmp_path, OTHER).startswith(f"the peer name changes from {NAME} to {OTHER}")


def test_stored_peer_name_is_used_without_a_journal_until_it_is_deleted(tmp_path: Path) -> None:
    assert stored_peer_name(tmp_path) == ""
    assert keep_name(tmp_path, NAME, machine="one") == ()
    assert keep_name(tmp_path, NAME, machine="one") == ()
    assert name_at_launch(tmp_path) == NAME
    delete_peer_name(tmp_path)
    delete_peer_name(tmp_path)
    assert stored_peer_name(tmp_path) == ""
    assert list(tmp_path.iterdir()) == []


def test_changed_machine_id_keeps_the_peer_name_and_warns_until_confirmed(tmp_path: Path) -> None:
    keep_name(tmp_path, NAME, machine="one")
    for _ in range(2):
        (warning,) = keep_name(tmp_path, NAME, machine="two")
        assert "weave reset --force" in warning
        assert f"weave set --name {NAME}" in warning
    assert keep_name(tmp_path, NAME, is_given=True, machine="two") == (), "an explicit name confirms the change"
    assert keep_name(tmp_path, NAME, machine="two") == ()
    assert keep_name(tmp_path, NAME, machine="two") == ()
    assert len(keep_name(tmp_path, NAME, machine="one")) == 1


def test_corrupt_or_unwritable_name_files_do_not_prevent_a_launch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # A container may have no machine ID.
    monkeypatch.setattr("adapters.shared.peer_name.machine_identity", lambda *_: "one")
    derived = name_at_launch(tmp_path)
    (tmp_path / JOURNAL_FILE).write_bytes(b"no database" * 1000)
    (tmp_path / NAME_FILE).write_bytes(b"\xff\0" * 100_000)
    (tmp_path / MACHINE_FILE).mkdir()
    assert name_at_launch(tmp_path) == derived
    (warning,) = keep_name(tmp_path, NAME, machine="one")
    assert "may change at the next launch" in warning
