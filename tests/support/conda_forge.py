"""Fetches programs from conda-forge with `micromamba`. The results are cached (`download_cache.py`)."""

import platform
from pathlib import Path

from tests.support import download_cache as cache


def programs(name: str, specs: tuple[str, ...]) -> Path:
    """Return the directory with the programs of some packages, cached under `name`. Raises: UnavailableError."""

    def make(path: Path) -> None:
        create = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge")
        cache.run(*create, "--prefix", path, *specs, what=" ".join(specs))

    with cache.locked(name):
        return cache.made(name, cache.key_of((*specs, platform.machine())), make) / "bin"
