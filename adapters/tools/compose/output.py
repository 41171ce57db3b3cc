"""Prints the notes, plans and errors of `weave compose-up`."""

import sys
from collections.abc import Iterable

from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, print_stderr, show
from adapters.tools.compose.config import ComposeError
from adapters.tools.compose.disk_errors import explain_os_error
from adapters.tools.compose.plan import Plan
from adapters.tools.compose.risks import refusal

ERRORS = (Failure, AgentError, ComposeError, OSError)
"""The operating failures of a run."""


def explain(error: Exception) -> str:
    """Return the message for one of `ERRORS`."""
    if isinstance(error, ComposeError):
        return f"the project {error}"
    if isinstance(error, OSError):
        return explain_os_error(error)
    return str(error)


def announce(plan: Plan, file_notes: Iterable[str]) -> None:
    """Print what the user should know about a plan that is about to be executed."""
    for risk in plan.risks:
        print_stderr(f"forced: {risk.text}")
    note(*file_notes, *plan.notes)


def show_dry_run(plan: Plan, file_notes: Iterable[str], steps: Iterable[object]) -> None:
    """Print what a run would do."""
    note(*file_notes, *plan.notes)
    if plan.risks:
        show_lines(("This needs --force, which overrides the following:", *refusal(plan.risks), ""))
    show_steps("Nothing was changed. Without --dry-run, the steps on this host are:", steps)


def show_steps(heading: str, steps: Iterable[object]) -> None:
    """Print a numbered list."""
    show_lines((heading, *(f"{number:2}. {step}" for number, step in enumerate(steps, 1))))


def show_lines(lines: Iterable[str]) -> None:
    """Print lines to standard output."""
    show("".join(f"{line}\n" for line in lines))
    # Compose writes to the same descriptor.
    sys.stdout.flush()


def note(*notes: str) -> None:
    """Print notes to standard error."""
    for text in notes:
        print_stderr(f"note: {text}")
