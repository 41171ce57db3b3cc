"""Tests the probe for cleared marks on this kernel. `tests/compatibility/test_kernel_5_10.py` has the older ones."""

import errno
import os
from types import SimpleNamespace

import pytest

from datapath.checks import redirected_marks
from tests.support.marks import NEEDS_PRIVILEGES

OLD = SimpleNamespace(release="5.13.0-52-generic")
IS_FIXED = tuple(map(int, os.uname().release.split(".")[:2])) >= (5, 14)


@NEEDS_PRIVILEGES
@pytest.mark.skipif(not IS_FIXED, reason="kernels before 5.14 may clear the mark")
def test_old_release_with_the_fix_is_recognised(monkeypatch: pytest.MonkeyPatch) -> None:
    assert [redirected_marks.mark_after_veth(mark) for mark in (0, 7)] == [0, 7]
    monkeypatch.setattr(os, "uname", lambda: OLD)
    assert not redirected_marks.clears_redirected_marks()


@pytest.mark.parametrize(("release", "expected"), [(OLD.release, True), ("5.14.0", False)])
def test_failed_probe_counts_against_an_old_release(
    monkeypatch: pytest.MonkeyPatch, release: str, expected: bool
) -> None:
    def refuse(_flags: int) -> None:
        raise OSError(errno.ENOSPC, "too many namespaces")

    monkeypatch.setattr(os, "unshare", refuse)
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    assert redirected_marks.clears_redirected_marks() is expected
