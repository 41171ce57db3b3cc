"""Files are replaced whole, durably, and with the requested mode."""

import os
import stat

import pytest

from adapters.shared.atomic_file import atomic_update, atomic_write, temporary_name


def test_content_is_synced_before_the_rename_and_the_directory_after_it(tmp_path, monkeypatch):
    file, synced = tmp_path / "file", []
    file.write_text("old")
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((stat.S_ISDIR(os.fstat(fd).st_mode), file.read_text())))
    atomic_write(file, b"new")
    assert synced == [(False, "old"), (True, "new")]


def test_content_has_left_the_buffer_when_it_is_synced(tmp_path, monkeypatch):
    sizes = []
    monkeypatch.setattr(os, "fsync", lambda fd: sizes.append(os.fstat(fd).st_size))
    atomic_write(tmp_path / "file", b"new")
    assert sizes[0] == len(b"new")


@pytest.mark.parametrize("mode", [0o600, 0o755])
def test_mode_depends_on_neither_the_umask_nor_a_leftover(tmp_path, mode):
    file = tmp_path / "file"
    temporary_name(file).touch(0o666)
    umask = os.umask(0o077)
    try:
        atomic_write(file, b"new", mode)
    finally:
        os.umask(umask)
    assert stat.S_IMODE(file.stat().st_mode) == mode
    assert list(tmp_path.iterdir()) == [file]


def test_no_file_changes_unless_all_can_be_written(tmp_path):
    first, doomed = tmp_path / "first", tmp_path / "doomed"
    first.write_text("old")
    doomed.write_text("old")
    with pytest.raises(FileNotFoundError):
        atomic_update({first: b"new", doomed: None, tmp_path / "missing" / "last": b"new"})
    assert {file.name: file.read_text() for file in tmp_path.iterdir()} == {"first": "old", "doomed": "old"}
