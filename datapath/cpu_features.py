"""Detects the CPU features that decide which cipher ESP and the sleeve use."""

from pathlib import Path

CPU_INFO = Path("/proc/cpuinfo")
X86, ARM = "flags", "Features"
"""The field of `CPU_INFO` that lists the features on each architecture."""


def has_aes_instructions() -> bool:
    """Return whether the CPU has AES-NI (x86-64) or the cryptography extension (arm64)."""
    return "aes" in _flags(X86) | _flags(ARM)


def has_aegis_instructions() -> bool:
    """Return whether libsodium accelerates AEGIS on this CPU. On x86-64, it needs AVX as well as AES-NI."""
    return {"aes", "avx"} <= _flags(X86) or "aes" in _flags(ARM)


def _flags(field: str) -> set[str]:
    for line in CPU_INFO.read_text(errors="replace").splitlines():
        name, _, flags = line.partition(":")
        if name.strip() == field:
            return set(flags.split())
    return set()
