"""`weave compose-up`: converts the project in the current directory, and runs this host's services.

    files, Docker, agent ─▶ survey.py ─▶ plan.py: steps, or a refusal ─▶ runner.py, or `--dry-run`

It acts only on its own host, and never copies or deletes data.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable

from adapters.command.arguments import Arguments
from adapters.command.compose import agent, env_update
from adapters.command.compose.config import ComposeError
from adapters.command.compose.engine import Compose, Daemon
from adapters.command.compose.files import ENV, ProjectFiles, enter_project_directory, read_applied
from adapters.command.compose.host_directory import SHARED, locked
from adapters.command.compose.plan import TIMEOUT_S, Plan, Request, plan_undo, plan_up, refuse_risks, summary
from adapters.command.compose.risks import refusal
from adapters.command.compose.runner import Runner
from adapters.command.compose.situation import Situation
from adapters.command.compose.survey import Surveyor, read_project
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import Failure, print_stderr, show
from core.formats.numbers import whole_number

TIMEOUT_MAX_S = 86_400
Planner = Callable[[], tuple[Plan, Situation]]


def compose_up(args: list[str]) -> int:
    """Run the command, and return its exit status. Raises: UsageError."""
    parsed = Arguments("compose-up", args)
    parsed.refuse_empty()
    parsed.refuse_with("--undo", "--no-start", "--pull", "--timeout", "--wait")
    parsed.refuse_with("--no-start", "--wait")
    words = parsed.expect(optional=0 if parsed.has("--undo") else None)
    timeout_s = whole_number(parsed.value("--timeout") or str(TIMEOUT_S), 0, TIMEOUT_MAX_S)
    if timeout_s is None:
        raise parsed.error(f"--timeout must be a number of seconds up to {TIMEOUT_MAX_S}")
    try:
        compose = Compose()
        request = Request(
            words,
            is_forced=parsed.has("--force"),
            starts=not parsed.has("--no-start"),
            pulls=parsed.has("--pull"),
            waits=parsed.has("--wait"),
            timeout_s=timeout_s,
            keeps_addresses=compose.has_endpoint_options,
        )
        command = _Command(compose, request, is_dry_run=parsed.has("--dry-run"))
        if parsed.has("--undo"):
            command.undo()
        else:
            command.up()
    except (Failure, AgentError) as error:
        message = str(error)
    except ComposeError as error:
        message = f"the project {error}"
    except OSError as error:
        advice = "repeat this command with sudo" if isinstance(error, PermissionError) else "fix that, and repeat this"
        message = f"{error.filename or 'cannot write'}: {error.strerror}; {advice}"
    else:
        return 0
    # As a `Failure`, the name of an anonymous volume would be shortened like a container's ID, also in a command.
    print_stderr(f"weave compose-up: {message}")
    return 1


class _Command:
    def __init__(self, compose: Compose, request: Request, *, is_dry_run: bool) -> None:
        self._compose, self._request, self._is_dry_run = compose, request, is_dry_run
        self._daemon = Daemon()
        enter_project_directory()
        if is_dry_run and env_update.is_interrupted(ENV):
            raise Failure(f"an earlier run was interrupted while it wrote {ENV}: repeat it, without --dry-run")
        _note(*env_update.recover(ENV))
        self._files = ProjectFiles(compose)
        self._project = read_project(compose, self._files.own)
        if self._project.is_partial:
            _note("all profiles together are invalid, so only the services of those in COMPOSE_PROFILES are placed")
        self._surveyor = Surveyor(compose, self._daemon, self._files, self._project)

    def up(self) -> None:
        if self._is_dry_run:
            plan, situation = self._plan_up()
            self._print(plan, self._files.notes())
            _show_lines(summary(plan, situation))
            return
        plan, situation = self._apply(self._plan_up, self._files.notes())
        _show_lines(summary(plan, situation))
        self._runner(situation).run(plan.starts)

    def undo(self) -> None:
        name = self._project.name
        if SHARED.exists() or read_applied(name):
            if self._is_dry_run:
                self._print(self._plan_undo()[0], ())
                return
            self._apply(self._plan_undo, ())
        show(f"{name} has no placement on this host, and uses the networks that its own files define.\n")

    def _plan_up(self) -> tuple[Plan, Situation]:
        situation = self._surveyor.situation(agent.hosts())
        return plan_up(self._project, situation, self._request), situation

    def _plan_undo(self) -> tuple[Plan, Situation]:
        situation = self._surveyor.situation([])
        return plan_undo(self._project, situation, self._request), situation

    def _apply(self, make_plan: Planner, file_notes: Iterable[str]) -> tuple[Plan, Situation]:
        """Execute all steps but the `starts`, and return the plan that has them."""
        plan, situation = make_plan()
        refuse_risks(plan, self._request)
        self._runner(situation).run(plan.downloads)
        with locked(self._daemon.address) as has_waited:
            if plan.downloads or has_waited:
                plan, situation = make_plan()
                refuse_risks(plan, self._request)
            for risk in plan.risks:
                print_stderr(f"forced: {risk.text}")
            _note(*file_notes, *plan.notes)
            self._runner(situation).run(plan.changes)
        return plan, situation

    def _runner(self, situation: Situation) -> Runner:
        return Runner(self._compose, self._daemon, self._files, self._project, situation.me)

    def _print(self, plan: Plan, file_notes: Iterable[str]) -> None:
        _note(*file_notes, *plan.notes)
        if plan.risks:
            _show_lines(("This needs --force, which overrides the following:", *refusal(plan.risks), ""))
        steps = (f"{number:2}. {step}" for number, step in enumerate(plan.steps, 1))
        _show_lines(("Nothing was changed. Without --dry-run, the steps on this host are:", *steps))


def _show_lines(lines: Iterable[str]) -> None:
    show("".join(f"{line}\n" for line in lines))
    # Compose writes to the same descriptor.
    sys.stdout.flush()


def _note(*notes: str) -> None:
    for note in notes:
        print_stderr(f"note: {note}")
