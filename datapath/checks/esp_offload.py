"""The check of `weave doctor` that suggests the kernel module `esp4_offload` on a host that encrypts with ESP.

The module lets ESP use GSO and GRO. The agent does not load it, because it changes how the host handles all IPsec.
"""

import os
from collections.abc import Iterator
from pathlib import Path

from core.health.diagnostic import INFO, OK, Finding

MODULE = "esp4_offload"
LOADED = Path("/sys/module")
INSTALLED = Path("/lib/modules")
CHECK = "ESP offload"


def esp_offload_findings() -> Iterator[Finding]:
    """Yield whether the module is in use; nothing if this kernel is known not to have it."""
    if (LOADED / MODULE).exists() or _is_listed("modules.builtin"):
        yield Finding(OK, CHECK, f"{MODULE} is loaded")
    elif _is_listed("modules.dep") is not False:
        yield Finding(
            INFO,
            CHECK,
            f"{MODULE} is not loaded; it can reduce the CPU cost of encrypted TCP",
            f"run 'modprobe {MODULE}'; it affects all IPsec on this host and in its containers, so first read "
            "'Tune kernel encryption' in docs/how-to/encrypt.md",
        )


def _is_listed(index: str) -> bool | None:
    """Return whether an index of the kernel's modules has the module; None if it is unreadable, as in a container."""
    try:
        return f"/{MODULE}.ko".encode() in (INSTALLED / os.uname().release / index).read_bytes()
    except OSError:
        return None
