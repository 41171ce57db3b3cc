"""A function of the agent that can be left out, as `weave launch` sees it. `settings.py` has the list of them.

`Feature` knows the options, `FeatureOptions` is what they say for one agent.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import NamedTuple

from core.config import Config


class FeatureContext(NamedTuple):
    """What the options of all features may depend on."""

    config: Config
    runtime: Path
    """Directory of the agent's control socket."""
    data: Path
    """Directory of the journal."""
    level: str
    """Least important level that is logged."""


class FeatureOptions:
    """What a feature is told."""

    __slots__ = ()

    def adapted(self, config: Config) -> Config:
        """Return the settings of the replica as they are with this feature."""
        return config

    def boot_args(self) -> Iterable[str]:
        """Return options for what was found on this host, because it may not be there yet when the host boots."""
        return ()

    def directories(self) -> Iterable[str]:
        """Return those of the host that an agent in a container needs for it."""
        return ()


class Feature:
    """One function that can be left out."""

    state_files: tuple[str, ...] = ()
    """Names of the files that it leaves in the directory of the journal."""

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add its options to those of `weave launch`."""

    def read_options(
        self, asked: argparse.Namespace, env: Mapping[str, str], around: FeatureContext
    ) -> FeatureOptions | None:
        """Return what they say; None if the feature is not wanted. Raises: SettingsError."""
        raise NotImplementedError
