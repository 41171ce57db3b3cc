"""Turns a directory of Debian packages into a flat apt repository: `python packaging/apt_repository.py DIRECTORY`.

`make release` does this for build/release. One index serves all architectures and versions in the directory, and
depends only on the packages and on `SOURCE_DATE_EPOCH`. Signing `Release` is left to the holder of the key.

Source: https://wiki.debian.org/DebianRepository/Format#Flat_Repository_Format
"""

import hashlib
import os
import subprocess
import sys
import time
from email.utils import formatdate
from pathlib import Path


def write_index(directory: Path) -> None:
    """Write `Packages` and `Release` for all packages in a directory. Raises: CalledProcessError, OSError."""
    packages = sorted(directory.glob("*.deb"))
    if not packages:
        raise FileNotFoundError(f"no .deb files in {directory}")
    index = "\n".join(map(_stanza, packages)).encode()
    (directory / "Packages").write_bytes(index)
    architectures = sorted({_fields(package, "Architecture").strip() for package in packages})
    date = formatdate(float(os.environ.get("SOURCE_DATE_EPOCH") or time.time()), usegmt=True)
    (directory / "Release").write_text(
        f"Origin: weavenet\nLabel: weavenet\nDate: {date}\nArchitectures: {' '.join(architectures)}\n"
        f"SHA256:\n {hashlib.sha256(index).hexdigest()} {len(index)} Packages\n"
    )


def _stanza(package: Path) -> str:
    data = package.read_bytes()
    location = f"Filename: {package.name}\nSize: {len(data)}\nSHA256: {hashlib.sha256(data).hexdigest()}\n"
    return f"{_fields(package).rstrip()}\n{location}"


def _fields(package: Path, *names: str) -> str:
    return subprocess.check_output(("dpkg-deb", "--field", package, *names), text=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: apt_repository.py DIRECTORY")
    try:
        write_index(Path(sys.argv[1]))
    except (OSError, subprocess.CalledProcessError) as error:
        sys.exit(f"apt_repository: {error}")
