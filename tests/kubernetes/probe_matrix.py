"""Probes allowed and denied traffic between the pods of a cluster without interruption, from inside their namespaces.

Each node has a client, a server and a stranger. Policies let clients reach only servers, and servers admit only
clients. Every pair is probed directly and through a service:

    client -> server      ping, UDP, and a TCP connection on which only the server sends
    stranger -> server    UDP that an ingress policy denies
    client -> stranger    UDP that an egress policy denies

The UDP probes are one-way, so a single datagram that gets through is noticed.
"""

import contextlib
import socket
import struct
import threading
import time
from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import pairwise, product
from typing import Any, NamedTuple

from datapath.netns import run_in
from tests.kubernetes.images import BOX
from tests.kubernetes.pods import Pod, pod, service
from tests.support.namespace_machine import eventually

ROLES = ("client", "server", "stranger")
PORT = 61_001
"""Above the ephemeral ports, so that the ports do not reveal which end has opened a connection."""
INTERVAL_S = 0.05
ECHO_REQUEST = struct.pack("!BBHI", 8, 0, 0xF7FF, 0)
CHUNK = bytes(3_000)
"""Larger than one segment, so that a wrong MTU or checksum offload shows."""


class Flow(NamedTuple):
    kind: str
    source: str
    target: str
    path: str


def quiet_pod(name: str, node: str, **labels: str) -> dict[str, Any]:
    """Describe a pod without kubelet's probes."""
    manifest = pod(name, node, **labels)
    manifest["spec"]["containers"] = [{"name": "web", "image": BOX}]
    return manifest


