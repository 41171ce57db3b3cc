"""The entry point of the `weave` CLI: dispatches to a command, and imports only what that command needs.

Results go to standard output, and messages to standard error.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from adapters.command.common import (
    UsageError,
    check_utf8,
    control_socket,
    expect_no_args,
    printable,
    runtime_directory,
    without_file_marks,
)
from adapters.command.container_names import with_names
from adapters.shared.command_line import (
    AGENT,
    Failure,
    ensure_root,
    exec_program,
    is_terminal,
    print_stderr,
    run_program,
    show,
)
from core.defaults import DATA_DIRECTORY

REMOVED = (
    *("run", "start", "restart", "launch-plugin", "stop-plugin"),
    *("launch-proxy", "stop-proxy", "launch-router", "stop-router"),
)
ROOT_COMMANDS = (
    "stop",
    "reset",
    "upgrade",
    "set",
    "set-password",
    "token",
    "lock",
    "unlock",
    "invite",
    "revoke",
    "attach",
    "detach",
    "expose",
    "hide",
    "attach-bridge",
)
"""Commands that require root, checked here for a clear error. `launch` and `agent` validate their options first."""
WITH_PASSWORD = ("launch", "agent", "upgrade", "set", "set-password", "invite")
"""Commands whose arguments may contain a password, which need not be UTF-8."""
WITH_TOKEN = (*WITH_PASSWORD, "lab")
"""Commands whose arguments may contain a join token. Others would pass it to the log, the status or a recording."""
VERBATIM = ("lab", "sim", "completion")
"""Commands whose arguments are file names and other programs' arguments, which are never changed."""
OWN_HELP = ("launch", "agent", "lab", "sim")
"""Commands that print their own help, with all options."""
WITH_HINTS = ("dns-lookup", "forget", "hide", "ps")
"""Commands that succeed even if there is nothing to do, as scripts expect, and add a hint on standard error."""
WITH_SUBCOMMANDS = ("service", "policy", "ipam")
"""Commands with subcommands."""


def main(argv: list[str] | None = None) -> int:
    """Run `weave` with these arguments; return the exit status."""
    return run_program(lambda: _run(list(sys.argv[1:] if argv is None else argv)))


def _run(args: list[str]) -> int:
    if args[:1] == ["--local"]:
        # Accepted for compatibility with Weave Net; every command runs locally.
        del args[0]
    if not args:
        return _usage("")
    verb, rest = ("version" if args[0] == "--version" else args[0]), args[1:]
    if verb in ("help", "--help", "-h"):
        return _help(rest)
    if verb in REMOVED:
        print(f"The 'weave {verb}' command has been removed as of Weave Net version 2.0", file=sys.stderr)
        print("Please see release notes for further information", file=sys.stderr)
        return 1
    action = _VERBS.get(verb)
    if action is None:
        return _unknown(verb)
    if verb not in OWN_HELP and ("--help" in rest[: 2 if verb in WITH_SUBCOMMANDS else 1] or rest == ["-h"]):
        return _help([verb])
    try:
        if verb not in VERBATIM:
            rest = without_file_marks(rest)
        if verb in ROOT_COMMANDS:
            ensure_root()
        if verb not in WITH_PASSWORD:
            check_utf8(rest)
        if verb not in WITH_TOKEN:
            _refuse_tokens(rest)
        return int(action(rest) or 0)
    except UsageError as error:
        return _usage(str(error), verb)
    except Failure as error:
        print_stderr(with_names(str(error)))
        if verb == "status":
            _hint_at_interrupted_import()
        return 1


# Command handlers.


def _run_in_agent(verb: str, *options: str) -> Callable[[list[str]], int]:
    """Return a handler that executes the agent's program, with at most one of these options."""

    def run(args: list[str]) -> int:
        if args not in ([], *([option] for option in options)):
            raise UsageError
        return exec_program(AGENT, (verb, *args))

    return run


def _lazy_command(module: str, verb: str) -> Callable[[list[str]], int]:
    """Return a function that imports another module and runs one of its commands."""

    def run(args: list[str]) -> int:
        has_hint = verb in WITH_HINTS or (verb == "status" and is_terminal())
        hint = _hint_for(verb, args) if has_hint else None
        # `importlib` would do the same, but is slow to import.
        text = __import__(f"adapters.command.{module}", fromlist=["VERBS"]).VERBS[verb](args)
        show(text)
        if hint is not None:
            print_stderr(hint(text))
        return 0

    return run


def _lifecycle_command(verb: str) -> Callable[[list[str]], int]:
    """Return a function that runs a command of `lifecycle.py`, which prints its own messages."""

    def run(args: list[str]) -> int:
        from adapters.command import lifecycle

        return lifecycle.VERBS[verb](args)

    return run


def _ipam(args: list[str]) -> int:
    from adapters.command import ipam

    if args[:1] != ["gc"]:
        raise UsageError
    show(ipam.gc(args[1:]))
    return 0


def _import(args: list[str]) -> int:
    from adapters.command.migration import command

    return command.run(args)


