"""`make release`: all files of a release, in build/release.

The build is reproducible: the files depend only on the commit and on the package versions that the SBOM lists. The
directory is also a flat apt repository.
"""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
import sys
import tempfile

import apt_repository
import debian_package
import docker_plugin
import image
import rootfs
import sbom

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
    image.main()
    shutil.copyfile(image.BUILD / f"weave-{version}.tar", DIRECTORY / f"weave-{version}.tar")
    shutil.copy(image.BUILD / "weave", DIRECTORY)
    docker_plugin.build(docker_plugin.config())
    rootfs.pack(docker_plugin.DIRECTORY, DIRECTORY / f"net-plugin-{version}.tar")
    debian_package.build(DIRECTORY)
    apt_repository.write_index(DIRECTORY)
    _make_wheel()
    shutil.copyfile(rootfs.ROOT / "packaging/kubernetes/weavenet.yaml", DIRECTORY / "weavenet.yaml")
    shutil.copy(rootfs.ROOT / "packaging/kubernetes/migrate.py", DIRECTORY)
    # The image and the plugin contain all of these; the Debian package contains only the Python packages.
    debian, python = sbom.debian_packages(rootfs.debian_versions()), rootfs.python_versions()
    (DIRECTORY / f"weavenet-{version}.cdx.json").write_text(sbom.document(version, platform.machine(), debian, python))
    sums = "".join(
        f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}\n" for file in sorted(DIRECTORY.iterdir())
    )
    (DIRECTORY / "SHA256SUMS").write_text(sums)
    print(sums + SIGNING.format(DIRECTORY.relative_to(rootfs.ROOT)))
    return 0


def _make_wheel() -> None:
    """Build the wheel from a copy, because setuptools would include leftovers of earlier builds in the checkout."""
    print("release: building the wheel ...", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        for file in (*rootfs.project_files(), *(rootfs.ROOT / name for name in FOR_THE_WHEEL)):
            debian_package.copy(file, directory / file.relative_to(rootfs.ROOT))
        pip = (sys.executable, "-m", "pip", "wheel", "--quiet", "--disable-pip-version-check", "--no-deps")
        # Only these variables pin the isolated build environment: the first in old versions of pip, the second in new.
        pins = dict.fromkeys(("PIP_CONSTRAINT", "PIP_BUILD_CONSTRAINT"), (rootfs.ROOT / "constraints.txt").as_uri())
        subprocess.run((*pip, f"--wheel-dir={DIRECTORY}", directory), env=os.environ | pins, check=True)


def _time_of_source() -> str:
    """Return the time of the commit, in seconds. The files of an archive that git has made have that time."""
    if (rootfs.ROOT / ".git").exists():
        return subprocess.check_output(("git", "log", "-1", "--format=%ct"), cwd=rootfs.ROOT, text=True).strip()
    return str(int((rootfs.ROOT / "pyproject.toml").stat().st_mtime))


if __name__ == "__main__":
    sys.exit(main())
