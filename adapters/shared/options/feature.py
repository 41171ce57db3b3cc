"""The base classes through which an optional agent feature adds its own options to `weave launch`.

A `Feature` declares and parses the options, and `FeatureOptions` holds the parsed values. `settings.py` lists the
features: event recording, the Docker plugin and Kubernetes support.
"""

from collections.abc import Iterable, Mapping
lazy import argparse

lazy from adapters.shared.options.feature_context import FeatureContext
lazy from core.config import Config


class FeatureOptions:
    """The parsed options of a feature."""

    __slots__ = ()

    def adapted(self, config: Config) -> Config:
        """Return the replica's configuration with this feature's changes."""
        return config

    def boot_args(self) -> Iterable[str]:
        """Return explicit options for detected services, which may not be running yet at boot."""
        return ()

    def directories(self) -> Iterable[str]:
        """Return the host directories that a containerised agent must mount for this feature."""
        return ()


class Feature:
    """An optional feature."""

    state_files: tuple[str, ...] = ()
    """The names of its files in the data directory."""

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add its options to those of `weave launch`."""

    def read_options(
        self, parsed: argparse.Namespace, env: Mapping[str, str], context: FeatureContext
    ) -> FeatureOptions | None:
        """Return the parsed options; None if the feature is disabled. Raises: SettingsError."""
        raise NotImplementedError
