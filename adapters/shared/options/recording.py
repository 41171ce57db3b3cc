"""The options `--record` and `--record-limit`, with which the agent saves its events to a file for later replay."""

import argparse
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from adapters.shared.options.feature import Feature, FeatureOptions
from adapters.shared.options.feature_context import FeatureContext
from adapters.shared.options.values import number

MIB = 1024 * 1024
LIMIT_MIB, LIMIT_MIB_MAX = 64, 4096
"""By default enough for some 300,000 events: weeks of a quiet agent. A replay keeps the whole recording in memory."""


@dataclass(frozen=True, slots=True)
class RecordingOptions(FeatureOptions):
    """The options of the recorder."""

    file: Path
    size_max: int
    """Bytes."""

    def directories(self) -> Iterable[str]:
        """Return the directory of the recording."""
        return (str(self.file.absolute().parent),)


class Recording(Feature):
    """The recording of all agent events, as a launch feature."""

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add the recorder's options to those of `weave launch`."""
        add = parser.add_argument
        help_text = "record all events of the agent, for replay in the simulator (off, or WEAVE_RECORD)"
        add("--record", metavar="FILE", help=help_text)
        add("--record-limit", metavar="MIB", default=LIMIT_MIB, help=f"size at which recording stops ({LIMIT_MIB})")

    def read_options(
        self, parsed: argparse.Namespace, env: Mapping[str, str], _: FeatureContext
    ) -> RecordingOptions | None:
        """Return the options; None if recording is disabled. Raises: SettingsError."""
        size_max = number("--record-limit", parsed.record_limit, 1, LIMIT_MIB_MAX) * MIB
        file = parsed.record or env.get("WEAVE_RECORD")
        return RecordingOptions(Path(file), size_max) if file else None