def matrix_objects(nodes: tuple[str, ...]) -> Iterator[dict[str, Any]]:
    """Describe the pods, services and policies."""
    for node, role in product(nodes, ROLES):
        name = f"{role}-{node}"
        yield (pod if role == "server" else quiet_pod)(name, node, set="matrix", role=role)
        if role != "client":
            ports = [{"name": kind.lower(), "protocol": kind, "port": PORT} for kind in ("TCP", "UDP")]
            yield service(name, {"pod": name}, ports=ports)
    for role, kind, side, other in (("server", "Ingress", "from", "client"), ("client", "Egress", "to", "server")):
        rules = [{side: [{"podSelector": {"matchLabels": {"role": other}}}]}]
        spec = {"podSelector": {"matchLabels": {"role": role}}, "policyTypes": [kind], kind.lower(): rules}
        yield {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": role}, "spec": spec}


class ProbeMatrix:
    """Probes for the duration of a `with` block, which begins once all flows behave as the policies say."""

    def __init__(self, pods: Mapping[str, Pod], services: Mapping[str, str]) -> None:
        """`services` has the address of each server's and each stranger's service."""
        self._pods = pods
        self._stack = contextlib.ExitStack()
        self._arrivals: dict[Flow, list[float]] = defaultdict(list)
        self._senders: list[tuple[socket.socket, bytes, str]] = []
        self._receivers: list[socket.socket] = []
        self._pings: dict[Flow, socket.socket] = {}
        self._streams: dict[Flow, tuple[socket.socket, socket.socket]] = {}
        self._stop = threading.Event()
        self.broken: dict[Flow, str] = {}
        self.allowed, self.denied = list[Flow](), list[Flow]()
        self._targets = {(name, "direct"): pod.ip for name, pod in pods.items()}
        self._targets |= {(name, "service"): address for name, address in services.items()}

    def __enter__(self) -> ProbeMatrix:
        with self._stack as stack:
            self._open_flows()
            thread = threading.Thread(target=self._run)
            thread.start()
            stack.callback(thread.join)
            stack.callback(self._stop.set)
            eventually(self._is_settled, "the policies are enforced")
            for flow in self.denied:
                self._arrivals[flow] = []
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def check(self) -> None:
        """Wait until every allowed flow works; fail if a connection has broken, or a denied datagram has arrived."""
        since_s = time.monotonic()
        with contextlib.suppress(AssertionError):
            eventually(lambda: self.broken or not self._silent(since_s))
        passed = {flow: len(self._arrivals[flow]) for flow in self.denied if self._arrivals[flow]}
        assert not passed, f"denied datagrams have arrived: {passed}"
        assert not self.broken, f"connections have broken: {self.broken}"
        assert not self._silent(since_s), f"allowed flows do not work: {self._silent(since_s)}"

    def longest_pause(self, since_s: float, node: str, *, is_involved: bool = True) -> float:
        """Return the longest gap between ping replies, among the pairs that have a pod on this node, or the others."""
        gaps = [0.0]
        for flow in self._pings:
            if (node in (self._pods[flow.source].node, self._pods[flow.target].node)) == is_involved:
                gaps += (later - earlier for earlier, later in pairwise(self._arrivals[flow][:]) if later > since_s)
        return max(gaps)

    def _silent(self, since_s: float) -> list[Flow]:
        return [flow for flow in self.allowed if self._arrivals[flow][-1:] < [since_s]]

    def _is_settled(self) -> bool:
        since_s = time.monotonic() - 1
        return not self._silent(since_s) and all(self._arrivals[flow][-1:] < [since_s] for flow in self.denied)

    def _open_flows(self) -> None:
        names = {role: [name for name in self._pods if name.startswith(role)] for role in ROLES}
        for name in (*names["server"], *names["stranger"]):
            self._receivers.append(self._socket(name, socket.SOCK_DGRAM))
            self._receivers[-1].bind(("", PORT))
        for sources, targets, flows in (
            ("client", "server", self.allowed),
            ("stranger", "server", self.denied),
            ("client", "stranger", self.denied),
        ):
            for source, target, path in product(names[sources], names[targets], ("direct", "service")):
                flows.append(Flow("udp", source, target, path))
        for target in names["server"]:
            listener = self._socket(target, socket.SOCK_STREAM)
            listener.bind(("", PORT))
            listener.listen()
            for source, path in product(names["client"], ("direct", "service")):
                flow = Flow("tcp", source, target, path)
                self._streams[flow] = self._connect(flow, listener)
            for source in names["client"]:
                ping = self._socket(source, socket.SOCK_RAW, socket.IPPROTO_ICMP)
                ping.connect((self._pods[target].ip, 0))
                self._pings[Flow("ping", source, target, "direct")] = ping
        for flow in (*self.allowed, *self.denied):
            sender = self._socket(flow.source, socket.SOCK_DGRAM)
            self._senders.append((sender, " ".join(flow).encode(), self._targets[flow.target, flow.path]))
        self.allowed += (*self._streams, *self._pings)

    def _connect(self, flow: Flow, listener: socket.socket) -> tuple[socket.socket, socket.socket]:
        """Return the client's and the server's end. A new service refuses connections at first."""
        attempts: list[socket.socket] = []

        def is_connected() -> bool:
            attempts.append(self._socket(flow.source, socket.SOCK_STREAM))
            attempts[-1].settimeout(5)
            if attempts[-1].connect_ex((self._targets[flow.target, flow.path], PORT)):
                attempts.pop().close()
            return bool(attempts)

        eventually(is_connected, str(flow))
        listener.settimeout(30)
        server, (address, _) = listener.accept()
        assert address == self._pods[flow.source].ip
        for end in (attempts[0], self._stack.enter_context(server)):
            end.setblocking(False)
        return attempts[0], server

    def _socket(self, name: str, kind: int, protocol: int = 0) -> socket.socket:
        sock = run_in(self._pods[name].namespace, lambda: socket.socket(socket.AF_INET, kind, protocol))
        sock.setblocking(False)
        return self._stack.enter_context(sock)

    def _run(self) -> None:
        while not self._stop.wait(INTERVAL_S):
            now_s = time.monotonic()
            for sock, payload, address in self._senders:
                with contextlib.suppress(OSError):
                    sock.sendto(payload, (address, PORT))
            for sock in self._receivers:
                for payload in _drain(sock):
                    self._arrivals[Flow(*payload.decode().split())].append(now_s)
            for flow, sock in self._pings.items():
                if any(packet[20] == 0 for packet in list(_drain(sock))):
                    self._arrivals[flow].append(now_s)
                with contextlib.suppress(OSError):
                    sock.send(ECHO_REQUEST)
            for flow, (client, server) in self._streams.items():
                try:
                    with contextlib.suppress(BlockingIOError):
                        server.send(CHUNK)
                    with contextlib.suppress(BlockingIOError):
                        if not client.recv(1 << 20):
                            raise ConnectionError("closed")
                        self._arrivals[flow].append(now_s)
                except OSError as error:
                    self.broken.setdefault(flow, str(error))


def _drain(sock: socket.socket) -> Iterator[bytes]:
    """Yield the waiting datagrams. An ICMP error counts as silence."""
    with contextlib.suppress(OSError):
        while True:
            yield sock.recv(2_000)
