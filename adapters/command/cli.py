"""The command `weave`: reads the words, runs the command, prints the result. Imports only what that command needs.

Results go to standard output, messages to standard error.
"""

from __future__ import annotations

import sys
from collections.abc import Callable

from adapters.command.common import UsageError, check_utf8, control_socket, expect_no_args, printable
from adapters.command.container_names import with_names
from adapters.shared.command_line import AGENT, Failure, ensure_root, exec_program, is_terminal, run_program, show, tell

REMOVED = (
    *("run", "start", "restart", "launch-plugin", "stop-plugin"),
    *("launch-proxy", "stop-proxy", "launch-router", "stop-router"),
)
ROOT_COMMANDS = (
    "stop",
    "reset",
    "upgrade",
    "set-password",
    "token",
    "attach",
    "detach",
    "expose",
    "hide",
    "attach-bridge",
)
"""Verbs that are of no use to others, and would say so less clearly. An agent looks at its options first."""
WITH_PASSWORD = ("launch", "agent", "upgrade", "set-password")
"""Verbs whose words may hold a password, which may be any bytes."""
OWN_HELP = ("launch", "agent", "lab", "sim")
"""Verbs that print a help text of their own, with all options."""
WITH_REMARKS = ("dns-lookup", "forget", "hide", "ps")
"""Verbs that succeed without a word when there is nothing to do, for scripts; people are told on standard error."""
WITH_VERBS = ("service", "policy", "ipam")
"""Verbs with verbs of their own."""


def main(argv: list[str] | None = None) -> int:
    """Run `weave` with these words; return the exit status."""
    return run_program(lambda: _run(list(sys.argv[1:] if argv is None else argv)))


def _run(words: list[str]) -> int:
    if words[:1] == ["--local"]:
        # Every command runs in place.
        del words[0]
    if not words:
        return _usage("", 1)
    verb, rest = ("version" if words[0] == "--version" else words[0]), words[1:]
    if verb in ("help", "--help", "-h"):
        return _help(rest)
    if verb in REMOVED:
        print(f"The 'weave {verb}' command has been removed as of Weave Net version 2.0", file=sys.stderr)
        print("Please see release notes for further information", file=sys.stderr)
        return 1
    action = _VERBS.get(verb)
    if action is None:
        return _unknown(verb)
    if verb not in OWN_HELP and ("--help" in rest[: 2 if verb in WITH_VERBS else 1] or rest == ["-h"]):
        return _help([verb])
    try:
        if verb in ROOT_COMMANDS:
            ensure_root()
        if verb not in WITH_PASSWORD:
            check_utf8(rest)
        return int(action(rest) or 0)
    except UsageError as error:
        return _usage(str(error), 1, verb)
    except Failure as error:
        tell(with_names(str(error)))
        return 1


# Verbs of other modules, and Docker.


def _verb_of_agent(verb: str, *options: str) -> Callable[[list[str]], int]:
    """Return a function that goes on as the agent's program, with none or one of these options."""

    def run(words: list[str]) -> int:
        if words not in ([], *([option] for option in options)):
            raise UsageError
        return exec_program(AGENT, (verb, *words))

    return run


def _verb_of(module: str, verb: str) -> Callable[[list[str]], int]:
    """Return a function that imports another module and runs one of its commands."""

    def run(words: list[str]) -> int:
        has_remark = verb in WITH_REMARKS or (verb == "status" and is_terminal())
        remark = _remark_on(verb, words) if has_remark else None
        # `importlib` does the same and takes time to load.
        text = __import__(f"adapters.command.{module}", fromlist=["VERBS"]).VERBS[verb](words)
        show(text)
        if remark is not None:
            tell(remark(text))
        return 0

    return run


def _agent_verb(verb: str) -> Callable[[list[str]], int]:
    """Return a function that runs a command of `agent.py`, which prints its own messages."""

    def run(words: list[str]) -> int:
        from adapters.command import agent

        return agent.VERBS[verb](words)

    return run


def _connect(words: list[str]) -> int:
    from adapters.shared.join_token import resembles_token

    if any(map(resembles_token, words)):
        # Every local user can read the targets.
        raise Failure("a token is not a peer: pass only the address after its '@', or launch with --join")
    return _verb_of("peers", "connect")(words)


