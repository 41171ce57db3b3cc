"""Whether this machine lets tests create namespaces and mounts, and load eBPF programs. `privileges.sh` decides."""

import functools
import subprocess
from pathlib import Path

PROBE = Path(__file__).with_suffix(".sh")


@functools.cache
def why_unprivileged() -> str:
    """Return why tests cannot create hosts on this machine; empty if they can."""
    result = subprocess.run((PROBE,), stdout=subprocess.PIPE, text=True, check=False)
    return f"cannot create network namespaces: {result.stdout.strip()}" if result.returncode else ""
