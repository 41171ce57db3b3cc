"""TCP connections that a story keeps between steps."""

import errno
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from dataclasses import replace

from tests.plain_switch.observation import Exchange, Observation, Sighting, observed
from tests.plain_switch.stage import FINISH_ON_CLOSE, PAYLOAD, Binding, Connection, Stage
from tests.plain_switch.steps import Close, Connect, Shutdown, Talk

CONFIRMATION = b"!"
SIDES = ("client", "server")


def connect(stage: Stage, step: Connect) -> Exchange:
    with ExitStack() as unless_kept:
        client = unless_kept.enter_context(stage.tcp_socket(Binding(step.source, step.version, step.source_port)))
        error = client.connect_ex(stage.destination(step, step.port))
        sightings, server = [], None
        while True:
            if error == errno.EINPROGRESS:
                # An ICMP error that arrives during the call of `connect` is recorded, but does not end the attempt.
                pending = 0 if _is_ready(client, select.POLLOUT) else errno.EINPROGRESS
                error = client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) or pending
            for binding, accepted, source in _accept_all(stage):
                server = unless_kept.enter_context(accepted)
                sightings.append(Sighting(binding.end, "accepted", source))
            if server is not None and not error:
                stage.connections[step.connection] = Connection(client, server)
                unless_kept.pop_all()
            result = Sighting(step.source, errno.errorcode[error] if error else "connected")
            is_complete = error != errno.EINPROGRESS and (bool(error) or server is not None)
            yield observed((*sightings, result), is_complete=is_complete)


def talk(stage: Stage, step: Talk) -> Exchange:
    """A connection that fails to deliver is dropped, so that its retransmissions do not disturb later steps."""
    connection = stage.connections.get(step.connection)
    while connection is None:
        yield Observation(is_complete=True)
    sender, receiver = _in_order(connection, is_from_server=step.is_from_server)
    transfer = _Transfer(sender, receiver, PAYLOAD[: step.size], can_confirm=not connection.is_half_closed)
    try:
        while True:
            transfer.advance()
            sightings = [Sighting(SIDES[step.is_from_server], "confirmed")] if transfer.is_confirmed else []
            is_complete = transfer.is_confirmed or transfer.has_failed
            yield observed(sightings, is_complete=is_complete, is_under_way=0 < len(transfer.received) < step.size)
    finally:
        if not transfer.is_confirmed:
            stage.drop_connection(step.connection)


def shutdown(stage: Stage, step: Shutdown) -> Exchange:
    connection = stage.connections.get(step.connection)
    while connection is None:
        yield Observation(is_complete=True)
    first, second = _in_order(connection, is_from_server=step.is_from_server)
    stage.connections[step.connection] = replace(connection, is_half_closed=True)
    sightings = []
    try:
        if not _is_ready(first, select.POLLHUP):
            first.shutdown(socket.SHUT_WR)
        while True:
            if _is_ready(second, select.POLLRDHUP):
                sightings = [Sighting(SIDES[not step.is_from_server], "end of data")]
            yield observed(sightings, is_complete=bool(sightings))
    finally:
        if not sightings:
            stage.drop_connection(step.connection)


def close(stage: Stage, step: Close) -> Exchange:
    connection = stage.connections.pop(step.connection, None)
    while connection is None:
        yield Observation(is_complete=True)
    first, second = _in_order(connection, is_from_server=step.is_from_server)
    with first, second:
        if not step.is_reset:
            first.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, FINISH_ON_CLOSE)
        first.close()
        while not _is_ready(second, select.POLLIN):
            yield Observation()
        error = second.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        second.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, FINISH_ON_CLOSE)
    sighting = Sighting(SIDES[not step.is_from_server], errno.errorcode[error] if error else "closed")
    while True:
        yield observed([sighting], is_complete=True)


class _Transfer:
    """Data in one direction, and a confirmation in the other if it has arrived intact."""

    def __init__(self, sender: socket.socket, receiver: socket.socket, data: bytes, *, can_confirm: bool) -> None:
        self._sender, self._receiver, self._data = sender, receiver, data
        self._can_confirm = can_confirm
        self._unsent = memoryview(data)
        self.received = b""
        self.is_confirmed = self.has_failed = False

    def advance(self) -> None:
        """Do all that is possible without waiting."""
        try:
            while self._move_data():
                pass
            with suppress(BlockingIOError):
                self.is_confirmed = self.is_confirmed or self._sender.recv(1) == CONFIRMATION
        except ConnectionError, TimeoutError:
            self.has_failed = True

    def _move_data(self) -> bool:
        with suppress(BlockingIOError):
            if self._unsent:
                self._unsent = self._unsent[self._sender.send(self._unsent) :]
        if not _is_ready(self._receiver, select.POLLIN):
            return False
        chunk = self._receiver.recv(len(PAYLOAD))
        self.received += chunk
        if chunk and self.received == self._data:
            if self._can_confirm:
                self._receiver.send(CONFIRMATION)
            else:
                self.is_confirmed = True
        return bool(chunk)


def _in_order(connection: Connection, *, is_from_server: bool) -> tuple[socket.socket, socket.socket]:
    return (connection.server, connection.client) if is_from_server else (connection.client, connection.server)


def _is_ready(sock: socket.socket, events: int) -> bool:
    poll = select.poll()
    poll.register(sock, events)
    return bool(poll.poll(0))


def _accept_all(stage: Stage) -> Iterator[tuple[Binding, socket.socket, str]]:
    for binding, listener in stage.listeners.items():
        if _is_ready(listener, select.POLLIN):
            accepted, (source, *_) = listener.accept()
            accepted.setblocking(False)
            yield binding, accepted, source
