"""The entry point of `weave import`, which migrates a host from Weave Net while its containers keep running.

It parses the arguments, and runs the selected step, such as `--first`, `--finish`, `--clean` or `--revert`.
"""

import contextlib
import fcntl
import os
from collections.abc import Iterator, MutableMapping
from pathlib import Path

from adapters.command.arguments import Arguments
from adapters.command.common import runtime_directory
from adapters.command.launch.daemon import READY_TIMEOUT_S
from adapters.shared.command_line import Failure, ensure_root, protect_files
from adapters.shared.docker.client import DockerError
from adapters.shared.weave_net.api import RouterError
from adapters.shared.weave_net.handover import is_launching
from adapters.tools.migration import finish, from_files, gateway, leftovers, move, revert
from adapters.tools.migration.checklist import FORCE
from adapters.tools.migration.host import wait_until_empty
from adapters.tools.migration.report_files import read_ps, read_report, report_text
from core.defaults import PROXY_PORT, PROXY_SOCKET

STEPS = ("--first", "--finish", "--clean", "--revert", "--names", "--connect")


def run(args: list[str]) -> int:
    """Run the command; return the exit status. Raises: Failure, UsageError."""
    parsed = Arguments("import", args)
    step = _checked_step(parsed, args)
    bypass_proxy(os.environ)
    try:
        return _run_step(step, parsed)
    except (DockerError, RouterError, OSError) as error:
        raise Failure(f"weave import: {error}") from error


def bypass_proxy(env: MutableMapping[str, str]) -> None:
    """Undo `eval $(weave env)`: the proxy of either product stops during a migration."""
    host = env.get("DOCKER_HOST", "")
    if "ORIG_DOCKER_HOST" in env or host.endswith((f"/{PROXY_SOCKET}", f":{PROXY_PORT}")):
        env.pop("DOCKER_HOST", None)
        if original := env.pop("ORIG_DOCKER_HOST", ""):
            env["DOCKER_HOST"] = original


def _checked_step(parsed: Arguments, args: list[str]) -> str:
    """Return the option that selects the step; empty for the migration itself. Raises: UsageError."""
    step = next((option for option in parsed.options if option in STEPS), "")
    parsed.refuse_with(step, *(other for other in STEPS if other != step))
    parsed.refuse_with(FORCE, *(other for other in STEPS if other != "--first"))
    parsed.refuse_with("--dry-run", "--names", "--connect")
    if parsed.has("--dead"):
        if step not in ("--finish", "--revert"):
            raise parsed.error("--dead requires --finish or --revert")
        if parsed.expect("the <host> after --dead", optional=None)[0] in args[: args.index("--dead")]:
            raise parsed.error("the hosts must follow --dead")
    elif not step and parsed.operands and not parsed.has(FORCE):
        parsed.expect("<report>", "<ps>")
    elif step != "--connect":
        parsed.expect()
    return step


def _run_step(step: str, parsed: Arguments) -> int:
    operands, is_dry = parsed.operands, parsed.has("--dry-run")
    if (report := parsed.value("--names")) is not None:
        return from_files.add_names(read_report(Path(report)))
    if not step and operands:
        return from_files.take_over(report_text(Path(operands[0])), read_ps(Path(operands[1])), is_dry=is_dry)
    if step == "--connect":
        ensure_root()
        gateway.connect(operands)
        return 0
    ensure_root()
    protect_files()
    with _alone():
        match step:
            case "--finish":
                finish.finish(operands, is_dry=is_dry)
            case "--clean":
                leftovers.clean(is_dry=is_dry)
            case "--revert":
                revert.revert(operands, is_dry=is_dry)
            case _:
                return move.move(is_first=step == "--first", is_dry=is_dry, is_forced=parsed.has(FORCE))
    return 0


@contextlib.contextmanager
def _alone() -> Iterator[None]:
    """Keep a second `weave import` on this host out, and wait for what a killed one has started. Raises: Failure."""
    runtime_directory().mkdir(parents=True, exist_ok=True, mode=0o700)
    with (runtime_directory() / "import.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise Failure("another 'weave import' is running on this host; wait for it") from error
        if why := wait_until_empty(_orphaned_launch, READY_TIMEOUT_S):
            raise Failure(f"{why}; nothing was changed, so try again later")
        yield


def _orphaned_launch() -> str:
    return "an interrupted 'weave import' is still launching an agent" if is_launching(runtime_directory()) else ""
