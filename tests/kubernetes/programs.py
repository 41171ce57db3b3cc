"""Fetches or builds the Kubernetes binaries for the tests: `make kubernetes`, or `programs.py [--without-build]`.

If `micromamba` is installed, the newest release that the tests support comes from conda-forge. Otherwise they use 1.20.
Debian packages only its kubectl, so the other binaries are built from Debian's source package, or taken from a prebuilt
`kubernetes-1.20.2-*.tar.xz` in the directory `WEAVE_KUBERNETES_ARCHIVES`. Tests never start the build, which takes
minutes. The results are cached (`download_cache.py`).

`WEAVE_KUBERNETES=1.29` selects a release. With `micromamba`, any release on conda-forge can be selected.
"""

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

RELEASE_VARIABLE = "WEAVE_KUBERNETES"
"""The environment variable that selects a release."""
BUILT = "1.20.2"
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelet", "kube-proxy")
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
        binaries = programs(None if "--without-build" in sys.argv else _build)
    except cache.UnavailableError as error:
        print(f"kubernetes: {error}", file=sys.stderr)
        return 1
    reason = binaries.fallback_reason
    print(f"kubernetes: {binaries.release} is in {binaries.search_path}{reason and f' ({reason})'}")
    return 0


def programs(build: Build | None = None) -> Programs:
    """Return the binaries of the selected release, or of the newest available one.

    `build` builds 1.20 into a directory if no other source has it. Raises: UnavailableError.
    """
    selected = os.environ.get(RELEASE_VARIABLE, "")
    if selected:
        try:
            release = release_of(selected)
        except ValueError as error:
            raise cache.UnavailableError(f"{RELEASE_VARIABLE}: {error}") from error
        if shutil.which("micromamba") is None and release == OLDEST:
            return _oldest(build)
        return _packaged(release)
    try:
        return _packaged(NEWEST)
    except cache.UnavailableError as error:
        return _oldest(build, f"{NEWEST} cannot be had: {error}")


def _packaged(release: Release) -> Programs:
    """Return the binaries of a release from conda-forge. Raises: UnavailableError."""
    specs = tuple(f"{name}={release}" for name in PACKAGES)

    def make(path: Path) -> None:
        create = ("micromamba", "create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge")
        cache.run(*create, "--prefix", path, *specs, what=f"Kubernetes {release}")
        _check(path / "bin", f"Kubernetes {release} of conda-forge")

    name = f"kubernetes-{release}"
    with cache.locked(name):
        prefix = cache.made(name, cache.key_of((*specs, platform.machine())), make)
    return _with_tools(release, prefix / "bin")


def _oldest(build: Build | None, fallback_reason: str = "") -> Programs:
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
                f"a directory with kubernetes-{BUILT}-*.tar.xz in {ARCHIVES}"
            )
        _check(path, str(archive or BUILD))

    try:
        with cache.locked("kubernetes"):
            bin_dir = cache.made("kubernetes", cache.key_of((BUILT, platform.machine())), make)
    except cache.UnavailableError as error:
        raise cache.UnavailableError("; ".join(filter(None, (fallback_reason, str(error))))) from error
    return _with_tools(OLDEST, bin_dir, fallback_reason)


def _with_tools(release: Release, bin_dir: Path, fallback_reason: str = "") -> Programs:
    """Return the binaries together with the Debian tools that they need. Raises: UnavailableError."""
    tools = debian_root.kubernetes_tools()
    directories = [bin_dir, tools / "usr/bin", tools / "usr/sbin"]
    if not release.needs_old_containerd:
        directories.append(debian_root.newest_containerd() / "usr/bin")
    return Programs(release, os.pathsep.join(map(str, directories)), tools / "usr/lib/cni", fallback_reason)


def _check(directory: Path, source: str) -> None:
    """Raises: UnavailableError if a program is missing."""
    missing = [component for component in COMPONENTS if not os.access(directory / component, os.X_OK)]
    if missing:
        raise cache.UnavailableError(f"{source} has no {', '.join(missing)}")


def named_archive() -> Path | None:
    """Return the archive for this architecture in the directory that `ARCHIVES` names; None if there is none."""
    directory = os.environ.get(ARCHIVES)
    file = Path(directory or ".") / f"kubernetes-{BUILT}-{ARCHITECTURES.get(platform.machine())}.tar.xz"
    return file if directory and file.exists() else None


def _build(path: Path) -> None:
    print(f"kubernetes: building {BUILT} from Debian's source package, which takes some minutes", flush=True)
    if subprocess.run((BUILD, path, BUILT), check=False).returncode != 0:
        raise cache.UnavailableError(f"{BUILD.name} has failed, see above")


if __name__ == "__main__":
    sys.exit(main())
