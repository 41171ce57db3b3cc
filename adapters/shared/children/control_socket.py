"""The Unix socket through which the agent controls a helper process: the DNS server, Docker proxy or Docker plugin.

Helper processes keep running while the agent restarts or is upgraded. Each listens on a root-only socket,
`KIND-PID.sock`, in the runtime directory. A new agent connects to that socket, and either adopts the process or takes
over its listening sockets for a replacement.

This module is the helper's side, and `ControlSocket` describes the protocol. The agent's side is
`adapters/agent/children/handover.py`.
"""

import array  # noqa: F401  # `socket.send_fds` would load it during an upgrade
import contextlib
import json
import os
import select
import socket
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

SERVE, LEAVE, END = "serve", "leave", "end"
COMMANDS = (SERVE, LEAVE, END)
STARTING, SERVING, LEAVING = "starting", "serving", "leaving"
"""Process states: not yet serving clients; serving; draining."""
READY = b"ready\n"
"""Sent to the agent when the process starts serving clients. The DNS server sends its own message instead."""
ALARM, ALARM_SIZE_MAX = b"alarm ", 4096
"""Begins a line to the agent with the process's problems; see `problem_lines.py`."""
SOCKETS_MAX = 250
"""Maximum sockets in a greeting; the kernel passes at most 253. The successor opens any others itself."""
CLIENTS_MAX = 16
"""Maximum concurrent connections. There are usually one or two."""
COMMAND_SIZE_MAX = 16
BACKLOG = 16
CHECK_S = 2.0
"""How often a process checks whether its socket file still exists."""


@dataclass(frozen=True, slots=True)
class Setup:
    """The startup parameters that the agent passes to a helper process, as one command-line argument."""

    path: str
    """Path of its control socket, without `-PID.sock`."""
    identity: str
    """A digest of code and options. An agent adopts the process only if it would start one with the same digest."""
    alone_s: float
    """How long the process keeps running without an agent."""
    sockets: dict[str, int] = field(default_factory=dict)
    """The inherited file descriptors of the listening sockets, by name."""

    def to_text(self) -> str:
        """Serialise the setup for `setup_of`."""
        return json.dumps(asdict(self))

    def control_socket(self, pid: int) -> Path:
        """Return the path on which the process with this ID listens."""
        return Path(f"{self.path}-{pid}.sock")

    def inherited(self) -> dict[str, socket.socket]:
        """Return the inherited sockets, by name. Call this only once."""
        return {name: socket.socket(fileno=number) for name, number in self.sockets.items()}


def setup_of(text: str) -> Setup:
    """Parse the output of `to_text`."""
    return Setup(**json.loads(text))


def connection_of_parent() -> socket.socket:
    """Return the connection to the agent that started this process: its standard input. Call this only once."""
    connection = socket.socket(fileno=os.dup(0))
    devnull = os.open(os.devnull, os.O_RDONLY)
    # Standard input must not keep the connection open: otherwise the agent would not see when the process closes it.
    os.dup2(devnull, 0)
    os.close(devnull)
    return connection


class ControlSocket:
    """Listens for agents. It works with any event loop: call `handle` whenever `fileno` is readable.

    On each new connection, the process sends a greeting: one line of JSON, with its listening sockets attached as
    SCM_RIGHTS. The client may reply with one newline-terminated command:

        serve   The client is now the agent. The rest of the connection uses the process's own protocol.
        leave   Another process has replaced this one: stop accepting clients, drain, then exit.
        end     The host is leaving the network: exit now. The connection closes when the process has exited.

    The greeting and the commands are the same in all versions, so any version can adopt the processes of any other.
    """

    def __init__(self, setup: Setup, sockets: Callable[[], Mapping[str, socket.socket]]) -> None:
        """Start listening. `sockets` returns the process's listening sockets, by name. Raises: OSError."""
        self._setup = setup
        self._sockets = sockets
        self._path = setup.control_socket(os.getpid())
        self._listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
        self._path.unlink(missing_ok=True)
        before = os.umask(0o177)
        try:
            self._listener.bind(str(self._path))
        finally:
            os.umask(before)
        self._listener.listen(BACKLOG)
        self._file = os.open(self._path, os.O_PATH)
        """An O_PATH descriptor of the socket file: after dropping privileges, the process cannot look up the path."""
        self._poll = select.epoll()
        self._poll.register(self._listener, select.EPOLLIN)
        self._clients: dict[int, socket.socket] = {}
        self._alone_since_s: float | None = None
        self._next_check_s = 0.0
        self.state = STARTING
        """The state that is sent in greetings. The process sets it."""

    def fileno(self) -> int:
        """Return the descriptor to wait on."""
        return self._poll.fileno()

    def handle(self) -> Iterator[tuple[str, socket.socket]]:
        """Greet new clients; yield each command that has arrived, with its connection.

        After `serve`, the caller of this method owns the connection. After `end`, it stays open until the process
        exits. After `leave`, it is closed here.
        """
        for fd, _ in self._poll.poll(0):
            if fd == self._listener.fileno():
                self._greet()
                continue
            client = self._clients[fd]
            command = _read_command(client)
            self._poll.unregister(fd)
            if command != END:
                del self._clients[fd]
            if command in COMMANDS:
                yield command, client
            if command not in (SERVE, END):
                client.close()

    def is_abandoned(self, *, has_agent: bool) -> bool:
        """Return whether the process should exit because no agent uses it. Call this periodically.

        That is the case when no agent has been connected for `Setup.alone_s`, or when the socket file was deleted,
        because no agent can find the process then.
        """
        now_s = time.monotonic()
        if has_agent:
            self._alone_since_s = None
            return False
        if self.state == STARTING:
            # It serves no clients yet, so it is not needed.
            return True
        if self._alone_since_s is None:
            self._alone_since_s = now_s
        if now_s - self._alone_since_s >= self._setup.alone_s:
            return True
        if now_s < self._next_check_s:
            return False
        self._next_check_s = now_s + CHECK_S
        return not os.fstat(self._file).st_nlink

    def close(self) -> None:
        """Unlink the socket file. If this process has dropped the privileges for that, an agent does it later."""
        with contextlib.suppress(PermissionError):
            self._path.unlink(missing_ok=True)

    def _greet(self) -> None:
        with contextlib.suppress(OSError):
            # A client that has disconnected, or does not read, gets no greeting.
            client, _ = self._listener.accept()
            client.setblocking(False)
            if len(self._clients) >= CLIENTS_MAX:
                client.close()
                return
            sockets = dict(tuple(self._sockets().items())[:SOCKETS_MAX]) if self.state != LEAVING else {}
            greeting = {"identity": self._setup.identity, "state": self.state, "sockets": tuple(sockets)}
            fds = [sock.fileno() for sock in sockets.values()]
            socket.send_fds(client, [json.dumps(greeting).encode() + b"\n"], fds)
            self._poll.register(client, select.EPOLLIN)
            self._clients[client.fileno()] = client


def _read_command(client: socket.socket) -> str:
    """Read one command, which arrives in one piece; empty if the client has disconnected or sent something else."""
    try:
        # Only the command is read: the bytes after it belong to the next protocol.
        end = client.recv(COMMAND_SIZE_MAX, socket.MSG_PEEK).find(b"\n")
        return client.recv(end + 1)[:-1].decode("ascii", "replace") if end >= 0 else ""
    except OSError:
        return ""
