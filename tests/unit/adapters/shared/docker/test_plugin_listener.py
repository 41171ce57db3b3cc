"""Tests how the sockets of the Docker plugin are opened."""

import select
import socket
import stat
from pathlib import Path

import pytest

from adapters.shared.docker.plugin_listener import ListenError, open_listener


def test_new_listener_is_private_and_takes_the_place_of_the_old_one(tmp_path: Path) -> None:
    path = tmp_path / "plugins" / "w.sock"
    with open_listener(path), open_listener(path) as new, socket.socket(socket.AF_UNIX) as docker:
        docker.connect(str(path))
        assert select.select([new], [], [], 0)[0] == [new]
    assert {file.name: stat.filemode(file.stat().st_mode) for file in path.parent.iterdir()} == {"w.sock": "srw-------"}


def test_failure_names_the_path_and_leaves_no_temporary_socket(tmp_path: Path) -> None:
    (tmp_path / "w.sock").mkdir()
    with pytest.raises(ListenError, match=r"cannot listen on .*/w\.sock: Is a directory"):
        open_listener(tmp_path / "w.sock")
    assert [file.name for file in tmp_path.iterdir()] == ["w.sock"]
