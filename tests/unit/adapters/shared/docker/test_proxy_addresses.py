"""Tests the file from which unprivileged users read the proxy's addresses."""

import stat
from pathlib import Path

from adapters.shared.docker.proxy_addresses import FILE, publish, published

ADDRESSES = ["unix:///run/weave/weave.sock", "tcp://127.0.0.1:12375"]


def test_everyone_may_read_the_file_but_not_list_its_directory(tmp_path: Path) -> None:
    tmp_path.chmod(0o700)
    publish(tmp_path, ADDRESSES)
    assert published(tmp_path) == ADDRESSES
    assert [stat.filemode(path.stat().st_mode) for path in (tmp_path, tmp_path / FILE)] == ["drwx--x--x", "-rw-r--r--"]


def test_proxy_without_listeners_withdraws_the_addresses_of_its_predecessor(tmp_path: Path) -> None:
    publish(tmp_path, ADDRESSES)
    publish(tmp_path, [])
    assert (published(tmp_path), list(tmp_path.iterdir())) == ([], [])
