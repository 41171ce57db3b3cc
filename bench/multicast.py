"""Benchmarks a multicast stream: its loss, its CPU cost, and what reaches a host without a subscriber.

    python -m bench.multicast    # as root

The hosts share one plain bridge. The stream runs between their containers through weavenet, and between the hosts
themselves as the baseline. On veth pairs, the kernel does the work of all hosts in the sending thread.
"""

import socket
import statistics
import struct
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import NamedTuple

from bench.size import sized
from bench.switched_hosts import SwitchedHosts, seconds_until, switched_hosts
from datapath.netns import run_in

SIZES = sized((3, 10), smallest=(3,))
ROUNDS = sized(5, smallest=1)
GROUP = ("239.255.7.7", 5402)
DATAGRAMS, DATAGRAM_BYTES, BURST, PAUSE_S = 10_000, 1_200, 10, 0.001
SO_RCVBUFFORCE, BUFFER_BYTES = 33, 64 << 20
"""Each subscriber's buffer holds the whole stream, so that only the network can lose datagrams."""
DRAIN_S = 0.2


class Stream(NamedTuple):
    """The result of one stream."""

    loss_percent: float
    cpu_us: float
    """Per datagram sent."""
    flooded: float
    """The bytes that the host without a subscriber received, relative to the payload."""


def multicast_figures() -> dict[str, float]:
    """Measure networks of each size."""
    figures = {}
    for size in SIZES:
        with switched_hosts(size) as hosts:
            _start(hosts, size)
            rounds = [(_stream(hosts, "c", "ethwe"), _stream(hosts, None, "to-switch")) for _ in range(ROUNDS)]
        for name, streams in zip(("ours", "bridge"), zip(*rounds, strict=True), strict=True):
            figures[f"multicast_{size}_{name}_loss_percent"] = statistics.mean(item.loss_percent for item in streams)
            figures[f"multicast_{size}_{name}_cpu_us"] = statistics.median(item.cpu_us for item in streams)
        figures[f"multicast_{size}_ratio"] = statistics.median(ours.cpu_us / base.cpu_us for ours, base in rounds)
        figures[f"multicast_{size}_flooded"] = statistics.median(ours.flooded for ours, _ in rounds)
    return figures


def multicast_lines(figures: dict[str, float]) -> list[str]:
    """Format the results."""
    template = (
        "multicast, {size} hosts: {ours_loss_percent:.2f} % lost, {ours_cpu_us:.1f} µs CPU per datagram ({ratio:.2f}×; "
        "plain bridge: {bridge_loss_percent:.2f} %, {bridge_cpu_us:.1f} µs); "
        "{flooded:.2f}× to a host without a subscriber"
    )
    return [
        template.format(size=size, **{key.removeprefix(f"multicast_{size}_"): value for key, value in figures.items()})
        for size in SIZES
    ]


def _start(hosts: SwitchedHosts, size: int) -> None:
    hosts.launch(size)
    hosts.await_one_network()
    for host in hosts.launched:
        hosts.lab.attach(host, "c")

    def is_full_mesh() -> bool:
        lists = (hosts.lab.run(host, "weave", "status", "connections").stdout for host in hosts.launched)
        return all(text.count(" fastdp ") == size - 1 for text in lists)

    seconds_until(is_full_mesh)


def _stream(hosts: SwitchedHosts, container: str | None, device: str) -> Stream:
    """Send from the first host to a subscriber on each other host but the last."""
    first, *subscribers, _ = (str(hosts.lab.namespace(host, container).path) for host in hosts.launched)
    with ExitStack() as stack:
        sender = stack.enter_context(run_in(first, lambda: _sender(device)))
        receivers = [stack.enter_context(run_in(path, lambda: _subscriber(device))) for path in subscribers]
        before, cpu_s, payload = _received_bytes(hosts), 0.0, bytes(DATAGRAM_BYTES)
        for _ in range(DATAGRAMS // BURST):
            begin_s = time.thread_time()
            for _ in range(BURST):
                sender.sendto(payload, GROUP)
            cpu_s += time.thread_time() - begin_s
            time.sleep(PAUSE_S)
        time.sleep(DRAIN_S)
        delivered = statistics.mean(map(_count, receivers)) / DATAGRAMS
    flooded = (_received_bytes(hosts) - before) / (DATAGRAMS * DATAGRAM_BYTES)
    return Stream((1 - delivered) * 100, cpu_s / DATAGRAMS * 1e6, flooded)


def _sender(device: str) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, device.encode())
    return sock


def _subscriber(device: str) -> socket.socket:
    sock = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
    sock.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, BUFFER_BYTES)
    sock.bind(GROUP)
    ip_mreqn = socket.inet_aton(GROUP[0]) + bytes(4) + struct.pack("i", socket.if_nametoindex(device))
    sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, ip_mreqn)
    return sock


def _count(sock: socket.socket) -> int:
    count = 0
    with suppress(BlockingIOError):
        while sock.recv(DATAGRAM_BYTES):
            count += 1
    return count


def _received_bytes(hosts: SwitchedHosts) -> int:
    """Return the bytes that the last host has received from the switch."""
    table = run_in(str(hosts.lab.namespace(hosts.launched[-1]).path), Path("/proc/thread-self/net/dev").read_text)
    return int(table.partition("to-switch:")[2].split()[0])


if __name__ == "__main__":
    print("\n".join(multicast_lines(multicast_figures())))
