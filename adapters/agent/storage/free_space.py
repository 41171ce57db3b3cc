"""Measures the free space on the journal's disk, for the agent and for `weave doctor`."""

import os
import shutil
from pathlib import Path

FREE_MIN_BYTES = 64 * 1024 * 1024
"""The minimum free space on the journal's filesystem. A journal takes a few MiB."""


def nearest_existing(directory: Path) -> Path:
    """Return a directory, or the parent in which it would be created."""
    return next(path for path in (directory, *directory.parents) if os.path.exists(path))


def is_nearly_full(directory: Path) -> bool:
    """Return whether a directory's disk is nearly full. A small one may be the journal's own. Raises: OSError."""
    total, _, free = shutil.disk_usage(nearest_existing(directory))
    return free < min(FREE_MIN_BYTES, total // 10)
