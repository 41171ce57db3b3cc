"""Tests the state handover from a userspace forwarding process to its successor, and when the old process exits."""

import os
import select
import socket
import threading
from collections.abc import Callable
from pathlib import Path

from datapath.sleeve import handover
from datapath.sleeve.control import Place, SetTunnel, Succeed, Way, encode
from datapath.sleeve.handover import TunnelState, WorkerState

PLACEMENT = Place("weave-sleeve", "", 6783)
COUNT = 40
BUFFERS = b"r" * 70_000, b"q" * 200_000


def wanted(number: int) -> SetTunnel:
    return SetTunnel(
        peer=f"02:00:00:00:00:{number:02x}",
        session=f"{number:016x}",
        outbound=True,
        number=number,
        address="192.0.2.1",
        port=6783,
        is_sealed=True,
        tries_fastdp=False,
        mtu=1376,
        incarnation=number,
        send_epoch=1,
        receive_epoch=2,
        newest=3,
    )


def way(*, has_stream: bool) -> Way:
    sizes = (len(BUFFERS[0]), len(BUFFERS[1])) if has_stream else (0, 0)
    return Way("192.0.2.1", 6783, True, True, 1472, "f" * 4096, True, has_stream, *sizes)


def udp() -> socket.socket:
    return socket.socket(socket.AF_INET, socket.SOCK_DGRAM)


def state(listener: socket.socket) -> WorkerState:
    ends = socket.socketpair()
    ends[1].close()
    tunnels = [
        TunnelState(wanted(number), bytearray(bytes((number,)) * 32), way(has_stream=False), udp())
        for number in range(1, COUNT)
    ]
    last = TunnelState(wanted(COUNT), bytearray(b"z" * 32), way(has_stream=True), udp(), ends[0], BUFFERS)
    return WorkerState(PLACEMENT, os.open("/dev/null", os.O_RDWR), listener, (udp(), udp()), (*tunnels, last))


def serve(listener: socket.socket, act: Callable[[], None]) -> threading.Thread:
    """Call `act` in a thread when a client connects to the listener."""

    def run() -> None:
        assert select.select([listener], [], [], 10)[0]
        act()

    thread = threading.Thread(target=run)
    thread.start()
    return thread


def test_handover_transfers_all_tunnel_state_and_increments_incarnations(tmp_path: Path) -> None:
    listener = handover.open_listener(str(tmp_path))
    old_state = state(listener)

    def hand_over_state() -> None:
        connection = handover.accept_successor(listener)
        assert connection is not None
        with connection:
            handover.hand_over(connection, old_state)

    thread = serve(listener, hand_over_state)
    new_state = handover.take_over(str(tmp_path))
    thread.join()
    assert new_state is not None
    assert new_state.place == PLACEMENT
    assert len(new_state.unconnected) == 2
    assert [tunnel.secret for tunnel in new_state.tunnels] == [tunnel.secret for tunnel in old_state.tunnels]
    assert [tunnel.wanted.incarnation for tunnel in new_state.tunnels] == [number + 1 for number in range(1, COUNT + 1)]
    assert [tunnel.way for tunnel in new_state.tunnels] == [tunnel.way for tunnel in old_state.tunnels]
    assert new_state.tunnels[-1].stream_buffers == BUFFERS
    assert new_state.tunnels[-1].stream is not None
    # Python would make a duplicate of a blocking socket blocking too, and all duplicates share that flag.
    assert not any(tunnel.datagrams.getblocking() for tunnel in new_state.tunnels if tunnel.datagrams is not None)
    old_state.close()
    new_state.close()


def test_invalid_or_missing_handover_request_is_rejected(tmp_path: Path) -> None:
    listener = handover.open_listener(str(tmp_path))
    for data in (b"nonsense" * 9, encode(Succeed("of another time")), b""):
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
            connection.connect(str(tmp_path / handover.NAME))
            if data:
                connection.send(data)
            connection.shutdown(socket.SHUT_WR)
            assert handover.accept_successor(listener) is None
    listener.close()


def test_handover_finds_nothing_without_a_running_worker_and_its_socket_is_private(tmp_path: Path) -> None:
    assert handover.take_over(str(tmp_path)) is None
    handover.open_listener(str(tmp_path)).close()
    assert handover.take_over(str(tmp_path)) is None
    listener = handover.open_listener(str(tmp_path))
    assert (tmp_path / handover.NAME).stat().st_mode & 0o777 == 0o600
    listener.close()


def test_the_format_is_that_of_the_previous_release() -> None:
    """With another format, an upgrade kills the old worker, and frames are lost until the tunnels are recreated."""
    assert handover.FORMAT == "1/48490e1eca7d"
