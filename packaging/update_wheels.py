"""Rewrites `wheels.lock` for the versions of the dependencies in this environment, with which the tests run."""

import tempfile
from pathlib import Path

import rootfs
import wheels
from architectures import ARCHITECTURES

HEADER = "# The wheels that weavenet ships. `make constraints` updates this file.\n"


def main() -> None:
    """Download the wheels of all architectures, and record their checksums."""
    requirements = [f"{name}=={version}" for name, version in rootfs.python_versions().items()]
    pins: list[wheels.Pin] = []
    for architecture in ARCHITECTURES:
        with tempfile.TemporaryDirectory() as directory:
            wheels.pip_download(requirements, architecture, Path(directory))
            pins += (
                wheels.Pin(architecture.machine, file.name, wheels.sha256(file)) for file in Path(directory).iterdir()
            )
    wheels.LOCK.write_text(HEADER + "".join(" ".join(pin) + "\n" for pin in sorted(pins)))


if __name__ == "__main__":
    main()
