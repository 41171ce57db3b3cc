"""Starts the receiving command on the target, with the user's own `ssh` and its configuration."""

import contextlib
import os
import re
import subprocess
from collections.abc import Iterator
from typing import NamedTuple

from adapters.shared.command_line import Failure
from adapters.tools.compose.transfer.channel import Channel, Closed
from adapters.tools.compose.transfer.storage import COPY_MANUALLY

RECEIVER = "weave compose-up --receive"
DESTINATION = re.compile(r"(?!-)(?P<user>[^:/]+@)?(?:\[(?P<address>[^]]+)]|(?P<name>[^:/@[]+)):(?P<directory>.+)", re.S)
SSH_FAILED, COMMAND_NOT_FOUND = 255, 127
OPTIONS = ("-T", "-oRemoteCommand=none", "-oClearAllForwardings=yes")
"""Like `scp`, this disables the settings that the user has made for interactive sessions."""
SHOWN_LINES_MAX = 5
EXIT_S = 5
"""How long `ssh` may take to exit after the session has ended."""


class Destination(NamedTuple):
    """The value of `--send-to`."""

    host: str
    """As `ssh` takes it, possibly with a user."""
    directory: str


def parse_destination(text: str) -> Destination | None:
    """Parse `[USER@]HOST:DIRECTORY`, with an IPv6 address in brackets; None if it is invalid."""
    match = DESTINATION.fullmatch(text)
    if match is None:
        return None
    return Destination((match["user"] or "") + (match["address"] or match["name"]), match["directory"])


@contextlib.contextmanager
def connect(host: str) -> Iterator[Channel]:
    """Yield a channel to the receiver, whose standard error is ours. Raises: Failure."""
    command = ("ssh", *OPTIONS, "--", host, RECEIVER)
    try:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    except OSError as error:
        raise Failure(f"cannot run ssh: {error.strerror}; install it, or {COPY_MANUALLY}") from error
    assert process.stdin is not None
    assert process.stdout is not None
    with process:
        channel = Channel(process.stdout.fileno(), os.dup(process.stdin.fileno()), host)
        process.stdin.close()
        try:
            _exchange_greetings(channel, process)
            yield channel
        finally:
            channel.close()
            _exit_status(process)


def _exchange_greetings(channel: Channel, process: subprocess.Popen[bytes]) -> None:
    try:
        # The receiver begins, so that a login script that reads its input cannot swallow ours.
        channel.await_greeting()
    except Closed:
        reason = _why_no_receiver(channel.other, _exit_status(process))
        raise Failure("\n".join((*_printed(channel), reason))) from None
    except BaseException:
        process.terminate()
        raise
    channel.greet()


def _exit_status(process: subprocess.Popen[bytes]) -> int:
    try:
        return process.wait(EXIT_S)
    except subprocess.TimeoutExpired:
        process.kill()
        return process.wait()


def _printed(channel: Channel) -> Iterator[str]:
    """Yield the end of what the server has printed instead of a greeting, such as advice to log in as another user."""
    lines = [line for line in channel.unread.decode(errors="replace").splitlines() if line.strip()]
    for line in lines[-SHOWN_LINES_MAX:]:
        yield f"{channel.other} printed: {''.join(filter(str.isprintable, line))}"


def _why_no_receiver(host: str, status: int) -> str:
    if status == SSH_FAILED:
        return (
            f"cannot connect to {host} with ssh: fix the error above; if that host is behind NAT, see 'Reach hosts "
            "behind NAT with SSH' in docs/how-to/compose-update.md"
        )
    if status == COMMAND_NOT_FOUND:
        return f"weave was not found on {host}: install it in the PATH of SSH commands, such as in /usr/local/bin"
    return (
        f"'{RECEIVER}' has exited with status {status} on {host}: fix any error above; otherwise, its weavenet "
        f"may be too old for --send-to, so upgrade it, or {COPY_MANUALLY}"
    )
