"""Tests the download cache: incomplete entries are rebuilt, concurrent runs build once, and entries in use are kept."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support import download_cache as cache

BUILD_ENTRY = """
import sys, time
from pathlib import Path
from tests.support import download_cache as cache

def make(path):
    with Path(sys.argv[1]).open("a") as file:
        file.write("made ")
    time.sleep(0.2)

with cache.locked("thing"):
    print(cache.made("thing", sys.argv[2], make), flush=True)
sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def cache_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.setenv("PYTHONPATH", str(Path(cache.__file__).parents[2]))
    return tmp_path / "weavenet"


def other_run(log: Path, key: str) -> subprocess.Popen[str]:
    """Start a process that builds the cache entry and holds it until the process exits."""
    command = (sys.executable, "-c", BUILD_ENTRY, str(log), key)
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)


def fail(_: Path) -> None:
    raise cache.UnavailableError("no network")


def test_incomplete_cache_entry_is_rebuilt(cache_directory: Path) -> None:
    with pytest.raises(cache.UnavailableError):
        cache.made("thing", "a", lambda path: (path / "half").touch() or fail(path))  # type: ignore[func-returns-value]
    entry = cache.made("thing", "a", lambda path: (path / "whole").touch())
    assert sorted(path.name for path in entry.iterdir()) == [cache.COMPLETE, "whole"]
    assert cache.made("thing", "a", fail) == entry == cache_directory / "thing-a"


def test_concurrent_runs_build_once_and_an_entry_in_use_is_not_evicted(cache_directory: Path, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with other_run(log, "1") as first, other_run(log, "1") as second:
        for run in (first, second):
            assert run.stdout is not None
            assert run.stdout.readline() == f"{cache_directory}/thing-1\n"
        assert log.read_text() == "made "
        cache.made("thing", "2", lambda _: None)
        assert (cache_directory / "thing-1").exists()
    cache.made("thing", "3", lambda _: None)
    assert not (cache_directory / "thing-1").exists()


def test_expired_entry_is_used_if_the_network_is_unavailable(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(cache.UnavailableError):
        cache.newest("thing", ("a>=1",), fail)
    entry = cache.newest("thing", ("a>=1",), lambda path: (path / "old").touch())
    now = cache.time.time()
    monkeypatch.setattr(cache.time, "time", lambda: now + cache.LATEST_AGE_MAX_S)
    assert cache.newest("thing", ("a>=1",), fail) == entry
    assert cache.newest("thing", ("a>=1",), lambda _: None) != entry