def _env(args: list[str]) -> int:
    from adapters.command import docker_env

    if args not in ([], ["--restore"]):
        raise UsageError
    return docker_env.env(control_socket(), is_undoing=bool(args))


def _config(args: list[str]) -> int:
    from adapters.command import docker_env

    expect_no_args(args)
    return docker_env.config(control_socket())


def _lab(args: list[str]) -> int:
    from adapters.command.lab import command as lab_command

    return lab_command.main(args)


def _sim(args: list[str]) -> int:
    from sim import cli

    return cli.main(args)


def _completion(args: list[str]) -> int:
    from adapters.command import completion

    show(completion.run(args))
    return 0


# Helpers.


def _hint_at_interrupted_import() -> None:
    # Reading the state takes slow imports.
    if not os.path.exists(runtime_directory() / "import.lock") and not os.path.exists(f"{DATA_DIRECTORY}/weave-net"):
        return
    from adapters.command.migration import state

    if state.is_interrupted():
        print_stderr("The migration of this host from Weave Net was interrupted; run 'weave import' to complete it.")


def _refuse_tokens(args: list[str]) -> None:
    # Most commands never need this import.
    if any("weave1" in arg.lower() or "weave2" in arg.lower() for arg in args):
        from adapters.shared.join_token import MISPLACED, resembles_token

        if any(map(resembles_token, args)):
            raise Failure(MISPLACED)


def _hint_for(verb: str, args: list[str]) -> Callable[[str], str]:
    from adapters.command import hints

    return hints.hint_for(verb, args)


def _help(args: list[str]) -> int:
    """Print a command's summary, usage and example, or the list of all commands."""
    from adapters.command import help

    verb = args[0] if args else ""
    if verb in OWN_HELP:
        return int(_VERBS[verb](["--help"]) or 0)
    if verb and verb not in _VERBS:
        return _unknown(verb)
    print(help.help_of(verb) if verb else help.overview(), end="")
    return 0


def _unknown(verb: str) -> int:
    from adapters.shared.options.go_flags import closest

    print_stderr(f"Unknown weave command '{printable(verb)}'")
    suggestion = closest(verb, _VERBS)
    print(f"Did you mean 'weave {suggestion}'? " if suggestion else "", "See 'weave help'.", sep="", file=sys.stderr)
    return 1


def _usage(text: str, verb: str = "") -> int:
    """Print an error and a command's usage, or the list of all commands, to standard error."""
    from adapters.command.help import overview, usage_of

    usage = usage_of(verb) if verb else overview()
    print_stderr((f"{text}\n{usage}" if text else usage).removesuffix("\n"))
    return 1


_VERBS = {
    "launch": _lifecycle_command("launch"),
    "agent": _lifecycle_command("agent"),
    "stop": _lifecycle_command("stop"),
    "reset": _lifecycle_command("reset"),
    "upgrade": _lifecycle_command("upgrade"),
    "set": _lifecycle_command("set"),
    "set-password": _lifecycle_command("set-password"),
    "token": _lifecycle_command("token"),
    "lock": _lazy_command("membership", "lock"),
    "unlock": _lazy_command("membership", "unlock"),
    "invite": _lifecycle_command("invite"),
    "revoke": _lazy_command("membership", "revoke"),
    "prime": _lazy_command("peers", "prime"),
    "version": _lazy_command("status", "version"),
    "status": _lazy_command("status", "status"),
    "report": _lazy_command("status", "report"),
    "ls": _lazy_command("ls", "ls"),
    "ps": _lazy_command("status", "ps"),
    "at": _lazy_command("status", "at"),
    "why": _lazy_command("status", "why"),
    "attach": _lazy_command("attach", "attach"),
    "detach": _lazy_command("attach", "detach"),
    "expose": _lazy_command("attach", "expose"),
    "hide": _lazy_command("attach", "hide"),
    "doctor": _run_in_agent("doctor", "--json"),
    "dns-add": _lazy_command("dns", "dns-add"),
    "dns-remove": _lazy_command("dns", "dns-remove"),
    "dns-lookup": _lazy_command("dns", "dns-lookup"),
    "dns-args": _lazy_command("dns", "dns-args"),
    "service": _lazy_command("services", "service"),
    "policy": _lazy_command("policy", "policy"),
    "setup": _run_in_agent("setup"),
    "setup-cni": _run_in_agent("setup-cni", "--remove"),
    "setup-podman": _run_in_agent("setup-podman", "--remove"),
    "docker-bridge-ip": _lazy_command("bridge", "docker-bridge-ip"),
    "bridge-type": _lazy_command("bridge", "bridge-type"),
    "attach-bridge": _lazy_command("bridge", "attach-bridge"),
    "ipam": _ipam,
    "import": _import,
    "env": _env,
    "config": _config,
    "completion": _completion,
    "connect": _lazy_command("peers", "connect"),
    "forget": _lazy_command("peers", "forget"),
    "rmpeer": _lazy_command("peers", "rmpeer"),
    "lab": _lab,
    "sim": _sim,
}


if __name__ == "__main__":
    sys.exit(main())