def _ipam(words: list[str]) -> int:
    from adapters.command import ipam

    if words[:1] != ["gc"]:
        raise UsageError
    show(ipam.gc(words[1:]))
    return 0


def _import(words: list[str]) -> int:
    from adapters.command.migration import command

    return command.run(words)


def _env(words: list[str]) -> int:
    from adapters.command import docker_env

    if words not in ([], ["--restore"]):
        raise UsageError
    return docker_env.env(control_socket(), is_undoing=bool(words))


def _config(words: list[str]) -> int:
    from adapters.command import docker_env

    expect_no_args(words)
    return docker_env.config(control_socket())


def _lab(words: list[str]) -> int:
    from adapters.command.lab import command as lab_command

    return lab_command.main(words)


def _sim(words: list[str]) -> int:
    from sim import cli

    return cli.main(words)


def _completion(words: list[str]) -> int:
    from adapters.command import completion

    show(completion.run(words))
    return 0


# Helpers.


def _remark_on(verb: str, words: list[str]) -> Callable[[str], str]:
    from adapters.command import remarks

    return remarks.remark_on(verb, words)


def _help(words: list[str]) -> int:
    """Print what a verb does, its usage and an example; without a verb, the usage of all."""
    from adapters.command import help

    verb = words[0] if words else ""
    if verb in OWN_HELP:
        return int(_VERBS[verb](["--help"]) or 0)
    if verb and verb not in _VERBS:
        return _unknown(verb)
    print(help.help_of(verb) if verb else help.HELP, end="")
    return 0


def _unknown(verb: str) -> int:
    from adapters.shared.options.go_flags import closest

    tell(f"Unknown weave command '{printable(verb)}'")
    meant = closest(verb, _VERBS)
    print(f"Did you mean 'weave {meant}'? " if meant else "", "See 'weave help'.", sep="", file=sys.stderr)
    return 1


def _usage(text: str, status: int, verb: str = "") -> int:
    """Print what is wrong and the usage to standard error."""
    from adapters.command.help import USAGE, usage_of

    shown = usage_of(verb) if verb else USAGE
    tell((f"{text}\n{shown}" if text else shown).removesuffix("\n"))
    return status


_VERBS = {
    "launch": _agent_verb("launch"),
    "agent": _agent_verb("agent"),
    "stop": _agent_verb("stop"),
    "reset": _agent_verb("reset"),
    "upgrade": _agent_verb("upgrade"),
    "set-password": _agent_verb("set-password"),
    "token": _agent_verb("token"),
    "prime": _verb_of("peers", "prime"),
    "version": _verb_of("inspect", "version"),
    "status": _verb_of("inspect", "status"),
    "report": _verb_of("inspect", "report"),
    "ls": _verb_of("ls", "ls"),
    "ps": _verb_of("inspect", "ps"),
    "at": _verb_of("inspect", "at"),
    "why": _verb_of("inspect", "why"),
    "attach": _verb_of("attach", "attach"),
    "detach": _verb_of("attach", "detach"),
    "expose": _verb_of("attach", "expose"),
    "hide": _verb_of("attach", "hide"),
    "doctor": _verb_of_agent("doctor", "--json"),
    "dns-add": _verb_of("dns", "dns-add"),
    "dns-remove": _verb_of("dns", "dns-remove"),
    "dns-lookup": _verb_of("dns", "dns-lookup"),
    "dns-args": _verb_of("dns", "dns-args"),
    "service": _verb_of("services", "service"),
    "policy": _verb_of("policy", "policy"),
    "setup": _verb_of_agent("setup"),
    "setup-cni": _verb_of_agent("setup-cni", "--remove"),
    "setup-podman": _verb_of_agent("setup-podman", "--remove"),
    "docker-bridge-ip": _verb_of("host", "docker-bridge-ip"),
    "bridge-type": _verb_of("host", "bridge-type"),
    "attach-bridge": _verb_of("host", "attach-bridge"),
    "ipam": _ipam,
    "import": _import,
    "env": _env,
    "config": _config,
    "completion": _completion,
    "connect": _connect,
    "forget": _verb_of("peers", "forget"),
    "rmpeer": _verb_of("peers", "rmpeer"),
    "lab": _lab,
    "sim": _sim,
}


if __name__ == "__main__":
    sys.exit(main())
