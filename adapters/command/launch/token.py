"""Join tokens on the command line: `weave launch --secure` creates one, `--join` takes one, `weave token` prints it.

A token contains the network's password, the address of a peer, and possibly an invitation. The command splits it into
these, so no agent sees a token. `adapters/shared/join_token.py` has the format.
"""

import os
import re
import secrets
import shlex
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping, Sequence

from adapters.command.launch.secret_files import read_join_command, read_password
from adapters.shared.agent_process import JOINED as JOINED
from adapters.shared.command_line import Failure, sudo
from adapters.shared.host_network import ipv4_of
from adapters.shared.join_token import DAMAGED, FORM, Invitation, decode, encode, invitation_in, resembles_token
from adapters.shared.launch.arguments import RESUME
from adapters.shared.options.discovery import prefixes_in
from adapters.shared.options.go_flags import Argument, LaunchArguments
from adapters.shared.options.settings import Settings, known_options, launch_arguments
from adapters.shared.password import (
    INVITATION_FD_OPTION,
    OLD_OPTION,
    OLD_VARIABLE,
    PasswordError,
    invitation_from_pipe,
    to_pipe,
)
from adapters.shared.password import OPTION as PASSWORD
from adapters.shared.password import VARIABLE as PASSWORD_VARIABLE
from adapters.shared.password_mistakes import accent_warning
from adapters.shared.peer_address import parse_target
from core.defaults import NETWORK_RANGE, PORT

SECURE, OPTION, VARIABLE = "--secure", "--join", "WEAVE_JOIN"
FILE_OPTIONS = {f"{option}-file": option for option in (OPTION, PASSWORD, OLD_OPTION)}
"""The options that read the value of another option from a file."""
SECRET_OPTIONS = (*FILE_OPTIONS, *FILE_OPTIONS.values())
STANDARD_INPUT = "/dev/stdin"
FROM_JOIN_FILE = "--from-join-file"
"""Internal option: one option of the command in a join file. `plan.py` applies it unless it is set otherwise."""
ADDRESS = re.compile(
    r"(?:[\w-]+(?:\.[\w-]+)*|(?:[\w-]+\.)+[a-zA-Z][\w-]*\.|\[[\w:.%-]+\])(?::\d+)?|[0-9a-fA-F:]+", re.ASCII
)
"""An address without punctuation from the surrounding text. Only a fully qualified name may end with a dot."""
SHARE_LABELS, NETWORK_RANGE_OPTION = "--share-labels", "--network-range"
SAME_ON_ALL_HOSTS = (
    *("--port", "--mtu", "--ipalloc-range", "--ipalloc-default-subnet", "--ipalloc-init", "--dns-domain"),
    *(NETWORK_RANGE_OPTION, SHARE_LABELS),
)
"""The options that a join command can contain."""
OBSERVER = "--ipalloc-init=observer"
"""This mode describes one host, not the network."""
ANYWHERE = ((socket.AF_INET, "198.51.100.1"), (socket.AF_INET6, "2001:db8::1"))
"""Documentation addresses (RFC 5737, RFC 3849), which are reached by the default route."""
FOR_CONTAINERS = ("lo", "docker", "br-", "weave", "podman", "cni", "virbr")
"""Name prefixes of interfaces that do not connect to other hosts."""


def expanded(
    args: Sequence[str],
    env: MutableMapping[str, str],
    *,
    with_peer: bool,
    is_strict: bool = True,
    mark: bool = False,
    with_options: bool = False,
    warn: Callable[[str], object] = lambda _: None,
) -> list[str]:
    """Replace a token in the arguments or in `env` with a password and, if `with_peer`, its address.

    `is_strict` also refuses the mistakes that a unit survives. `mark` adds `JOINED` if there is a token,
    and passes its invitation in a pipe (see `take_invitation`). `with_options` passes on the options in a join file.
    `warn` gets the likely mistakes in passwords and files. Raises: Failure.
    """
    token = env.pop(VARIABLE, None)
    if FORM.fullmatch(env.get(OLD_VARIABLE, "").strip()):
        env[OLD_VARIABLE] = decode(env[OLD_VARIABLE])[0]
    typed = LaunchArguments.parse(args, SECRET_OPTIONS)
    _warn_of_accents(typed, env, warn)
    arguments = _with_files_read(typed, warn, with_options=with_options)
    explicit, rest = _take(arguments, is_strict=is_strict)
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
    arguments = launch_arguments(args)
    shared = {f"--{name}": env.get(f"WEAVE_{name.upper()}") or None for name in ("port", "mtu")}
    shared |= {option.name: option.value for option in arguments.options if option.name in SAME_ON_ALL_HOSTS}
    shared[SHARE_LABELS] = ",".join(prefixes_in(arguments.values(SHARE_LABELS))) or None
    if shared.get(NETWORK_RANGE_OPTION) in ("", NETWORK_RANGE):
        # The default needs no option.
        del shared[NETWORK_RANGE_OPTION]
    options = (f"{name}={value}" for name, value in shared.items() if value is not None)
    return shlex.join(("weave", "launch", *(word for word in options if word != OBSERVER), OPTION, token))


def for_pasting(line: str) -> str:
    """Return a result of `join_line` as a command that passes the token on standard input.

    `echo` is built into shells, so neither the process list nor the log of sudo shows the token.
    """
    command, _, token = line.rpartition(f" {OPTION} ")
    return f"echo {token} | {sudo()}{command} {OPTION}-file {STANDARD_INPUT}"


def _warn_of_accents(args: LaunchArguments, env: Mapping[str, str], warn: Callable[[str], object]) -> None:
    passwords = {option: args.value(option) for option in (PASSWORD, OLD_OPTION)}
    passwords |= {variable: env.get(variable) for variable in (PASSWORD_VARIABLE, OLD_VARIABLE)}
    for source, password in passwords.items():
        if warning := accent_warning(f"the password in {source}", password or ""):
            warn(warning)


def _with_files_read(args: LaunchArguments, warn: Callable[[str], object], *, with_options: bool) -> Iterator[Argument]:
    """Replace each of the `FILE_OPTIONS` with the option that it stands for. Raises: Failure."""
    for arg in args.items:
        name = FILE_OPTIONS.get(arg.name)
        if name is None:
            yield arg
            continue
        if name == OPTION:
            secret = read_join_command(arg.name, arg.value)
        else:
            secret = read_password(arg.name, arg.value, may_be_token=name == OLD_OPTION)
        if secret.warning:
            warn(secret.warning)
        yield Argument(name, (name, secret.text), takes_value=True)
        for option in secret.options if with_options else ():
            if option.name in SAME_ON_ALL_HOSTS and option.name in secret.wrapped:
                raise Failure(
                    f"{arg.name}: the value of {option.name} in {arg.value} seems to continue on the next line; join "
                    "the two lines, or put an empty line between them"
                )
            if option.name in SAME_ON_ALL_HOSTS:
                yield Argument(FROM_JOIN_FILE, (f"{FROM_JOIN_FILE}={option.name}={option.value}",))
            elif option.name not in (OPTION, f"{OPTION}-file"):
                shown = option.name if option.name in known_options() else "an unknown option"
                warn(f"{arg.name}: ignoring {shown} in {arg.value}, because a join command cannot contain it")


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
