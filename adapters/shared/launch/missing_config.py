"""Keeps a host encrypted that has run, but has no saved configuration. Releases up to 0.6.0 saved none.

The next `weave stop` or start saves the result as `config.json`, so that it also holds after a reboot. A key or a token
without that file speaks for itself (`saved_config`).
"""

import subprocess
from dataclasses import replace
from pathlib import Path

from adapters.shared import saved_config
from adapters.shared.journal_query import JOURNAL_FILE
from adapters.shared.saved_config import Encryption, SavedConfig


def with_encryption_in_kernel(config: SavedConfig, data: Path) -> SavedConfig:
    """Return a configuration that expects a password if only the kernel shows that the last agent had one."""
    is_unknown = (data / JOURNAL_FILE).exists() and not saved_config.has_files(data) and not config.expects_password
    return replace(config, encryption=Encryption.EXPECTED) if is_unknown and _has_overlay_firewall() else config


def _has_overlay_firewall() -> bool:
    """Return whether the kernel has the table that only an encrypted agent creates."""
    try:
        command = ("nft", "list", "table", "inet", "weave-guard")
        return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True).returncode == 0
    except OSError:
        return False
