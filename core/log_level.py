"""The severity of a log line."""

from collections.abc import Callable
from enum import StrEnum


class LogLevel(StrEnum):
    """In ascending order. The value is the line's prefix, as in Weave Net; `--log-level` takes the lowercase name."""

    DEBUG = "DEBU"
    INFO = "INFO"
    WARNING = "WARN"
    ERROR = "ERRO"


WriteLog = Callable[[LogLevel, str], None]
"""A function that writes one line to the log."""
