"""Downloads and unpacks the wheels of the Python dependencies, for any architecture and Python version."""

import re
import subprocess
import sys
import zipfile
from collections.abc import Mapping
from pathlib import Path

from architectures import Architecture

LIBC = ("manylinux_2_28", "manylinux_2_17", "manylinux2014", "manylinux_2_5", "manylinux1")
"""Extension modules may require at most glibc 2.28; Debian 12 has 2.36."""
UNWANTED = re.compile(r"__pycache__|\.(pyi|pyx|pxd|c|h)$|\.dist-info/(RECORD|WHEEL)$")
"""Files in wheels that only compilers and installers read."""


def download(versions: Mapping[str, str], python: str, architecture: Architecture, cache: Path) -> list[Path]:
    """Return the wheels of packages, downloading those that are not in `cache`. Raises: CalledProcessError."""
    wheels = {name: _cached(cache, name, version, python, architecture) for name, version in versions.items()}
    missing = [f"{name}=={versions[name]}" for name, wheel in wheels.items() if wheel is None]
    if missing:
        print(f"wheels: downloading {len(missing)} packages for Python {python} on {architecture.name} ...", flush=True)
        platforms = [f"--platform={libc}_{architecture.machine}" for libc in LIBC]
        options = ("--quiet", "--no-deps", "--only-binary=:all:", "--implementation=cp", f"--python-version={python}")
        pip = (sys.executable, "-m", "pip", "download", "--disable-pip-version-check")
        subprocess.run((*pip, *options, *platforms, f"--dest={cache}", *missing), check=True)
        wheels = {name: _cached(cache, name, version, python, architecture) for name, version in versions.items()}
    assert None not in wheels.values(), f"pip has downloaded all that it was asked for: {wheels}"
    return [wheel for wheel in wheels.values() if wheel is not None]


def unpack(wheel: Path, site: Path) -> None:
    """Unpack a wheel. Files that the wheel for another Python version has added must be identical."""
    with zipfile.ZipFile(wheel) as files:
        for member in files.infolist():
            if member.is_dir() or UNWANTED.search(member.filename):
                continue
            target, data = site / member.filename, files.read(member)
            assert not target.exists() or target.read_bytes() == data, f"{wheel.name}: {member.filename} differs"
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(data)


def remove_other_versions(versions: Mapping[str, str], cache: Path) -> None:
    """Remove the cached wheels that are not of these versions."""
    prefixes = tuple(_prefix(name, version) for name, version in versions.items())
    for wheel in cache.glob("*.whl"):
        if not wheel.name.startswith(prefixes):
            wheel.unlink()


def _cached(cache: Path, name: str, version: str, python: str, architecture: Architecture) -> Path | None:
    machine = architecture.machine
    for tags in ("none-any", f"abi3-*_{machine}", f"cp{python.replace('.', '')}-*_{machine}"):
        for wheel in sorted(cache.glob(f"{_prefix(name, version)}*-{tags}.whl")):
            return wheel
    return None


def _prefix(name: str, version: str) -> str:
    return f"{re.sub('[-_.]+', '_', name).lower()}-{version}-"
