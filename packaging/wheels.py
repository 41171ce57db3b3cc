"""Downloads and unpacks the wheels of the Python dependencies, for any architecture.

`wheels.lock` pins each file by SHA-256. `make constraints` updates it, through `update_wheels.py`.
"""

import hashlib
import re
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

import interpreter
from architectures import Architecture
from pip._vendor.packaging.utils import parse_wheel_filename

LOCK = Path(__file__).with_name("wheels.lock")
LIBC = ("manylinux_2_28", "manylinux_2_17", "manylinux2014", "manylinux_2_5", "manylinux1")
"""Extension modules may require at most glibc 2.28, like the Debian package."""
UNWANTED = re.compile(r"__pycache__|\.(pyi|pyx|pxd|c|h)$|\.dist-info/(RECORD|WHEEL)$")
"""Files in wheels that only compilers and installers read."""


class Pin(NamedTuple):
    """A wheel, and a line of the lock file."""

    machine: str
    file: str
    sha256: str

    @property
    def requirement(self) -> str:
        """`NAME==VERSION`, with the normalised name."""
        name, version, _, _ = parse_wheel_filename(self.file)
        return f"{name}=={version}"


def download(versions: Mapping[str, str], architecture: Architecture, cache: Path) -> list[Path]:
    """Return the pinned wheels, downloading those that `cache` lacks or has damaged. Raises: CalledProcessError."""
    wanted = pins(versions, architecture)
    if missing := [pin for pin in wanted if not _is_intact(pin, cache)]:
        print(f"wheels: downloading {len(missing)} packages for {architecture.name} ...", flush=True)
        pip_download((f"{pin.requirement} --hash=sha256:{pin.sha256}" for pin in missing), architecture, cache)
        assert all(_is_intact(pin, cache) for pin in missing), "pip has compared the checksums"
    return [cache / pin.file for pin in wanted]


def pins(versions: Mapping[str, str], architecture: Architecture) -> list[Pin]:
    """Return the wheels of an architecture, or exit with an error if they are not of exactly these versions."""
    lines = (Pin(*line.split()) for line in LOCK.read_text().splitlines() if not line.startswith("#"))
    locked = [pin for pin in lines if pin.machine == architecture.machine]
    wanted = {f"{name}=={version}" for name, version in versions.items()}
    if differences := wanted ^ {pin.requirement for pin in locked}:
        raise SystemExit(
            f"wheels: {LOCK.name} and this environment differ in {', '.join(sorted(differences))}. "
            "Run 'make setup'; after changing a dependency, also run '.venv/bin/python packaging/update_wheels.py'."
        )
    return locked


def pip_download(requirements: Iterable[str], architecture: Architecture, directory: Path) -> None:
    """Download one wheel for each line of a requirements file. Raises: CalledProcessError."""
    pip = (sys.executable, "-m", "pip", "download", "--quiet", "--disable-pip-version-check", "--no-deps")
    python = ("--only-binary=:all:", "--implementation=cp", f"--python-version={interpreter.VERSION}")
    platforms = [f"--platform={libc}_{architecture.machine}" for libc in LIBC]
    with tempfile.NamedTemporaryFile("w") as file:
        print(*requirements, sep="\n", file=file, flush=True)
        subprocess.run((*pip, *python, *platforms, f"--dest={directory}", f"--requirement={file.name}"), check=True)


def unpack(wheel: Path, site: Path) -> None:
    """Unpack the files of a wheel that are needed at run time."""
    with zipfile.ZipFile(wheel) as files:
        files.extractall(site, [name for name in files.namelist() if not UNWANTED.search(name)])


def sha256(file: Path) -> str:
    """Return the checksum of a file."""
    return hashlib.sha256(file.read_bytes()).hexdigest()


def _is_intact(pin: Pin, cache: Path) -> bool:
    file = cache / pin.file
    return file.exists() and sha256(file) == pin.sha256
