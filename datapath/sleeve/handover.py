"""Transfers the tunnels of a running sleeve process to its replacement, so that an agent restart loses no frames.

The sleeve is the userspace transport between hosts. The sleeve's process, the worker, keeps forwarding after the agent
has exited. The next agent starts a new worker, which takes over directly from the old one through a root-only Unix
socket:

1. The new worker connects to the old worker (`take_over`).
2. The old worker passes its TAP device, its sockets, and the state and secret of each tunnel (`hand_over`), and exits.
3. The new worker resumes the tunnels (`restore`). Meanwhile, the kernel queues frames for a few milliseconds.

If the old worker hangs or uses a different message format, it is killed, and the agent recreates the tunnels.

After a restart, the hosts negotiate new keys. They keep the old tunnel until the new one works, and accept packets on
it for another 10 s.
"""

import contextlib
import ctypes
import os
import select
import signal
import socket
import struct
from annotationlib import type_repr
from dataclasses import dataclass, fields, replace
from hashlib import blake2b
from pathlib import Path

from core.mesh.transports.failure_detection import HEARD_FIRST
from datapath.sleeve.aead import AEGIS
from datapath.sleeve.control import (
    PACKET_MAX,
    ControlError,
    Done,
    Message,
    Place,
    SetTunnel,
    Succeed,
    Way,
    decode,
    encode,
)
from datapath.sleeve.keys import SECRET_SIZE
from datapath.sleeve.neighbour import Neighbour, WorkerActions
from datapath.sleeve.probes import packet_format
from datapath.sleeve.stall_detection import wait_while_blocked

SYS_PIDFD_SEND_SIGNAL, SYS_PIDFD_OPEN = 424, 434
"""A Python that was built against old kernel headers has no functions for these system calls."""
NAME = "sleeve.sock"
ANSWER_S = 4.0
"""The timeout for a worker to respond or to accept the next message. It must tolerate CPU starvation: on busy hosts,
all workers have stalled for 0.6 s at a time."""
END_S = 2.0
"""How long a worker may take to exit."""
FDS_MAX = 8
"""The maximum number of file descriptors per message. The largest set is the TAP, the listener and two UDP sockets."""
CHUNK_SIZE = PACKET_MAX
"""Bytes of a stream's data in one packet."""
STREAM_LEFT_MAX = 1 << 19
"""Limit on the buffered bytes of a stream in one direction; real streams have less."""
_CREDENTIALS = struct.Struct("3i")
_SO_PEERCRED = 17


def _fingerprint() -> str:
    messages = (Place, SetTunnel, Way)
    schema = [(kind.__name__, [(item.name, type_repr(item.type)) for item in fields(kind)]) for kind in messages]
    return "1/" + blake2b(repr(schema).encode(), digest_size=6).hexdigest()


FORMAT = _fingerprint()
"""Identifies the handover format. It changes automatically with the names and fields of the messages. Increment the
leading number if only their meaning changes."""


@dataclass(slots=True)
class TunnelState:
    """One tunnel, in the form in which it is handed over.

    Secrets exist only in memory and on the handover socket, never on disk.
    """

    wanted: SetTunnel
    """The agent's settings, with the current state of keys and counters."""
    secret: bytearray
    """The link secret of the session."""
    way: Way
    """The neighbour's address and the state of the path."""
    datagrams: socket.socket | None = None
    """UDP socket that is connected to the neighbour."""
    stream: socket.socket | None = None
    """TCP stream, which carries frames while no UDP gets through."""
    stream_buffers: tuple[bytes, bytes] = (b"", b"")
    """Received bytes of the stream's next record, and bytes that wait to be sent."""


@dataclass(slots=True)
class WorkerState:
    """Everything that a worker hands over."""

    place: Place
    """Name of the TAP, address and UDP port of the worker."""
    tap: int
    """Descriptor of the TAP device."""
    listener: socket.socket
    """The Unix socket to which the next worker connects."""
    unconnected: tuple[socket.socket, ...]
    """UDP sockets for datagrams from addresses that no neighbour's socket is connected to."""
    tunnels: tuple[TunnelState, ...]

    def close(self) -> None:
        """Close all descriptors."""
        os.close(self.tap)
        tunnel_sockets = (fds for tunnel in self.tunnels for fds in (tunnel.datagrams, tunnel.stream))
        for fds in (self.listener, *self.unconnected, *tunnel_sockets):
            if fds is not None:
                fds.close()


