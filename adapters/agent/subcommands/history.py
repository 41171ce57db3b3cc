"""Runs `weave at` (shows a past state) and `weave why` (explains a state) from the history file, without an agent."""

from adapters.agent.http import history_text
from adapters.agent.storage.journal import HISTORY_FILE
from adapters.shared.clock import now
from adapters.shared.command_line import Failure
from adapters.shared.last_launch import last_settings


def at(args: list[str]) -> int:
    """Run `at TIME WHAT ARGUMENT [FORMAT]`. Raises: Failure."""
    when, what, argument, *form = args
    settings = last_settings()
    history = settings.data / HISTORY_FILE
    try:
        result = history_text.at(settings.config, history, now().wall_ms, when, what, argument, form="".join(form))
    except history_text.QueryError as error:
        raise Failure(str(error)) from None
    print(result, end="")
    return 0


def why(args: list[str]) -> int:
    """Run `why WHAT [FORMAT]`. Raises: Failure."""
    what, *form = args
    settings = last_settings()
    try:
        result = history_text.why(settings.config, settings.data / HISTORY_FILE, now().wall_ms, None, what)
    except history_text.QueryError as error:
        raise Failure(str(error)) from None
    print(history_text.formatted(result, "".join(form)), end="")
    return 0
