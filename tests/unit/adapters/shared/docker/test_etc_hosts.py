"""Tests edits of a container's `/etc/hosts`, which the container can write too."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from adapters.shared.docker.etc_hosts import (
    BEGIN,
    SIZE_MAX,
    HostsError,
    change_file,
    hosts_text,
    merged,
    without_dns,
    write_hosts,
)


def entries(text: str) -> list[list[str]]:
    return [line.split() for line in text.splitlines() if not line.startswith("#")]


def test_shared_hostname_is_left_to_dns_until_our_server_stops() -> None:
    text = hosts_text("web", "weave.local", ["10.32.0.7"], is_left_to_dns=True)
    assert entries(text) == []
    assert entries(without_dns(text)) == [["10.32.0.7", "web.weave.local", "web"]]


def test_newline_in_a_hostname_adds_no_entry() -> None:
    assert [entry[0] for entry in entries(hosts_text("web\n192.0.2.1 bank", "", ["10.32.0.7"]))] == ["10.32.0.7"]


def test_block_whose_end_was_deleted_does_not_swallow_the_following_lines() -> None:
    block = hosts_text("web", "", ["10.32.0.7"])
    assert merged(f"{BEGIN}\n192.0.2.1 mine\n{block}", block) == f"{block}{BEGIN}\n192.0.2.1 mine\n"


def test_bytes_that_are_not_utf_8_are_kept_and_a_shorter_text_leaves_no_remainder(tmp_path: Path) -> None:
    (tmp_path / "hosts").write_bytes(b"old\n# caf\xe9\n")
    change_file(str(tmp_path / "hosts"), tmp_path.name, "hosts", lambda text: text.removeprefix("old\n"))
    assert (tmp_path / "hosts").read_bytes() == b"# caf\xe9\n"


@pytest.mark.parametrize(
    ("create", "reason"),
    [(os.mkfifo, "not a regular file"), (lambda path: path.write_bytes(bytes(SIZE_MAX + 1)), "it has more than")],
    ids=["fifo", "oversized"],
)
def test_fifo_or_oversized_file_is_refused(tmp_path: Path, create: Callable[[Path], object], reason: str) -> None:
    create(tmp_path / "hosts")
    with pytest.raises(HostsError, match=reason):
        write_hosts(str(tmp_path / "hosts"), tmp_path.name, "text")