def open_listener(directory: str) -> socket.socket:
    """Return the socket to which the next worker connects. Raises: OSError."""
    path = Path(directory, NAME)
    path.unlink(missing_ok=True)
    sock = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET | socket.SOCK_NONBLOCK)
    old_umask = os.umask(0o177)
    try:
        sock.bind(str(path))
    finally:
        os.umask(old_umask)
    sock.listen(1)
    return sock


def take_over(directory: str) -> WorkerState | None:
    """Return the state of the previous worker, which then exits.

    Return None if there is none. If it hangs or uses a different message format, kill it and return None.

    The new worker imports all its modules before it calls this, to keep the pause short. The agent only starts and
    stops workers (`adapters/agent/children/handover.py`). It takes no part in the handover, so that the old worker can
    forward until the moment that the new worker is ready.
    """
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.settimeout(ANSWER_S)
        try:
            connection.connect(f"{directory}/{NAME}")
        except OSError:
            return None
        pidfd = _syscall(SYS_PIDFD_OPEN, _peer(connection)[0], 0)
        try:
            connection.send(encode(Succeed(FORMAT)))
            wait_while_blocked(connection, _peer(connection)[0])
            return _receive_state(connection)
        except OSError, ControlError:
            if pidfd >= 0 and _syscall(SYS_PIDFD_SEND_SIGNAL, pidfd, signal.SIGKILL, 0, 0) == 0:
                # The TAP device is released when the process has exited.
                select.select([pidfd], [], [], END_S)
            return None
        finally:
            if pidfd >= 0:
                os.close(pidfd)


def _syscall(*args: int) -> int:
    """Make a system call; return its result, or -1 if it fails, as it does if the process is gone."""
    return int(ctypes.CDLL(None).syscall(*map(ctypes.c_long, args)))


def accept_successor(listener: socket.socket) -> socket.socket | None:
    """Accept the connection of a worker that may take over; return None for any other client."""
    try:
        connection, _ = listener.accept()
    except OSError:
        return None
    connection.settimeout(ANSWER_S)
    with contextlib.suppress(OSError, ControlError):
        is_authorised = _peer(connection)[1] in (0, os.geteuid())
        if is_authorised and decode(memoryview(connection.recv(PACKET_MAX))) == Succeed(FORMAT):
            return connection
    connection.close()
    return None


def hand_over(connection: socket.socket, state: WorkerState) -> None:
    """Send the state to the next worker. Raises: OSError if that worker has exited, in which case this one
    continues."""
    _send(connection, state.place, state.tap, state.listener.fileno(), *(sock.fileno() for sock in state.unconnected))
    for tunnel in state.tunnels:
        _send(connection, tunnel.wanted, secret=tunnel.secret)
        _send(connection, tunnel.way, *(fds.fileno() for fds in (tunnel.datagrams, tunnel.stream) if fds is not None))
        for data in tunnel.stream_buffers:
            for at in range(0, len(data), CHUNK_SIZE):
                connection.send(data[at : at + CHUNK_SIZE])
    _send(connection, Done())


def state_of(neighbour: Neighbour, secret: bytearray, *, is_up: bool) -> TunnelState:
    """Return the state of a tunnel for the next worker; `is_up` is whether it works in both directions."""
    sending, receiving, stream = neighbour.sending, neighbour.receiving, neighbour.stream
    wanted = replace(
        neighbour.wanted, send_epoch=sending.keys.epoch, receive_epoch=receiving.keys.epoch, newest=receiving.replay.top
    )
    stream_buffers = (b"", b"") if stream is None else stream.buffers
    host, port = neighbour.endpoint.remote
    path = Way(
        host=host,
        port=port,
        is_up=is_up and not neighbour.by_stream,
        has_aes=sending.keys.aead.cipher == AEGIS,
        capacity=sending.capacity,
        seen=receiving.replay.seen,
        has_socket=neighbour.endpoint.socket is not None,
        has_stream=stream is not None,
        received=len(stream_buffers[0]),
        queued=len(stream_buffers[1]),
    )
    return TunnelState(
        wanted, secret, path, neighbour.endpoint.socket, None if stream is None else stream.connection, stream_buffers
    )


