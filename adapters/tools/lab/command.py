"""The command line of `weave lab`, which runs a multi-host network on one machine for experiments and tests.

`file` parses the lab file, `hosts` runs the lab, and `kernel` manages its namespaces and links. `docker` gives
hosts their own daemons, `project` checks the directory that they copy, and `forward` makes their ports reachable.
"""

import argparse
import os
import signal
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from adapters.tools.lab import docker, kernel, project
from adapters.tools.lab.file import HOST_PATTERN, LabError, fully_linked, load, renamed
from adapters.tools.lab.hosts import (
    COPY_NAME,
    CUT,
    OFF,
    Lab,
    command,
    environment,
    find_host,
    link_names,
    marks,
    remove,
    require_power,
    require_root,
    set_link,
)
from core.defaults import HTTP_ADDRESS
lazy from adapters.tools.lab.forward import LOOPBACK, forward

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
    except (LabError, OSError) as error:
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
    first, *others = parsed.hosts
    is_file = not others and (os.path.isfile(first) or not HOST_PATTERN.fullmatch(first))
    file, text = load(Path(first)) if is_file else fully_linked(parsed.hosts)
    file = replace(file, docker=file.docker or parsed.docker or parsed.project is not None)
    directory = None if parsed.project is None else project.checked(parsed.project, is_forced=parsed.force)
    Lab(renamed(file, parsed.name) if parsed.name else file, text=text).up(directory, is_forced=parsed.force)
    return 0


def _down(parsed: argparse.Namespace) -> int:
    arg = parsed.which
    if arg is None:
        arg = _only_lab(parsed.lab, kernel.labs_with_files())
    elif arg.endswith(".toml") or "/" in arg:
        arg = parsed.name or load(Path(arg))[0].name
    remove(arg)
    return 0


def _exec(parsed: argparse.Namespace) -> int:
    require_root()
    namespace = find_host(_only_lab(parsed.lab), parsed.host)
    requested = parsed.command[1:] if parsed.command[:1] == ["--"] else parsed.command
    args = command(namespace, tuple(requested) or (os.environ.get("SHELL", "/bin/sh"),))
    # Python ignores this signal. A program that inherits that, such as ping, would outlive the reader of its output.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        os.execvpe(args[0], args, environment(namespace))
    except FileNotFoundError:
        print("weave lab: nsenter is not installed; on Debian: apt-get install util-linux", file=sys.stderr)
        return EXIT_NOT_FOUND


def _load(parsed: argparse.Namespace) -> int:
    lab = _running_lab(parsed)
    if not lab.file.docker:
        raise LabError(f"lab {lab.file.name} has no Docker; start it with 'weave lab up --docker'")
    directory = docker.project_of(lab.file.name)
    sources = parsed.images or (directory and project.images(directory))
    if not sources:
        raise LabError("the lab has no Compose project; name the images or archives to load")
    docker.load_images([lab.namespace(host.name) for host in lab.file.hosts], sources)
    return 0


def _forward(parsed: argparse.Namespace) -> int:
    require_root()
    host = find_host(_only_lab(parsed.lab), parsed.host)
    require_power(host)
    print(f"http://{LOOPBACK}:{forward(host, parsed.port, parsed.local_port)}/")
    return 0


def _launch(parsed: argparse.Namespace) -> int:
    _running_lab(parsed).launch(parsed.host)
    return 0


def _power_off(parsed: argparse.Namespace) -> int:
    _running_lab(parsed).power_off(parsed.host)
    print(f"host {parsed.host} is powered off")
    return 0


def _boot(parsed: argparse.Namespace) -> int:
    _running_lab(parsed).boot(parsed.host)
    print(f"host {parsed.host} has booted")
    return 0


def _cut_or_heal(parsed: argparse.Namespace) -> int:
    is_cut = parsed.verb == "cut"
    if parsed.b is None:
        _running_lab(parsed).set_cut(parsed.a, is_cut=is_cut)
        print(f"host {parsed.a} is {'cut off' if is_cut else 'no longer cut off'}")
    else:
        set_link(_only_lab(parsed.lab), parsed.a, parsed.b, up=not is_cut)
        print(f"link {parsed.a} – {parsed.b} is {'cut' if is_cut else 'up again'}")
    return 0


def _status(parsed: argparse.Namespace) -> int:
    require_root()
    name = parsed.lab and _only_lab(parsed.lab)
    namespaces = [namespace for namespace in kernel.namespaces() if not name or namespace.lab == name]
    if not namespaces:
        print("no lab is up; start one with 'weave lab up FILE'")
    for namespace in namespaces:
        if namespace.container is None:
            print(f"lab {namespace.lab}  host {namespace.host}  {_state(namespace)}")
            for towards, is_up in link_names(namespace).items():
                print(f"    link to {towards}  {'up' if is_up else 'CUT'}")
        else:
            print(f"    container {namespace.host}.{namespace.container}")
    return 0


