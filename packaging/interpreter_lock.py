"""Reads and writes `interpreter.lock`, which pins conda-forge's build of CPython and its libraries by SHA-256.

`fetch_interpreter.py` imports this module, so it must run on Python 3.11.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

LOCK = Path(__file__).with_name("interpreter.lock")
HEADER = "# The Python that weavenet ships. `make update-interpreter` updates this file.\n"
CHANNEL = "conda-forge"
SUBDIRS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
"""The channel's subdirectory for each value of `uname -m`."""


class Pin(NamedTuple):
    """A package, and a line of the lock file."""

    machine: str
    name: str
    version: str
    build: str
    sha256: str

    @property
    def path(self) -> str:
        """The package's file, relative to the channel."""
        return f"{SUBDIRS[self.machine]}/{self.name}-{self.version}-{self.build}.conda"


def read(machine: str) -> list[Pin]:
    """Return the packages for a value of `uname -m`."""
    pins = (Pin(*line.split()) for line in LOCK.read_text().splitlines() if not line.startswith("#"))
    return [pin for pin in pins if pin.machine == machine]


def write(pins: Iterable[Pin]) -> None:
    """Replace the lock file with the packages of all architectures."""
    LOCK.write_text(HEADER + "".join(" ".join(pin) + "\n" for pin in sorted(pins)))
