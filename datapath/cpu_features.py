"""Detects the CPU features that decide which cipher ESP and the sleeve use."""

from __future__ import annotations

from pathlib import Path

CPU_INFO = Path("/proc/cpuinfo")


def has_aes_instructions() -> bool:
    """Return whether the CPU has AES-NI (x86-64) or the cryptography extension (arm64)."""
    for line in CPU_INFO.read_text(errors="replace").splitlines():
        name, _, flags = line.partition(":")
        if name.strip() in ("flags", "Features"):
            return "aes" in flags.split()
    return False
