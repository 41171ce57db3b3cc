"""Fetches or builds the Kubernetes binaries for the tests: `make kubernetes`, or `programs.py [--without-build]`.

If `micromamba` is installed, the newest release that the tests support comes from conda-forge. Otherwise they use 1.20.
Debian packages only its kubectl, so the other binaries are built from Debian's source package, or taken from a prebuilt
`kubernetes-1.20.2-*.tar.xz` in the directory `WEAVE_KUBERNETES_ARCHIVES`. Tests never start the build, which takes
minutes. The results are cached (`download_cache.py`).

`WEAVE_KUBERNETES=1.29` selects a release. With `micromamba`, any release on conda-forge can be selected.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

from tests.kubernetes.releases import NEWEST, OLDEST, Programs, Release, release_of
from tests.support import debian_root
from tests.support import download_cache as cache

CHOICE = "WEAVE_KUBERNETES"
"""The environment variable that selects a release."""
BUILT = "1.20.2"
PARTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy")
PACKAGES = ("kubernetes-server", "kubernetes-node", "kubernetes-client")
"""The conda-forge packages."""
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
ARCHIVES = "WEAVE_KUBERNETES_ARCHIVES"
"""The environment variable that names a directory with a prebuilt archive."""
BUILD = Path(__file__).parent / "build_programs.sh"

Build = Callable[[Path], None]


def main() -> int:
    """Fetch or build the binaries, and print their location."""
    try:
        found = programs(None if "--without-build" in sys.argv else _build)
    except cache.UnavailableError as error:
        print(f"kubernetes: {error}", file=sys.stderr)
        return 1
    print(f"kubernetes: {found.release} is in {found.search_path}{found.lack and f' ({found.lack})'}")
    return 0


def programs(build: Build | None = None) -> Programs:
    """Return the binaries of the selected release, or of the newest available one.

    `build` builds 1.20 into a directory if no other source has it. Raises: UnavailableError.
    """
    chosen = os.environ.get(CHOICE, "")
    if chosen:
        try:
            release = release_of(chosen)
        except ValueError as error:
            raise cache.UnavailableError(f"{CHOICE}: {error}") from error
        if shutil.which("micromamba") is None and release == OLDEST:
            return _oldest(build)
        return _packaged(release)
    try:
        return _packaged(NEWEST)
    except cache.UnavailableError as error:
        return _oldest(build, f"{NEWEST} cannot be had: {error}")


def _packaged(release: Release) -> Programs:
    """Return the binaries of a release from conda-forge. Raises: UnavailableError."""
    words = tuple(f"{name}={release}" for name in PACKAGES)

    def make(path: Path) -> None:
        create = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge")
        cache.run(*create, "--prefix", path, *words, what=f"Kubernetes {release}")
        _check(path / "bin", f"Kubernetes {release} of conda-forge")

    name = f"kubernetes-{release}"
    with cache.locked(name):
        found = cache.made(name, cache.key_of((*words, platform.machine())), make)
    return _with_tools(release, found / "bin")


def _oldest(build: Build | None, lack: str = "") -> Programs:
    """Return the binaries of 1.20, from an archive or built by `build`. Raises: UnavailableError."""

    def make(path: Path) -> None:
        archive = named_archive()
        if archive is not None:
            cache.run("tar", "-C", path, "-xf", archive, what=archive.name)
        elif build is not None:
            build(path)
        else:
            raise cache.UnavailableError(
                f"there are no programs of Kubernetes {BUILT}: 'make kubernetes' builds them in some minutes, or name "
                f"a folder with kubernetes-{BUILT}-*.tar.xz in {ARCHIVES}"
            )
        _check(path, str(archive or BUILD))

    try:
        with cache.locked("kubernetes"):
            found = cache.made("kubernetes", cache.key_of((BUILT, platform.machine())), make)
    except cache.UnavailableError as error:
        raise cache.UnavailableError("; ".join(filter(None, (lack, str(error))))) from error
    return _with_tools(OLDEST, found, lack)


def _with_tools(release: Release, found: Path, lack: str = "") -> Programs:
    """Return the binaries together with the Debian tools that they need. Raises: UnavailableError."""
    tools = debian_root.kubernetes_tools()
    folders = [found, tools / "usr/bin", tools / "usr/sbin"]
    if not release.needs_old_containerd:
        folders.append(debian_root.newest_containerd() / "usr/bin")
    return Programs(release, os.pathsep.join(map(str, folders)), tools / "usr/lib/cni", lack)


def _check(folder: Path, source: str) -> None:
    """Raises: UnavailableError if a program is missing."""
    missing = [part for part in PARTS if not os.access(folder / part, os.X_OK)]
    if missing:
        raise cache.UnavailableError(f"{source} has no {', '.join(missing)}")


def named_archive() -> Path | None:
    """Return the archive for this architecture in the directory that `ARCHIVES` names; None if there is none."""
    folder = os.environ.get(ARCHIVES)
    file = Path(folder or ".") / f"kubernetes-{BUILT}-{ARCHITECTURES.get(platform.machine())}.tar.xz"
    return file if folder and file.exists() else None


def _build(path: Path) -> None:
    print(f"kubernetes: building {BUILT} from Debian's source package, which takes some minutes", flush=True)
    if subprocess.run((BUILD, path, BUILT), check=False).returncode != 0:
        raise cache.UnavailableError(f"{BUILD.name} has failed, see above")


if __name__ == "__main__":
    sys.exit(main())
