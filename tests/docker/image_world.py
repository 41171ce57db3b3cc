"""Builds the agent's container image once for all tests that need it."""

import functools
import subprocess
import sys
from pathlib import Path

from core.version import VERSION

ROOT = Path(__file__).parents[2]
BUILD_TIMEOUT_S = 900.0
"""Allows for about 20 MB of downloads if the cache is empty, and for a slow, busy machine."""


@functools.cache
def agent_image() -> Path:
    """Return the path of the image archive, building it unless it is up to date."""
    result = subprocess.run(
        (sys.executable, "packaging/image.py"),
        cwd=ROOT,
        capture_output=True,
        text=True,
        timeout=BUILD_TIMEOUT_S,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return ROOT / f"build/weave-{VERSION}.tar"
