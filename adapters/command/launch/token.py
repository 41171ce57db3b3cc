"""Join tokens on the command line: `weave launch --secure` creates one, `--join` takes one, `weave token` prints it.

A token contains the network's password, the address of a peer, and possibly an invitation. The command splits it into
these, so no agent sees a token. `adapters/shared/join_token.py` has the format.
"""

from __future__ import annotations

import os
import re
import secrets
import shlex
import socket
from collections.abc import Iterable, Iterator, Mapping, MutableMapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from adapters.shared.agent_process import JOINED as JOINED
from adapters.shared.command_line import Failure
from adapters.shared.host_network import ipv4_of
from adapters.shared.join_token import DAMAGED, FORM, Invitation, decode, encode, invitation_in, resembles_token
from adapters.shared.launch.arguments import RESUME
from adapters.shared.options.go_flags import Argument, LaunchArguments
from adapters.shared.options.settings import launch_arguments
from adapters.shared.password import (
    INVITATION_FD_OPTION,
    OLD_OPTION,
    OLD_VARIABLE,
    PasswordError,
    invitation_from_pipe,
    to_pipe,
)
from adapters.shared.password import OPTION as PASSWORD
from adapters.shared.peer_address import parse_target
from core.defaults import PORT

if TYPE_CHECKING:
    from adapters.shared.options.settings import Settings

SECURE, OPTION, VARIABLE = "--secure", "--join", "WEAVE_JOIN"
FILE_OPTIONS = {f"{option}-file": option for option in (OPTION, PASSWORD, OLD_OPTION)}
"""The options that read the value of another option from a file."""
SECRET_OPTIONS = (*FILE_OPTIONS, *FILE_OPTIONS.values())
FILE_SIZE_MAX = 16_384
ADDRESS = re.compile(
    r"(?:[\w-]+(?:\.[\w-]+)*|(?:[\w-]+\.)+[a-zA-Z][\w-]*\.|\[[\w:.%-]+\])(?::\d+)?|[0-9a-fA-F:]+", re.ASCII
)
"""An address without punctuation from the surrounding text. Only a fully qualified name may end with a dot."""
SAME_ON_ALL_HOSTS = ("port", "mtu", "ipalloc-range", "iprange", "ipalloc-default-subnet", "ipalloc-init", "dns-domain")
ANYWHERE = ((socket.AF_INET, "198.51.100.1"), (socket.AF_INET6, "2001:db8::1"))
"""Documentation addresses (RFC 5737, RFC 3849), which are reached by the default route."""
FOR_CONTAINERS = ("lo", "docker", "br-", "weave", "podman", "cni", "virbr")
"""Name prefixes of interfaces that do not connect to other hosts."""


def expanded(
    args: Sequence[str], env: MutableMapping[str, str], *, with_peer: bool, is_strict: bool = True, mark: bool = False
) -> list[str]:
    """Replace a token in the arguments or in `env` with a password and, if `with_peer`, its address.

    `is_strict` also refuses the mistakes with which version 0.6.0 started. `mark` adds `JOINED` if there is a token,
    and passes its invitation in a pipe (see `take_invitation`). Raises: Failure.
    """
    token = env.pop(VARIABLE, None)
    if FORM.fullmatch(env.get(OLD_VARIABLE, "").strip()):
        env[OLD_VARIABLE] = decode(env[OLD_VARIABLE])[0]
    explicit, rest = _take(_with_files_read(LaunchArguments.parse(args, SECRET_OPTIONS)), is_strict=is_strict)
    if explicit is None and token is not None and not token.strip():
        if is_strict:
            raise Failure(f"{VARIABLE} is empty: set it to the token, or unset it")
        token = None
    token = token if explicit is None else explicit
    if token is None:
        return rest.words
    if rest.has(PASSWORD):
        raise Failure(f"a token contains the password: leave out {PASSWORD}")
    password, address = decode(token)
    if is_strict and not ADDRESS.fullmatch(address):
        raise Failure("the address at the end of the token is invalid: remove any punctuation that was copied with it")
    is_wanted = with_peer and not rest.is_on(RESUME) and address not in launch_arguments(rest.words).peers
    marks = [JOINED] if mark else []
    if mark and (invitation := invitation_in(token)) is not None:
        os.set_inheritable(fd := to_pipe(invitation.pack()), True)
        marks[:0] = [INVITATION_FD_OPTION, str(fd)]
    return [PASSWORD, password, *marks, *([address] if is_wanted else []), *rest.words]


def take_invitation(args: list[str]) -> tuple[Invitation | None, list[str]]:
    """Return the invitation that `expanded` has passed on, if any, and the other arguments. Raises: Failure."""
    if args[:1] != [INVITATION_FD_OPTION]:
        return None, args
    try:
        return invitation_from_pipe("".join(args[1:2])), args[2:]
    except PasswordError as error:
        raise Failure(str(error)) from error


