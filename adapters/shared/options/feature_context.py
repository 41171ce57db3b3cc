"""What a feature knows of the general settings. It is apart from `feature.py`, so that helpers need not load them."""

from pathlib import Path
from typing import NamedTuple

from core.config import Config


class FeatureContext(NamedTuple):
    """The general settings on which a feature's options may depend."""

    config: Config
    runtime: Path
    """Directory of the agent's control socket."""
    data: Path
    """Directory of the journal."""
    level: str
    """The minimum log level."""
