"""The command line of `weave lab`, which runs a multi-host network on one machine for experiments and tests.

`file` parses the lab file, `hosts` runs the lab, and `kernel` manages its namespaces and links.
"""

from __future__ import annotations

import argparse
import os
import sys
from collections.abc import Sequence
from pathlib import Path

from adapters.command.lab import kernel
from adapters.command.lab.file import LabError, load, renamed
from adapters.command.lab.hosts import (
    COPY_NAME,
    Lab,
    command,
    environment,
    find_host,
    link_names,
    remove,
    require_root,
    set_link,
)

EXIT_ERROR = 1
# The shell's exit status for a command that is not found.
EXIT_NOT_FOUND = 127


def main(argv: Sequence[str]) -> int:
    """Run `weave lab` with these arguments; return the exit status."""
    try:
        parsed = _parser().parse_args(argv)
        # Commands run inside a lab default to that lab, but `up` uses another name only with an explicit `--lab`.
        parsed.lab = parsed.name or os.environ.get("WEAVE_LAB")
    except SystemExit as end:
        return EXIT_ERROR if end.code else 0
    try:
        return _VERBS[parsed.verb](parsed)
    except LabError as error:
        print(f"weave lab: {error}", file=sys.stderr)
        return EXIT_ERROR
    except KeyboardInterrupt:
        print("weave lab: interrupted", file=sys.stderr)
        return EXIT_ERROR


def help_text() -> str:
    """Return the text of `weave lab --help`, for the reference."""
    parser = _parser()
    parser.description = parser.epilog = None
    return parser.format_help()


def _up(parsed: argparse.Namespace) -> int:
    file, text = load(Path(parsed.file))
    Lab(renamed(file, parsed.name) if parsed.name else file, text=text).up()
    return 0


def _down(parsed: argparse.Namespace) -> int:
    arg = parsed.which
    if arg is None:
        arg = _only_lab(parsed.lab)
    elif arg.endswith(".toml") or "/" in arg:
        arg = parsed.name or load(Path(arg))[0].name
    remove(arg)
    return 0


def _exec(parsed: argparse.Namespace) -> int:
    require_root()
    namespace = find_host(_only_lab(parsed.lab), parsed.host)
    requested = parsed.command[1:] if parsed.command[:1] == ["--"] else parsed.command
    args = command(namespace, tuple(requested) or (os.environ.get("SHELL", "/bin/sh"),))
    try:
        os.execvpe(args[0], args, environment(namespace))
    except FileNotFoundError:
        print("weave lab: nsenter is not installed; on Debian: apt-get install util-linux", file=sys.stderr)
        return EXIT_NOT_FOUND


def _launch(parsed: argparse.Namespace) -> int:
    require_root()
    name = _only_lab(parsed.lab)
    find_host(name, parsed.host)
    try:
        file, _ = load(kernel.directory(name) / COPY_NAME)
    except LabError as error:
        raise LabError(f"{error}; run 'weave lab down {name}', then up again") from error
    Lab(renamed(file, name)).launch(parsed.host)
    return 0


def _cut(parsed: argparse.Namespace) -> int:
    set_link(_only_lab(parsed.lab), parsed.a, parsed.b, up=False)
    print(f"link {parsed.a} – {parsed.b} is cut")
    return 0


def _heal(parsed: argparse.Namespace) -> int:
    set_link(_only_lab(parsed.lab), parsed.a, parsed.b, up=True)
    print(f"link {parsed.a} – {parsed.b} is up again")
    return 0


def _status(parsed: argparse.Namespace) -> int:
    require_root()
    name = parsed.lab and _only_lab(parsed.lab)
    namespaces = [namespace for namespace in kernel.namespaces() if not name or namespace.lab == name]
    if not namespaces:
        print("no lab is up; start one with 'weave lab up FILE'")
    for namespace in namespaces:
        if namespace.container is None:
            state = "agent running" if kernel.processes([namespace]) else "no process"
            print(f"lab {namespace.lab}  host {namespace.host}  {state}")
            for towards, is_up in link_names(namespace).items():
                print(f"    link to {towards}  {'up' if is_up else 'CUT'}")
        else:
            print(f"    container {namespace.host}.{namespace.container}")
    return 0


def _only_lab(name: str | None) -> str:
    running = sorted({namespace.lab for namespace in kernel.namespaces()})
    if name is not None:
        if name not in running:
            raise LabError(f"no lab {name} is up; running: {', '.join(running) or 'none'}")
        return name
    if len(running) == 1:
        return running[0]
    if not running:
        raise LabError("no lab is up; start one with 'weave lab up FILE'")
    raise LabError(f"several labs are up ({', '.join(running)}); name one: weave lab --lab NAME …")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="weave lab",
        description="Run a network of several hosts on this machine: each has links to others, and an agent.",
        epilog="Example: weave lab up docs/tutorial/first-network.toml",
    )
    parser.add_argument(
        "--lab", dest="name", metavar="NAME", help="which lab, if several run; for up, its name instead of the file's"
    )
    verbs = parser.add_subparsers(dest="verb", required=True, metavar="VERB")
    up = verbs.add_parser("up", help="up FILE: start the hosts, links and containers that FILE describes")
    up.add_argument("file", metavar="FILE")
    down = verbs.add_parser("down", help="down [NAME|FILE]: remove a lab")
    down.add_argument("which", metavar="NAME|FILE", nargs="?")
    run = verbs.add_parser(
        "exec", help="exec HOST[.CONTAINER] -- CMD: run a command, or without CMD a shell, on a host or in a container"
    )
    run.add_argument("host", metavar="HOST[.CONTAINER]")
    run.add_argument("command", metavar="-- CMD …", nargs=argparse.REMAINDER)
    launch = verbs.add_parser("launch", help="launch HOST: restart a host's agent")
    launch.add_argument("host", metavar="HOST")
    for verb, text in (("cut", "cut A B: disconnect two hosts"), ("heal", "heal A B: reconnect two hosts")):
        link_parser = verbs.add_parser(verb, help=text)
        link_parser.add_argument("a", metavar="A")
        link_parser.add_argument("b", metavar="B")
    verbs.add_parser("status", help="list hosts, links and containers")
    return parser


_VERBS = {
    "up": _up,
    "down": _down,
    "exec": _exec,
    "launch": _launch,
    "cut": _cut,
    "heal": _heal,
    "status": _status,
}