def restore(neighbour: Neighbour, path: Way, now_ms: int, worker: WorkerActions) -> None:
    """Replay the neighbour's last probes to an inherited tunnel, so that neither end notices an interruption."""
    neighbour.receiving.replay.resume(path.seen)
    flags = packet_format.HEARS | packet_format.HAS_AES * path.has_aes
    for _ in range(HEARD_FIRST):
        if path.is_up:
            neighbour.handle_message(packet_format.MESSAGE.pack(packet_format.PROBE, flags), now_ms, worker)
        if path.has_stream:
            neighbour.handle_message(
                packet_format.MESSAGE.pack(packet_format.STREAM_PROBE, flags), now_ms, worker, by_stream=True
            )
    # This tick reads the MTU from the kernel. Only then does the tunnel accept the previously confirmed size.
    neighbour.tick(now_ms, worker)
    if path.is_up:
        neighbour.handle_message(packet_format.MESSAGE.pack(packet_format.SIZE_ACK, path.capacity), now_ms, worker)


def _receive_state(connection: socket.socket) -> WorkerState:
    """Receive the previous worker's state.

    Datagram counters serve as nonces and must not be reused, so each tunnel moves to a new range of counters (the
    tunnel's next incarnation).
    """
    config, _, fds = _receive(connection)
    if not isinstance(config, Place) or len(fds) < 3:
        raise ControlError("the handover does not begin with the worker's TAP device and sockets")
    tap, listener, *unconnected = fds
    tunnels = []
    while True:
        wanted, secret, _ = _receive(connection)
        if isinstance(wanted, Done):
            break
        path, _, fds = _receive(connection)
        if (
            not isinstance(wanted, SetTunnel)
            or not isinstance(path, Way)
            or len(fds) != path.has_socket + path.has_stream
        ):
            raise ControlError("the handover has a tunnel without its path state or sockets")
        sockets = [_socket(fd) for fd in fds]
        tunnel = TunnelState(replace(wanted, incarnation=wanted.incarnation + 1), secret, path)
        tunnel.datagrams = sockets.pop(0) if path.has_socket else None
        tunnel.stream = sockets.pop(0) if path.has_stream else None
        tunnel.stream_buffers = _read(connection, path.received), _read(connection, path.queued)
        tunnels.append(tunnel)
    listening = _socket(listener)
    # Listen again, because SO_PEERCRED reports the process that last called listen() to a connecting worker.
    listening.listen(1)
    return WorkerState(config, tap, listening, tuple(map(_socket, unconnected)), tuple(tunnels))


def _send(connection: socket.socket, message: Message, *fds: int, secret: bytearray | None = None) -> None:
    packet = encode(message, bytes(SECRET_SIZE) if secret is None else bytes(secret))
    try:
        if fds:
            socket.send_fds(connection, [packet], list(fds))
        else:
            connection.send(packet)
    finally:
        packet[:] = bytes(len(packet))


def _receive(connection: socket.socket) -> tuple[Message, bytearray, list[int]]:
    data, fds, _, _ = socket.recv_fds(connection, PACKET_MAX, FDS_MAX, socket.MSG_CMSG_CLOEXEC)
    if not data:
        raise ControlError("it has ended")
    return decode(memoryview(data)), bytearray(data[:SECRET_SIZE]), fds


def _socket(fd: int) -> socket.socket:
    sock = socket.socket(fileno=fd)
    # The descriptor is non-blocking already, but Python does not know that, and would make a duplicate blocking.
    sock.setblocking(False)
    return sock


def _read(connection: socket.socket, size: int) -> bytes:
    if not 0 <= size <= STREAM_LEFT_MAX:
        raise ControlError(f"{size} bytes of a stream")
    data = bytearray()
    while len(data) < size:
        chunk = connection.recv(CHUNK_SIZE)
        if not chunk:
            raise ControlError("it has ended")
        data += chunk
    return bytes(data)


def _peer(connection: socket.socket) -> tuple[int, int]:
    """Return the process ID and user of the other end."""
    pid, user, _ = _CREDENTIALS.unpack(connection.getsockopt(socket.SOL_SOCKET, _SO_PEERCRED, _CREDENTIALS.size))
    return pid, user
