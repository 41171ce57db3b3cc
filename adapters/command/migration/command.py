"""The entry point of `weave import`, which migrates a host from Weave Net while its containers keep running.

It parses the arguments, and runs the selected step, such as `--first`, `--finish`, `--clean` or `--revert`.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Iterator, MutableMapping
from pathlib import Path

from adapters.command.common import UsageError, runtime_directory
from adapters.command.migration import finish, from_files, gateway, leftovers, move, revert
from adapters.command.migration.checklist import FORCE
from adapters.command.migration.report_files import read_ps, read_report, report_text
from adapters.shared.command_line import Failure, ensure_root, protect_files
from adapters.shared.docker.client import DockerError
from adapters.shared.weave_net.api import RouterError
from core.defaults import PROXY_PORT, PROXY_SOCKET

STEPS = ("--first", "--finish", "--clean", "--revert", "--names", "--connect")


def run(args: list[str]) -> int:
    """Run the command; return the exit status. Raises: Failure, UsageError."""
    is_dry, is_forced = "--dry-run" in args, FORCE in args
    args = [arg for arg in args if arg not in ("--dry-run", FORCE)]
    step, operands = (args[0], args[1:]) if args and args[0] in STEPS else ("", args)
    if is_forced and (operands or step not in ("", "--first")):
        raise UsageError
    bypass_proxy(os.environ)
    try:
        return _run_step(step, operands, is_dry=is_dry, is_forced=is_forced)
    except (DockerError, RouterError, OSError) as error:
        raise Failure(f"weave import: {error}") from error


def bypass_proxy(env: MutableMapping[str, str]) -> None:
    """Undo `eval $(weave env)`: the proxy of either product stops during a migration."""
    host = env.get("DOCKER_HOST", "")
    if "ORIG_DOCKER_HOST" in env or host.endswith((f"/{PROXY_SOCKET}", f":{PROXY_PORT}")):
        env.pop("DOCKER_HOST", None)
        if original := env.pop("ORIG_DOCKER_HOST", ""):
            env["DOCKER_HOST"] = original


def _run_step(step: str, operands: list[str], *, is_dry: bool, is_forced: bool) -> int:
    is_plain = not any(arg.startswith("-") for arg in operands)
    if step == "--names" and len(operands) == 1 and not is_dry:
        return from_files.add_names(read_report(Path(operands[0])))
    if not step and len(operands) == 2 and is_plain:
        return from_files.take_over(report_text(Path(operands[0])), read_ps(Path(operands[1])), is_dry=is_dry)
    if step == "--connect" and is_plain and not is_dry:
        ensure_root()
        gateway.connect(operands)
        return 0
    dead = [arg for arg in operands if arg != "--dead"]
    has_dead = operands[:1] == ["--dead"] and bool(dead) and not any(arg.startswith("-") for arg in dead)
    if step in ("--names", "--connect") or (operands and not (has_dead and step in ("--finish", "--revert"))):
        raise UsageError
    ensure_root()
    protect_files()
    with _alone():
        match step:
            case "--finish":
                finish.finish(dead, is_dry=is_dry)
            case "--clean":
                leftovers.clean(is_dry=is_dry)
            case "--revert":
                revert.revert(dead, is_dry=is_dry)
            case _:
                return move.move(is_first=step == "--first", is_dry=is_dry, is_forced=is_forced)
    return 0


@contextlib.contextmanager
def _alone() -> Iterator[None]:
    """Keep a second `weave import` on this host out. Raises: Failure."""
    runtime_directory().mkdir(parents=True, exist_ok=True, mode=0o700)
    with (runtime_directory() / "import.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            raise Failure("another 'weave import' is running on this host; wait for it") from error
        yield
