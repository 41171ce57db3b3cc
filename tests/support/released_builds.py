"""A released version as its users have it: on Debian 12's Python, with its own pins, and built by its own code.

Each build is made once, and kept in the download cache.
"""

import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.support import download_cache as cache
from tests.support.feature_probes import can_reach_python_package_index
from tests.support.releases import released_archive

DEBIAN_PYTHON = Path("/usr/bin/python3.11")
BUILD_PACKAGE = """
import pathlib, sys
source, tree, output = map(pathlib.Path, sys.argv[1:])
sys.path[:0] = (str(source), str(source / "packaging"))
import architectures, debian_package, image
debian_package.fill(tree / "deb", tree / "wheels", architectures.native())
debian_package.pack(tree / "deb", image.project_version(), output, architectures.native(), level=1)
"""
"""The same as `make deb`, but with fast compression."""


class Environment(NamedTuple):
    """An installation of a release by pip."""

    source: Path
    wheels: Path
    """A directory with the wheels of the release and its libraries."""
    programs: Path
    """The directory with `python` and `weave`."""


def released_environment(commit: str) -> Environment:
    """Return a release in a virtual environment. Skips if it cannot be downloaded."""
    if not DEBIAN_PYTHON.exists():
        pytest.skip(f"UPGRADES FROM A REAL RELEASE ARE NOT TESTED: {DEBIAN_PYTHON} is not installed")

    def environment_in(path: Path) -> Environment:
        return Environment(path / "source", path / "wheels", path / "venv/bin")

    def make(path: Path) -> None:
        source, wheels, programs = environment_in(path)
        source.mkdir()
        subprocess.run(("tar", "-x", "-C", source), input=released_archive(commit, "."), check=True)
        subprocess.run((DEBIAN_PYTHON, "-m", "venv", programs.parent), check=True)
        pip, what = (programs / "python", "-m", "pip"), f"the libraries of {commit}"
        cache.run(*pip, "wheel", "--constraint", source / "constraints.txt", "--wheel-dir", wheels, source, what=what)
        cache.run(*pip, "install", "--no-deps", *wheels.iterdir(), what=what)

    return environment_in(_cached(f"release-{commit}", make))


def copy_released_package(commit: str, directory: Path) -> None:
    """Put the Debian package of a release into a directory. Skips if it cannot be downloaded."""

    def make(path: Path) -> None:
        source, _, programs = released_environment(commit)
        with tempfile.TemporaryDirectory() as tree:
            cache.run(programs / "python", "-I", "-c", BUILD_PACKAGE, source, tree, path, what=f"package of {commit}")

    (package,) = _cached(f"package-{commit}", make).glob("*.deb")
    shutil.copy(package, directory)


def _cached(name: str, make: Callable[[Path], None]) -> Path:
    try:
        with cache.locked(name):
            return cache.made(name, cache.key_of((str(DEBIAN_PYTHON), BUILD_PACKAGE)), make)
    except cache.UnavailableError as error:
        if can_reach_python_package_index():
            raise
        pytest.skip(f"UPGRADES FROM A REAL RELEASE ARE NOT TESTED: {error}")
