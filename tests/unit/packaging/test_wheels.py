"""Tests that only the wheels of `wheels.lock` are shipped, and that these are the versions with which the tests run."""

import subprocess
import zipfile
from pathlib import Path

import pytest
import rootfs
import wheels
from architectures import AMD64, ARCHITECTURES, Architecture

FILE = "tiny-1.0-py3-none-any.whl"
VERSIONS = {"tiny": "1.0"}


def write_wheel(directory: Path, code: str) -> Path:
    directory.mkdir(exist_ok=True)
    with zipfile.ZipFile(directory / FILE, "w") as wheel:
        wheel.writestr("tiny.py", code)
        wheel.writestr("tiny-1.0.dist-info/METADATA", "Metadata-Version: 2.1\nName: tiny\nVersion: 1.0\n")
        wheel.writestr("tiny-1.0.dist-info/WHEEL", "Wheel-Version: 1.0\nTag: py3-none-any\n")
    return directory / FILE


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory in place of the package index, with the one wheel that the lock pins."""
    wheel = write_wheel(tmp_path / "index", "genuine")
    monkeypatch.setattr(wheels, "LOCK", tmp_path / "wheels.lock")
    wheels.LOCK.write_text(f"x86_64 {FILE} {wheels.sha256(wheel)}\n")
    monkeypatch.setenv("PIP_NO_INDEX", "1")
    monkeypatch.setenv("PIP_FIND_LINKS", str(wheel.parent))
    return wheel.parent


@pytest.mark.parametrize("architecture", ARCHITECTURES, ids=lambda each: each.name)
def test_the_lock_has_the_versions_of_this_environment(architecture: Architecture) -> None:
    assert wheels.pins(rootfs.python_versions(), architecture)


@pytest.mark.usefixtures("index")
def test_another_version_is_refused() -> None:
    with pytest.raises(SystemExit, match=r"differ in tiny==1\.0, tiny==2\.0"):
        wheels.pins({"tiny": "2.0"}, AMD64)


def test_a_download_with_another_checksum_is_refused(index: Path, tmp_path: Path) -> None:
    write_wheel(index, "forged")
    with pytest.raises(subprocess.CalledProcessError):
        wheels.download(VERSIONS, AMD64, tmp_path / "cache")


def test_a_cached_wheel_with_another_checksum_is_replaced(index: Path, tmp_path: Path) -> None:
    write_wheel(tmp_path / "cache", "forged")
    (wheel,) = wheels.download(VERSIONS, AMD64, tmp_path / "cache")
    assert wheel.read_bytes() == (index / FILE).read_bytes()