def _state(host: kernel.Namespace) -> str:
    running = "running" if docker.is_used(host.lab) else "agent running"
    state = "powered off" if OFF in marks(host) else running if kernel.processes([host]) else "no process"
    return f"{state}, CUT OFF" if CUT in marks(host) else state


def _running_lab(parsed: argparse.Namespace) -> Lab:
    require_root()
    name = _only_lab(parsed.lab)
    try:
        file, _ = load(kernel.directory(name) / COPY_NAME)
    except LabError as error:
        raise LabError(f"{error}; run 'weave lab down {name}', then up again") from error
    return Lab(replace(file, name=name, docker=docker.is_used(name)))


def _only_lab(name: str | None, leftovers: Sequence[str] = ()) -> str:
    """Return the named or only lab. `leftovers` count only if they are named, or if no lab is up."""
    if name is not None and name in leftovers:
        return name
    running = sorted({namespace.lab for namespace in kernel.namespaces()} or set(leftovers))
    if name is not None:
        if name not in running:
            raise LabError(f"no lab {name} is up; running: {', '.join(running) or 'none'}")
        return name
    if len(running) == 1:
        return running[0]
    if not running:
        raise LabError("no lab is up; start one with 'weave lab up FILE'")
    raise LabError(f"several labs are up ({', '.join(running)}); name one: weave lab --lab NAME …")


def _port(text: str) -> int:
    if not text.isdecimal() or not 0 < int(text) < 1 << 16:
        raise argparse.ArgumentTypeError(f"{text!r} is not a port from 1 to 65535")
    return int(text)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="weave lab",
        description="Run a network of several hosts on this machine: each has links to others, and an agent.",
        epilog="Example: weave lab up --docker --project . vps home1 home2",
    )
    parser.add_argument(
        "--lab", dest="name", metavar="NAME", help="which lab, if several run; for up, its name instead of the file's"
    )
    verbs = parser.add_subparsers(dest="verb", required=True, metavar="VERB")
    up = verbs.add_parser(
        "up", help="up [--docker] [--project DIR] [--force] FILE|HOST...: start a lab file, or fully linked hosts"
    )
    up.add_argument("hosts", metavar="FILE|HOST", nargs="+")
    up.add_argument("--docker", action="store_true", help="give each host its own Docker daemon")
    up.add_argument(
        "--project",
        metavar="DIR",
        type=Path,
        help=f"give each host a private copy of DIR, of at most {project.SIZE_MAX_MB} MB; implies --docker",
    )
    up.add_argument("--force", action="store_true", help="let hosts with Docker write to this machine's files")
    down = verbs.add_parser("down", help="down [NAME|FILE]: remove a lab")
    down.add_argument("which", metavar="NAME|FILE", nargs="?")
    run = verbs.add_parser(
        "exec", help="exec HOST[.CONTAINER] -- CMD: run a command, or without CMD a shell, on a host or in a container"
    )
    run.add_argument("host", metavar="HOST[.CONTAINER]")
    run.add_argument("command", metavar="-- CMD …", nargs=argparse.REMAINDER)
    images = verbs.add_parser(
        "load", help="load [IMAGE|ARCHIVE...]: copy images from this machine to all hosts; by default, the project's"
    )
    images.add_argument("images", metavar="IMAGE|ARCHIVE", nargs="*")
    forward = verbs.add_parser(
        "forward", help="forward HOST [PORT [LOCAL_PORT]]: print a local URL for a host's TCP port, or for its web UI"
    )
    forward.add_argument("host", metavar="HOST")
    forward.add_argument("port", metavar="PORT", type=_port, nargs="?", default=HTTP_ADDRESS.partition(":")[2])
    forward.add_argument("local_port", metavar="LOCAL_PORT", type=_port, nargs="?", default=0)
    for verb, text in (
        ("launch", "restart a host's agent"),
        ("power-off", "cut a host's power"),
        ("boot", "start a host again; a running one loses power first"),
    ):
        verbs.add_parser(verb, help=f"{verb} HOST: {text}").add_argument("host", metavar="HOST")
    for verb, text in (
        ("cut", "silently drop all traffic of A, or take its link to B down"),
        ("heal", "undo that cut"),
    ):
        link_parser = verbs.add_parser(verb, help=f"{verb} A [B]: {text}")
        link_parser.add_argument("a", metavar="A")
        link_parser.add_argument("b", metavar="B", nargs="?")
    verbs.add_parser("status", help="list hosts, links and containers")
    return parser


_VERBS = {
    "up": _up,
    "down": _down,
    "exec": _exec,
    "launch": _launch,
    "load": _load,
    "forward": _forward,
    "power-off": _power_off,
    "boot": _boot,
    "cut": _cut_or_heal,
    "heal": _cut_or_heal,
    "status": _status,
}
