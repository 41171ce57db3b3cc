"""The option `--share-labels`, which shares the labels of containers and opens the discovery socket."""

import argparse
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from adapters.shared.options.feature import Feature, FeatureOptions
from adapters.shared.options.values import SettingsError
from core.config import Config
lazy from adapters.shared.options.feature_context import FeatureContext

DIRECTORY_MODE = 0o750


@dataclass(frozen=True, slots=True)
class DiscoveryOptions(FeatureOptions):
    """The options of the discovery socket."""

    prefixes: tuple[str, ...]
    """Labels whose keys begin with one of these are shared."""
    socket: Path

    def adapted(self, config: Config) -> Config:
        """Let the other hosts know that this one shares labels."""
        return replace(config, label_prefixes=self.prefixes)

    def directories(self) -> Iterable[str]:
        """Create and return the directory of the socket."""
        os.makedirs(self.socket.parent, DIRECTORY_MODE, exist_ok=True)
        return (os.path.realpath(self.socket.parent),)


class Discovery(Feature):
    """The discovery socket, as a launch feature."""

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add the option to those of `weave launch`."""
        help_text = "share container labels with this prefix, and list such containers of all hosts for reverse proxies"
        parser.add_argument("--share-labels", metavar="PREFIX", action="append", help=help_text)

    def read_options(
        self, parsed: argparse.Namespace, _env: Mapping[str, str], context: FeatureContext
    ) -> DiscoveryOptions | None:
        """Return the options; None if there is no prefix. Raises: SettingsError."""
        prefixes = prefixes_in(parsed.share_labels or ())
        for prefix in prefixes:
            if "*" in prefix or "=" in prefix:
                raise SettingsError(f"--share-labels needs the beginning of a key, such as 'traefik.', not {prefix!r}")
        return DiscoveryOptions(prefixes, discovery_socket(context.runtime)) if prefixes else None


def prefixes_in(values: Iterable[str]) -> tuple[str, ...]:
    """Return the prefixes in all values of `--share-labels`."""
    return tuple(dict.fromkeys(",".join(values).replace(",", " ").split()))


def discovery_socket(runtime: Path) -> Path:
    """Return the path of the socket. Containers mount its directory, so that is outside the runtime directory."""
    return Path(f"{os.path.abspath(runtime)}-discovery") / "docker.sock"
