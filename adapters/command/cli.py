"""The entry point of the `weave` CLI: dispatches to a command in `table.py`, and imports only its code.

Results go to standard output, and messages to standard error.
"""

import os
import sys

from adapters.command.common import (
    UsageError,
    check_utf8,
    printable,
    runtime_directory,
    without_file_marks,
)
from adapters.command.container_names import with_names
from adapters.command.table import COMMANDS, IN_AGENT, WITH_SETTINGS, Trait
from adapters.shared.command_line import (
    AGENT,
    Failure,
    end_with_reader,
    ensure_root,
    exec_program,
    is_terminal,
    print_stderr,
    run_program,
    show,
)
from core.defaults import DATA_DIRECTORY
lazy from adapters.command import help
lazy from adapters.command.arguments import Arguments
lazy from adapters.command.help import overview, usage_of
lazy from adapters.command.hints import hint_for
lazy from adapters.shared.join_token import MISPLACED, resembles_token
lazy from adapters.shared.options.go_flags import closest
lazy from adapters.tools.migration import state

REMOVED = (
    *("run", "start", "restart", "launch-plugin", "stop-plugin"),
    *("launch-proxy", "stop-proxy", "launch-router", "stop-router"),
)
EQUIVALENTS = {
    "up": "'weave launch --secure' starts a network, and 'weave compose-up' a Compose project.",
    "down": "'weave stop' stops the agent, and 'weave reset' leaves the network.",
    "join": "To join a network, run the command that 'weave token' prints on a member.",
    "ping": "'weave why CLIENT SERVER:PORT' checks the path between containers, and 'weave ls' shows all hosts.",
    "logs": "The agent logs to 'journalctl -u weave', or without systemd to /var/run/weave/weave.log.",
}
"""The hints for commands that similar tools have."""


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
    if verb not in COMMANDS:
        return _unknown(verb)
    traits = COMMANDS[verb].traits
    is_help = "--help" in rest[: 2 if Trait.SUBCOMMANDS in traits else 1] or rest == ["-h"]
    if is_help and Trait.OWN_HELP not in traits:
        return _help([verb])
    try:
        if Trait.VERBATIM not in traits:
            rest = without_file_marks(rest)
        if Trait.ROOT in traits:
            ensure_root()
        if Trait.PASSWORD not in traits:
            check_utf8(rest)
        if not traits & (Trait.PASSWORD | Trait.TOKEN):
            _refuse_tokens(rest)
        return _dispatch(verb, rest)
    except UsageError as error:
        return _usage(str(error), verb)
    except Failure as error:
        print_stderr(with_names(str(error)))
        if verb == "status":
            _hint_at_interrupted_import()
        return 1


def _dispatch(verb: str, args: list[str]) -> int:
    """Run a command's handler, and print its output and hint; return the exit status. Raises: UsageError, Failure."""
    command = COMMANDS[verb]
    if command.handler == IN_AGENT:
        parsed = Arguments(verb, args)
        parsed.expect()
        return exec_program(AGENT, (verb, *parsed.options))
    if args and args[0] in command.streams:
        end_with_reader()
    hint = None
    if Trait.HINT in command.traits or (Trait.HINT_AT_TERMINAL in command.traits and is_terminal()):
        hint = hint_for(verb, args)
    module, _, function = command.handler.partition(":")
    # `importlib` would do the same, but is slow to import.
    result: str | int = getattr(__import__(module, fromlist=[function]), function)(args)
    if isinstance(result, int):
        return result
    show(result)
    if hint is not None:
        print_stderr(hint(result))
    return 0


def _hint_at_interrupted_import() -> None:
    # Reading the state takes slow imports.
    if not os.path.exists(runtime_directory() / "import.lock") and not os.path.exists(f"{DATA_DIRECTORY}/weave-net"):
        return
    if state.is_interrupted():
        print_stderr("The migration of this host from Weave Net was interrupted; run 'weave import' to complete it.")


def _refuse_tokens(args: list[str]) -> None:
    # The first condition spares most commands the import.
    has_prefix = any("weave1" in arg.lower() or "weave2" in arg.lower() for arg in args)
    if has_prefix and any(map(resembles_token, args)):
        raise Failure(MISPLACED)


def _help(args: list[str]) -> int:
    """Print a command's summary, usage and example, or the list of commands. `--all` leaves nothing out."""
    is_complete, verb = "--all" in args, next((arg for arg in args if arg != "--all"), "")
    if verb and verb not in COMMANDS:
        return _unknown(verb)
    if verb and Trait.OWN_HELP in COMMANDS[verb].traits:
        return _dispatch(verb, ["--help", "--all"] if is_complete and verb in WITH_SETTINGS else ["--help"])
    print(help.help_of(verb) if verb else help.overview(is_complete=is_complete), end="")
    return 0


def _unknown(verb: str) -> int:
    print_stderr(f"Unknown weave command '{printable(verb)}'")
    suggestion = closest(verb, COMMANDS)
    hint = EQUIVALENTS.get(verb) or (f"Did you mean 'weave {suggestion}'?" if suggestion else "")
    print_stderr(f"{hint} See 'weave help'.".lstrip())
    return 1


def _usage(text: str, verb: str = "") -> int:
    """Print an error and a command's usage, or the list of commands, to standard error."""
    usage = usage_of(verb) if verb else overview()
    print_stderr((f"{text}\n{usage}" if text else usage).removesuffix("\n"))
    return 1


if __name__ == "__main__":
    sys.exit(main())
