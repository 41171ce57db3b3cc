"""Tests that functions run in another network namespace, and that the calling thread always returns from it."""

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from datapath.netns import has_ended, run_in
from tests.kernel.datapath_world import Namespace
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def inode(path: str = "/proc/thread-self/ns/net") -> int:
    return os.stat(path).st_ino


def test_process_never_appears_to_be_in_the_other_namespace(other: Namespace) -> None:
    assert run_in(other.path, lambda: (inode(), inode("/proc/self/ns/net"))) == (inode(other.path), inode())


def test_thread_returns_to_its_namespace_after_an_exception(other: Namespace) -> None:
    with ThreadPoolExecutor(1) as thread:
        with pytest.raises(ZeroDivisionError):
            thread.submit(run_in, other.path, lambda: 1 / 0).result()
        assert thread.submit(inode).result() == inode()


def test_only_a_network_namespace_counts_as_a_running_container(other: Namespace, tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    assert (has_ended(other.path), has_ended("")) == (False, False)
    for path in (tmp_path / "missing", tmp_path / "file", tmp_path / "file/below", "/proc/self/ns/mnt"):
        assert has_ended(str(path)), path
