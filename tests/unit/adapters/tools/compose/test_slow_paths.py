"""Tests that a path which hangs delays `weave compose-up` only for a limited time."""

import os
import threading
from collections.abc import Iterator

import pytest

from adapters.shared.command_line import Failure
from adapters.tools.compose import slow_paths


@pytest.fixture
def hung_share(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    resolve, recovered = os.path.realpath, threading.Event()

    def realpath(path: str, **options: bool) -> str:
        if str(path).startswith("/share/"):
            recovered.wait()
        return resolve(path, **options)

    monkeypatch.setattr(os.path, "realpath", realpath)
    monkeypatch.setattr(slow_paths, "OWN_S", 0.5)
    monkeypatch.setattr(slow_paths, "FOREIGN_S", 0.5)
    yield
    recovered.set()


@pytest.mark.usefixtures("hung_share")
def test_a_path_of_another_project_stays_unresolved() -> None:
    assert slow_paths.real_paths(["/share/a/..", "", "/proc/.."]) == {"/share/a/..": "/share/a/..", "/proc/..": "/"}


@pytest.mark.usefixtures("hung_share")
def test_a_path_of_the_project_is_named() -> None:
    with pytest.raises(Failure, match=r"uses /share/photos, which has not responded for 0\.5 s"):
        slow_paths.read_own(os.path.realpath, ["/share/photos", "/proc"])


def test_an_error_is_not_taken_for_a_hang() -> None:
    with pytest.raises(FileNotFoundError):
        slow_paths.read_own(os.stat, ["/proc/missing"])
