"""`make release`: all files of a release, for all architectures, in build/release.

The build is reproducible: the files depend only on the commit and on the package versions that the SBOMs list. The
directory is also a flat apt repository.
"""

import hashlib
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import apt_repository
import debian_package
import docker_plugin
import image
import rootfs
import sbom
from architectures import ARCHITECTURES, Architecture

DIRECTORY = image.BUILD / "release"
FOR_THE_WHEEL = (
    "pyproject.toml",
    "README.md",
    "LICENSE",
    "packaging/weave",
    "packaging/weave.service",
    "packaging/50-weave.preset",
)
SIGNING = """release: sign the checksums and the apt index, then publish the whole directory:
  gpg --armor --detach-sign {0}/SHA256SUMS
  gpg --clearsign --output {0}/InRelease {0}/Release"""


def main() -> int:
    """Recreate the directory, and print its checksums."""
    os.umask(0o022)
    os.environ.setdefault("SOURCE_DATE_EPOCH", _time_of_source())
    version = image.project_version()
    shutil.rmtree(DIRECTORY, ignore_errors=True)
    DIRECTORY.mkdir(parents=True)
    for architecture in ARCHITECTURES:
        suffix = f"{version}-{architecture.name}"
        image.build(DIRECTORY / f"weave-{suffix}.tar", architecture)
        _make_plugin(DIRECTORY / f"net-plugin-{suffix}.tar", architecture)
        debian_package.build(DIRECTORY, architecture)
        make_wheel(DIRECTORY, architecture)
        (DIRECTORY / f"weavenet-{suffix}.cdx.json").write_text(sbom.of_release(version, architecture))
    image.write_install_script(DIRECTORY)
    apt_repository.write_index(DIRECTORY)
    shutil.copyfile(rootfs.ROOT / "packaging/kubernetes/weavenet.yaml", DIRECTORY / "weavenet.yaml")
    shutil.copy(rootfs.ROOT / "packaging/kubernetes/migrate.py", DIRECTORY)
    sums = "".join(
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(DIRECTORY.iterdir())
    )
    (DIRECTORY / "SHA256SUMS").write_text(sums)
    print(sums + SIGNING.format(DIRECTORY.relative_to(rootfs.ROOT)))
    return 0


def make_wheel(destination: Path, architecture: Architecture) -> None:
    """Build the wheel from a copy, because setuptools would include leftovers of earlier builds in the checkout."""
    print(f"release: building the wheel for {architecture.name} ...", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        for file in (*rootfs.project_files(architecture), *(rootfs.ROOT / name for name in FOR_THE_WHEEL)):
            debian_package.copy(file, directory / file.relative_to(rootfs.ROOT))
        # The binaries use no C library and no Python API, so the tag names only the architecture.
        Path(directory, "setup.cfg").write_text(f"[bdist_wheel]\nplat_name = linux_{architecture.machine}\n")
        pip = (sys.executable, "-m", "pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps")
        # Only these variables pin the isolated build environment: the first in old versions of pip, the second in new.
        pins = dict.fromkeys(("PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT"), (rootfs.ROOT / "constraints.txt").as_uri())
        subprocess.run((*pip, f"--wheel-dir={destination}", directory), env=os.environ | pins, check=True)


def _make_plugin(file: Path, architecture: Architecture) -> None:
    with tempfile.TemporaryDirectory(dir=image.BUILD) as directory:
        plugin = Path(directory, "plugin")
        docker_plugin.build(plugin, docker_plugin.config(), architecture)
        rootfs.pack(plugin, file)


def _time_of_source() -> str:
    """Return the time of the commit, in seconds. The files of an archive that git has made have that time."""
    if (rootfs.ROOT / ".git").exists():
        return subprocess.check_output(("git", "log", "-1", "--format=%ct"), cwd=rootfs.ROOT, text=True).strip()
    return str(int((rootfs.ROOT / "pyproject.toml").stat().st_mtime))


if __name__ == "__main__":
    sys.exit(main())