def check_peers(peers: Iterable[str]) -> None:
    """Raise Failure if a peer is the second half of a token. No host name contains an `@`."""
    if any("@" in peer for peer in peers):
        raise Failure(DAMAGED)


def new_password() -> str:
    """Return a password for `--secure`: 128 random bits."""
    return f"w.{secrets.token_urlsafe(16)}"


def token_for(settings: Settings, password: str, address: str = "", invitation: Invitation | None = None) -> str:
    """Return the token for joining this host, by default at its most likely address. Raises: Failure."""
    try:
        if address and not ADDRESS.fullmatch(address):
            raise ValueError(address)
        host, port = parse_target(address or _own_address(settings.host), settings.config.port)
    except ValueError as error:
        raise Failure("the address must be HOST[:PORT], with an IPv6 address in brackets before a port") from error
    # Without a port, the next host would assume its own.
    has_port = ":" in host or port != PORT or port != settings.config.port
    return encode(password, (f"[{host}]" if ":" in host else host) + (f":{port}" if has_port else ""), invitation)


def join_line(token: str, args: Sequence[str], env: Mapping[str, str] = os.environ) -> str:
    """Return the command for the next host, with those options of this one that must be the same on all hosts."""
    shared = {name: env.get(f"WEAVE_{name.upper()}") or None for name in ("port", "mtu")}
    for arg, following in zip(args, (*args[1:], ""), strict=False):
        name, equals, value = arg.lstrip("-").partition("=")
        if arg.startswith("-") and name in SAME_ON_ALL_HOSTS:
            shared[name] = value if equals else following
    options = (f"--{name}={value}" for name, value in shared.items() if value not in (None, "observer"))
    return shlex.join(("weave", "launch", *options, OPTION, token))


def _with_files_read(args: LaunchArguments) -> Iterator[Argument]:
    """Replace each of the `FILE_OPTIONS` with the option that it stands for. Raises: Failure."""
    for arg in args.items:
        name = FILE_OPTIONS.get(arg.name)
        yield Argument(name, (name, _read_secret(arg.name, arg.value)), takes_value=True) if name else arg


def _read_secret(option: str, path: str) -> str:
    """Return the password or token in a file, which may also hold a whole join command. Raises: Failure."""
    from adapters.command.input_files import FileError, read_text

    if not path or resembles_token(path):
        raise Failure(f"{option} needs the name of a file")
    try:
        text = read_text(Path(path), FILE_SIZE_MAX).rstrip("\n")
    except FileError as error:
        raise Failure(f"{option}: {error}") from error
    # An empty file must not turn encryption off.
    if not text.strip() or "\0" in text:
        raise Failure(f"{option}: {path} is empty, or is not a text file")
    tokens = [word for word in (word.strip("'\"") for word in text.split()) if FORM.fullmatch(word)]
    if FILE_OPTIONS[option] == OPTION and len(tokens) != 1:
        raise Failure(f"{option}: {path} must contain exactly one complete token")
    return tokens[0] if len(tokens) == 1 and FILE_OPTIONS[option] != PASSWORD else text


def _take(args: Iterable[Argument], *, is_strict: bool) -> tuple[str | None, LaunchArguments]:
    """Return the token in a command line, None if there is none, and the other arguments. Raises: Failure."""
    token, rest = None, list[Argument]()
    for arg in args:
        word = arg.words[0]
        if arg.name == OPTION:
            token = arg.value
        elif arg.name == OLD_OPTION and FORM.fullmatch(arg.value):
            rest.append(arg._replace(words=(OLD_OPTION, decode(arg.value)[0])))
        elif arg.takes_value:
            rest.append(arg)
        elif FORM.fullmatch(word.strip() if is_strict else word):
            token = word
        elif is_strict and resembles_token(word):
            # As the name of a peer, it would be sent to a DNS server and shown to all users.
            raise Failure(DAMAGED)
        else:
            rest.append(arg)
    return token, LaunchArguments(rest)


def _own_address(listening: str) -> str:
    """Return the address at which other hosts most likely reach this one."""
    if listening not in ("", "0.0.0.0", "::"):
        return listening
    routed = (_source_towards(*where) for where in ANYWHERE)
    others = (ipv4_of(name) for _, name in socket.if_nameindex() if not name.startswith(FOR_CONTAINERS))
    return next(filter(None, (*routed, *others)), socket.gethostname())


def _source_towards(family: socket.AddressFamily, address: str) -> str:
    """Return this host's source address on the route to another one; empty without a route. Nothing is sent."""
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((address, PORT))
            source = str(probe.getsockname()[0])
    except OSError:
        return ""
    return "" if source.startswith("fe80:") else source
