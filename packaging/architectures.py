"""The CPU architectures for which a release is built. A machine of either one builds the files of both."""

import platform
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True, slots=True)
class Architecture:
    """The two names of an architecture."""

    name: str
    """In Debian, in images, and in the names of release files."""
    machine: str
    """In `uname -m`, QEMU and wheel tags, and at the end of the names of this project's committed binaries."""

    @property
    def is_native(self) -> bool:
        """Whether this machine runs the architecture's programs without emulation."""
        return self.machine == platform.machine()

    def needs(self, file: Path) -> bool:
        """Return whether a file of this project is anything but a binary for another architecture."""
        return not any(file.name.endswith(f"-{other.machine}") for other in ARCHITECTURES if other != self)


AMD64, ARM64 = Architecture("amd64", "x86_64"), Architecture("arm64", "aarch64")
ARCHITECTURES = (AMD64, ARM64)


def native() -> Architecture:
    """Return this machine's architecture, or exit with an error if there are no releases for it."""
    for architecture in ARCHITECTURES:
        if architecture.is_native:
            return architecture
    raise SystemExit(f"packages and images are built only on x86-64 and arm64, but this is {platform.machine()}")
