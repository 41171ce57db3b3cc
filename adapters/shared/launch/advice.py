"""Tells a user how to start the agent. On a host that was never launched, `--resume` would start an open network."""

import os
from pathlib import Path

from adapters.shared import saved_config
from adapters.shared.journal_query import JOURNAL_FILE

FIRST_LAUNCH = (
    "start a new network with 'weave launch --secure', or run the command that 'weave token' prints on a member"
)


def launch_advice(data: Path) -> str:
    """Return how to start the agent that has this data directory."""
    return "start it with 'weave launch --resume'" if was_launched(data) else FIRST_LAUNCH


def was_launched(data: Path) -> bool:
    """Return whether an agent has used this data directory."""
    is_unreadable = os.path.isdir(data) and not os.access(data, os.X_OK)
    return is_unreadable or saved_config.exists(data) or os.path.exists(data / JOURNAL_FILE)
