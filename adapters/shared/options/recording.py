"""The options of the recorder: `--record` and `--record-limit`."""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from adapters.shared.options.feature import Feature, FeatureContext, FeatureOptions
from adapters.shared.options.values import number

MIB = 1024 * 1024
LIMIT_MIB, LIMIT_MIB_MAX = 64, 4096
"""By default enough for some 300,000 events: weeks of a quiet agent. A replay keeps the whole recording in memory."""


@dataclass(frozen=True, slots=True)
class RecordingOptions(FeatureOptions):
    """What the recorder is told."""

    file: Path
    size_max: int
    """Bytes."""

    def directories(self) -> Iterable[str]:
        """Return that of the file."""
        return (str(self.file.absolute().parent),)


class Recording(Feature):
    """Records everything that the agent is told."""

    def add_options(self, parser: argparse.ArgumentParser) -> None:
        """Add them."""
        add = parser.add_argument
        about = "record all events of the agent, for replay in the simulator (off, or WEAVE_RECORD)"
        add("--record", metavar="FILE", help=about)
        add("--record-limit", metavar="MIB", default=LIMIT_MIB, help=f"size at which recording stops ({LIMIT_MIB})")

    def read_options(
        self, asked: argparse.Namespace, env: Mapping[str, str], _: FeatureContext
    ) -> RecordingOptions | None:
        """Return where to record; None for nowhere. Raises: SettingsError."""
        size_max = number("--record-limit", asked.record_limit, 1, LIMIT_MIB_MAX) * MIB
        file = asked.record or env.get("WEAVE_RECORD")
        return RecordingOptions(Path(file), size_max) if file else None
