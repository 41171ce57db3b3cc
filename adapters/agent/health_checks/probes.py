"""Implements the two kinds of health check for load-balancer backends: a half-open TCP connect, and a program.

A TCP check is invisible to the listening application. The check succeeds when the SYN-ACK arrives, and then resets the
connection instead of sending the final ACK. The application therefore never accepts or logs the connection, and no
state remains at either end. HAProxy's health checks work the same way. TCP checks use epoll directly and cost about 20
µs each; an asyncio future and timer per check would cost ten times as much.

The host's administrator installs check programs in `CHECKS_DIRECTORY`, and `Checker` (`checker.py`) runs them on
threads. A service selects its program in a replicated record, which any peer can write. To keep a peer from running
arbitrary code here, the record contains only a program name, never a path, and a program runs only if root alone can
modify it.
"""

import asyncio
import codecs
import contextlib
import errno
import os
import re
import select
import signal
import socket
import stat
import struct
import subprocess
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

OPEN_MAX = 512
"""The maximum number of concurrent checks, which is reached only if hundreds of endpoints time out. The agent's open
file limit may be as low as 1,024.
"""
RESET = struct.pack("ii", 1, 0)
"""The value of SO_LINGER with which closing a socket resets the connection."""
NO_ANSWER = "no answer"

OnResult = Callable[[str], None]
"""Receives the reason why the check failed; empty if it succeeded."""
CHECKS_DIRECTORY = Path("/etc/weave/checks.d")
TIMEOUT_S = 1.0
NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,63}")
SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True, slots=True)
class _TcpCheck:
    connection: socket.socket
    deadline_s: float
    on_result: OnResult


class TcpChecks:
    """The TCP checks in progress. Used on the asyncio thread."""

    def __init__(self, timeout_s: float) -> None:
        self._timeout_s = timeout_s
        self._asyncio = asyncio.get_running_loop()
        self._epoll = select.epoll()
        self._open: dict[int, _TcpCheck] = {}
        self._asyncio.add_reader(self._epoll.fileno(), self._read)

    def start(self, address: str, port: int, on_result: OnResult) -> bool:
        """Start a check that later calls `on_result`; return False if too many sockets are open."""
        if len(self._open) >= OPEN_MAX:
            return False
        family = socket.AF_INET6 if ":" in address else socket.AF_INET
        try:
            connection = socket.socket(family, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        except OSError:
            # This host is out of sockets, which is not a failure of the endpoint.
            return False
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_QUICKACK, 0)
        code = connection.connect_ex((address, port))
        if code not in (0, errno.EINPROGRESS):
            connection.close()
            self._asyncio.call_soon(on_result, _error_text(code))
            return True
        self._open[connection.fileno()] = _TcpCheck(connection, self._asyncio.time() + self._timeout_s, on_result)
        self._epoll.register(connection.fileno(), select.EPOLLOUT)
        return True

    def expire(self) -> None:
        """Fail the checks that have timed out."""
        now_s = self._asyncio.time()
        # All have the same timeout, so the oldest ones come first.
        while self._open and (first := next(iter(self._open.values()))).deadline_s <= now_s:
            self._end(first, NO_ANSWER)

    def close(self) -> None:
        """Abort all checks without reporting results."""
        self._asyncio.remove_reader(self._epoll.fileno())
        for check in self._open.values():
            check.connection.close()
        self._open.clear()
        self._epoll.close()

    def _read(self) -> None:
        for fd, _ in self._epoll.poll(0):
            check = self._open[fd]
            code = check.connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            self._end(check, _error_text(code) if code else "")

    def _end(self, check: _TcpCheck, why: str) -> None:
        del self._open[check.connection.fileno()]
        # Closing is not enough: a child that is being forked also holds the socket, so epoll would keep reporting it.
        self._epoll.unregister(check.connection.fileno())
        check.connection.close()
        check.on_result(why)


def _error_text(code: int) -> str:
    return os.strerror(code).lower()


def run_check_program(directory: Path, name: str, address: str, port: int) -> str:
    """Run a program with an address and a port; return why the endpoint is not healthy, empty if it is.

    Blocks for `TIMEOUT_S` at most.
    """
    why = _refusal_reason(directory, name)
    if why:
        return why
    command = [str(directory / name), address, str(port)]
    devnull = subprocess.DEVNULL
    try:
        process = subprocess.Popen(
            command,
            stdin=devnull,
            stdout=devnull,
            stderr=devnull,
            env={"PATH": SEARCH_PATH},
            cwd="/",
            start_new_session=True,
        )
    except OSError as error:
        reason = _diagnose_script(directory / name) or (error.strerror or str(error)).lower()
        return f"cannot run {directory / name}: {reason}"
    try:
        status = process.wait(TIMEOUT_S)
    except subprocess.TimeoutExpired:
        # This kills the processes that it has started, too.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        return f"{name} timed out after {TIMEOUT_S:g} s"
    return (
        f"{name} exited with status {status}: {_diagnose_script(directory / name)}".removesuffix(": ") if status else ""
    )


def _diagnose_script(path: Path) -> str:
    """Diagnose a script's shebang line, for which the kernel would only report a missing file."""
    try:
        with path.open("rb") as file:
            line = file.readline(256)
    except OSError:
        return ""
    if line.startswith((codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        return "it begins with a byte order mark; save it as UTF-8 without one"
    shebang = line[2:].split() if line.startswith(b"#!") else []
    if shebang and line.endswith(b"\r\n"):
        return f"it has Windows line endings (CRLF); convert them: sed -i 's/\\r$//' {path}"
    if shebang and not os.path.exists(shebang[0]):
        return f"its interpreter {shebang[0].decode(errors='replace')} is not installed"
    return ""


def _refusal_reason(directory: Path, name: str) -> str:
    if not NAME.fullmatch(name):
        return f"{name[:64]!r} is not a valid program name"
    for path, has_expected_type, expected_type in (
        (directory, stat.S_ISDIR, "directory"),
        (directory / name, stat.S_ISREG, "regular file"),
    ):
        try:
            status = path.lstat()
        except OSError as error:
            return f"cannot find the health check {path}: {(error.strerror or str(error)).lower()}"
        if not has_expected_type(status.st_mode):
            return f"refusing to run {path}: not a {expected_type}"
        # Agents run as root, so `geteuid` differs from 0 only in tests.
        if status.st_uid not in (0, os.geteuid()) or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return f"refusing to run {path}: it must be owned by root and writable only by root"
    return ""
