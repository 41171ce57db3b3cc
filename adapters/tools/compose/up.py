"""`weave compose-up`: converts the project in the current directory, and runs this host's services.

    files, Docker, agent ─▶ survey.py ─▶ plan.py: steps, or a refusal ─▶ runner.py, or `--dry-run`

It acts only on its own host, and neither copies nor deletes data. `--send-to` is in `transfer/`, which is imported only
when needed, because that is slow.
"""

import gc
import shlex
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace

from adapters.command.arguments import Arguments
from adapters.shared.agent_client import AgentError
from adapters.shared.command_line import print_stderr, show
from adapters.shared.docker.container import DockerContainer
from adapters.tools.compose import agent, last_start, unchanged
from adapters.tools.compose.engine import Compose
from adapters.tools.compose.files import read_applied
from adapters.tools.compose.host_directory import SHARED, locked
from adapters.tools.compose.output import ERRORS, announce, explain, note, show_dry_run, show_lines
from adapters.tools.compose.plan import TIMEOUT_S, Plan, Request, refuse_risks, summary
from adapters.tools.compose.situation import Situation
from adapters.tools.compose.steps import AwaitServices
from adapters.tools.compose.workspace import Workspace
from core.compose.newest_placement import hosts_in
from core.formats.numbers import whole_number
lazy from adapters.tools.compose.transfer.messages import Options
lazy from adapters.tools.compose.transfer.source import send
lazy from adapters.tools.compose.transfer.ssh import parse_destination
lazy from adapters.tools.compose.transfer.target import receive
lazy from adapters.tools.compose.transfer.unfinished import remind, settle

TIMEOUT_MAX_S = 86_400
Planner = Callable[[Request], tuple[Plan, Situation]]


def compose_up(args: list[str]) -> int:
    """Run the command, and return its exit status. Raises: UsageError."""
    parsed = Arguments("compose-up", args)
    parsed.refuse_empty()
    parsed.refuse_with("--undo", "--no-start", "--pull", "--timeout", "--wait", "--send-to")
    parsed.refuse_with("--no-start", "--wait", "--send-to")
    parsed.refuse_with("--receive", *(option for option in parsed.options if option != "--receive"))
    if parsed.has("--set-aside") and not parsed.has("--send-to"):
        raise parsed.error("--set-aside requires --send-to")
    parsed.expect(optional=0 if parsed.has("--undo") or parsed.has("--receive") else None)
    timeout_s = whole_number(parsed.value("--timeout") or str(TIMEOUT_S), 0, TIMEOUT_MAX_S)
    if timeout_s is None:
        raise parsed.error(f"--timeout must be a number of seconds up to {TIMEOUT_MAX_S}")
    if parsed.has("--receive"):
        return receive()
    try:
        if parsed.has("--send-to"):
            _send(parsed, timeout_s, shlex.join(("weave", "compose-up", *args)))
        else:
            _run_here(parsed, timeout_s)
    except ERRORS as error:
        # As a `Failure`, the name of an anonymous volume would be shortened like a container's ID.
        print_stderr(f"weave compose-up: {explain(error)}")
        return 1
    return 0


def _send(parsed: Arguments, timeout_s: int, command_line: str) -> None:
    destination = parse_destination(parsed.value("--send-to") or "")
    if destination is None:
        raise parsed.error("--send-to takes an SSH host and the project's directory there, as in home2:shop")
    options = Options(
        is_dry_run=parsed.has("--dry-run"),
        is_forced=parsed.has("--force"),
        sets_aside=parsed.has("--set-aside"),
        pulls=parsed.has("--pull"),
        waits=parsed.has("--wait"),
        timeout_s=timeout_s,
    )
    send(destination, parsed.operands, options, command_line)


def _run_here(parsed: Arguments, timeout_s: int) -> None:
    # Collecting the imported modules at the exit would take a tenth of a run that changes nothing.
    gc.freeze()
    compose = Compose()
    request = Request(
        parsed.operands,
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


def _await_publication(plan: Plan, situation: Situation) -> None:
    """A script goes on to the next host at once, whose command must find a typed placement."""
    own = plan.contents.declaration
    if own is None or not any(host in plan.followers for host in hosts_in(own.words) if host != situation.me):
        return
    try:
        why = "" if agent.await_publication(own, situation.my_peer) else "see 'weave doctor'"
    except AgentError as error:
        why = str(error)
    if why:
        note(
            f"the agent has not published the placement ({why}), so pass it on the other hosts: {shlex.join(own.words)}"
        )


class _Command:
    def __init__(self, compose: Compose, request: Request, *, is_dry_run: bool) -> None:
        self._request, self._is_dry_run = request, is_dry_run
        self._workspace = Workspace(compose, is_dry_run=is_dry_run)

    def up(self) -> None:
        workspace = self._workspace
        if self._is_dry_run:
            plan, situation = workspace.plan_up(self._request)
            if lines := unchanged.before_run(workspace, plan, situation):
                announce(plan, workspace.files.notes())
            else:
                show_dry_run(plan, workspace.files.notes(), plan.steps)
            # A dry run publishes nothing that other hosts could follow.
            show_lines((*summary(replace(plan, followers=()), situation, self._request), *lines))
            return
        files = workspace.files.snapshot(workspace.project.name)
        plan, situation = self._apply(workspace.plan_up, workspace.files.notes())
        show_lines(summary(plan, situation, self._request))
        try:
            containers = self._start(plan, situation)
        finally:
            _await_publication(plan, situation)
        if workspace.files.snapshot(workspace.project.name) == files:
            show_lines(unchanged.after_run(workspace.project, situation.containers, containers))
        workspace.runner(situation).run(step for step in plan.starts if isinstance(step, AwaitServices))

    def undo(self) -> None:
        name = self._workspace.project.name
        if SHARED.exists() or read_applied(name):
            if self._is_dry_run:
                plan, _ = self._workspace.plan_undo(self._request)
                show_dry_run(plan, (), plan.steps)
                return
            self._apply(self._workspace.plan_undo, ())
        show(f"{name} has no placement on this host, and uses the networks that its own files define.\n")

    def _start(self, plan: Plan, situation: Situation) -> Sequence[DockerContainer]:
        """Execute the `starts` except for the final wait, and return the project's containers."""
        workspace, start = self._workspace, plan.start
        is_intact = all(isinstance(step, unchanged.IDEMPOTENT) for step in plan.changes)
        if start is not None and is_intact and last_start.is_current(workspace, start.needs, situation):
            return situation.containers
        workspace.runner(situation).run(step for step in plan.starts if not isinstance(step, AwaitServices))
        containers = workspace.daemon.containers(workspace.project.name)
        if start is not None:
            last_start.remember(workspace, start.needs, containers)
        return containers

    def _apply(self, make_plan: Planner, file_notes: Iterable[str]) -> tuple[Plan, Situation]:
        """Execute all steps but the `starts`, and return the plan that has them."""
        workspace, request = self._workspace, self._request
        plan, situation = make_plan(request)
        if workspace.transfer_file.exists():
            remind(workspace, plan, situation)
        refuse_risks(plan, request)
        workspace.runner(situation).run(plan.downloads)
        with locked(workspace.daemon.address) as has_waited:
            if plan.downloads or has_waited:
                plan, situation = make_plan(request)
                refuse_risks(plan, request)
            announce(plan, file_notes)
            workspace.runner(situation).run(plan.changes)
            if workspace.transfer_file.exists():
                settle(workspace, plan, situation)
        return plan, situation
