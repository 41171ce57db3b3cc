"""Plays seeded random traffic over real sockets, while the maps of connections overflow and the bridges forget.

What the current policy allows must arrive, what it denies must not, and no bystander may receive unicast.
"""

import contextlib
import itertools
import random
import select
import socket
import struct
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import pytest

from datapath.firewall import nftables
from datapath.netns import run_in
from tests.kernel.bpf.listed_policies import (
    BUSY_PORT,
    HIGH_PORT,
    LOW_PORT,
    NO_POLICY,
    POLICIES,
    UDP_PORT,
    Attempt,
    Listed,
    enforce,
)
from tests.kernel.bpf.small_connection_maps import CAPACITY, small_connection_maps
from tests.kernel.bystander import Bystander
from tests.kernel.datapath_world import Host, Namespace, endpoint, sh
from tests.kernel.policy_world import ONE, THREE, TWO, PolicyWorld, ipv6_of
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES
STEPS = 150
AGEING_S = 1
DENIED_S = 0.05
"""How long to wait for what must not arrive. An allowed packet has usually arrived when `send` returns."""
GROUP = "239.255.0.1"
SIZES = (100, 4_000)
"""The larger datagram needs three fragments."""
SERVICE_PREFIXES = {"IPv4 service": "10.96.1.", "IPv6 service": "fd00:96:1::"}
"""A service on host A forwards all ports to the container whose address has the same last digit."""
NO_LINGER = struct.pack("ii", 1, 0)


@dataclass(slots=True)
class Connection:
    attempt: Attempt
    client: socket.socket
    server: socket.socket
    directions: list[tuple[socket.socket, socket.socket]]
    """The sender and the receiver of each direction that is not shut down."""


class Traffic:
    """The sockets of one run. Each public method is a step, and asserts its own outcome."""

    def __init__(self, world: PolicyWorld, stack: contextlib.ExitStack, seed: int, policies: Sequence[Listed]) -> None:
        self._world, self._stack, self._random, self._policies = world, stack, random.Random(seed), policies
        self._connections: list[Connection] = []
        self._source_ports, self._serial = itertools.count(20_000), itertools.count()
        self._listeners = {
            (server, port): self._listen(server, socket.SOCK_STREAM, port)
            for server in world.containers
            for port in (LOW_PORT, HIGH_PORT, BUSY_PORT)
        }
        self.change_policy()

    def change_policy(self) -> None:
        self.policy = self._random.choice(self._policies)
        enforce(self._world, self.policy)

    def connect(self) -> None:
        self._connect(self._attempt(self._random.choice((LOW_PORT, HIGH_PORT))), next(self._source_ports))

    def use_one(self) -> None:
        if self._connections:
            self._use(self._random.choice(self._connections))

    def use_all(self) -> None:
        for connection in tuple(self._connections):
            self._use(connection)

    def half_close(self) -> None:
        connection = self._allowed_connection()
        if connection is not None and len(connection.directions) == 2:
            self._shut_down(connection)

    def reconnect_from_the_same_port(self) -> None:
        connection = self._allowed_connection()
        if connection is None:
            return
        source_port = connection.client.getsockname()[1]
        # The end that closes first would block the ports in TIME-WAIT, if it were the client.
        if len(connection.directions) == 2 and self._random.random() < 0.5:
            connection.directions.reverse()
            while connection.directions:
                self._shut_down(connection, 0)
        self._abort(connection)
        self._connect(connection.attempt, source_port)

    def send_datagram(self) -> None:
        attempt = self._attempt(UDP_PORT, "link-local", "multicast")
        data = f"{next(self._serial)}".encode().ljust(self._random.choice(SIZES))
        family, address = self._destination(attempt)
        with self._listen(attempt.server, socket.SOCK_DGRAM, UDP_PORT) as server:
            client = self._socket(attempt.client, family, socket.SOCK_DGRAM, next(self._source_ports))
            client.sendto(data, address)
            if not self._expect(server, attempt, f"a datagram of {len(data)} bytes"):
                return
            received, source = server.recvfrom(len(data))
            assert received == data
            if attempt.way.startswith("IP"):
                client.connect(address)
                server.sendto(data, source)
                self._expect(client, attempt, f"a reply of {len(data)} bytes")

    def overflow_the_maps(self) -> None:
        exchange = self._random.choice((self._query, self._call))
        _, (service, _) = self._destination(Attempt(THREE, TWO, 0, "IPv4 service"))
        self._world.containers[THREE].run(lambda: [exchange(service) for _ in range(3 * CAPACITY)])

    def let_the_bridges_forget(self) -> None:
        time.sleep(1.2 * AGEING_S)

    def _query(self, service: str) -> None:
        """Send a datagram to a closed port, whose ICMP errors are rate-limited: a refused or unanswered flow."""
        with socket.socket(type=socket.SOCK_DGRAM) as client:
            client.sendto(b"?", (service, BUSY_PORT))

    def _call(self, service: str) -> None:
        with socket.create_connection((service, BUSY_PORT), UNIT_TIMEOUT_S) as client:
            self._listeners[TWO, BUSY_PORT].accept()[0].close()
            assert client.recv(1) == b""

    def _attempt(self, port: int, *other_ways: str) -> Attempt:
        client, server = self._random.sample((ONE, TWO, THREE), 2)
        services = () if client == TWO else tuple(SERVICE_PREFIXES)
        return Attempt(client, server, port, self._random.choice(("IPv4", "IPv6", *services, *other_ways)))

    def _destination(self, attempt: Attempt) -> tuple[socket.AddressFamily, tuple[str | int, ...]]:
        number = attempt.server[-1]
        if attempt.way == "link-local":
            zone = self._world.containers[attempt.client].run(lambda: socket.if_nametoindex("ethwe"))
            # The address follows from the MAC address 02:00:00:00:02:0N (RFC 4291, appendix A).
            return socket.AF_INET6, (f"fe80::ff:fe00:20{number}", attempt.port, 0, zone)
        addresses = {way: prefix + number for way, prefix in SERVICE_PREFIXES.items()}
        addresses |= {"IPv4": attempt.server, "IPv6": ipv6_of(attempt.server), "multicast": GROUP}
        address = addresses[attempt.way]
        return socket.AF_INET6 if ":" in address else socket.AF_INET, (address, attempt.port)

    def _socket(self, container: str, family: int, kind: int, port: int) -> socket.socket:
        sock = self._stack.enter_context(
            run_in(self._world.containers[container].path, lambda: socket.socket(family, kind))
        )
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(("", port))
        sock.settimeout(UNIT_TIMEOUT_S)
        return sock

    def _listen(self, container: str, kind: int, port: int) -> socket.socket:
        """Listen on all IPv4 and IPv6 addresses, and with UDP also on `GROUP`."""
        sock = self._socket(container, socket.AF_INET6, kind, port)
        if kind == socket.SOCK_STREAM:
            sock.listen()
        else:
            membership = socket.inet_aton(GROUP) + socket.inet_aton(container)
            sock.setsockopt(socket.IPPROTO_IP, socket.IP_ADD_MEMBERSHIP, membership)
        return sock

    def _expect(self, receiver: socket.socket, attempt: Attempt, what: str) -> bool:
        """Assert that a socket becomes readable exactly if the policy allows the attempt; return whether it does."""
        is_allowed = self.policy.allows(attempt)
        poll = select.poll()
        poll.register(receiver, select.POLLIN)
        has_arrived = bool(poll.poll(1000 * (UNIT_TIMEOUT_S if is_allowed else DENIED_S)))
        assert has_arrived == is_allowed, (
            f"{what} {'passed' if has_arrived else 'was lost'}: {attempt}, {self.policy.name}"
        )
        return is_allowed

    def _connect(self, attempt: Attempt, source_port: int) -> None:
        family, address = self._destination(attempt)
        client = self._socket(attempt.client, family, socket.SOCK_STREAM, source_port)
        client.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            client.connect(address)
        listener = self._listeners[attempt.server, attempt.port]
        if not self._expect(listener, attempt, "a new connection"):
            client.close()
            return
        server = self._stack.enter_context(listener.accept()[0])
        self._connections.append(Connection(attempt, client, server, [(client, server), (server, client)]))

    def _allowed_connection(self) -> Connection | None:
        allowed = [connection for connection in self._connections if self.policy.allows(connection.attempt)]
        return self._random.choice(allowed) if allowed else None

    def _use(self, connection: Connection) -> None:
        """Send in each open direction, in random order. A denied connection is given up."""
        for sender, receiver in self._random.sample(connection.directions, len(connection.directions)):
            sender.send(b"x")
            if self._expect(receiver, connection.attempt, "data of an open connection"):
                assert receiver.recv(2) == b"x"
        if not self.policy.allows(connection.attempt):
            self._abort(connection)

    def _shut_down(self, connection: Connection, index: int | None = None) -> None:
        sender, receiver = connection.directions.pop(self._random.randrange(2) if index is None else index)
        sender.shutdown(socket.SHUT_WR)
        self._expect(receiver, connection.attempt, "a FIN")
        assert receiver.recv(1) == b""

    def _abort(self, connection: Connection) -> None:
        self._connections.remove(connection)
        for sock in (connection.client, connection.server):
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, NO_LINGER)
            sock.close()


WEIGHTS = {
    Traffic.connect: 25,
    Traffic.send_datagram: 40,
    Traffic.use_one: 8,
    Traffic.use_all: 4,
    Traffic.half_close: 5,
    Traffic.reconnect_from_the_same_port: 6,
    Traffic.change_policy: 7,
    Traffic.overflow_the_maps: 4,
    Traffic.let_the_bridges_forget: 1,
}
LAST_STEPS = (Traffic.overflow_the_maps, Traffic.let_the_bridges_forget, Traffic.use_all)


@pytest.fixture
def world() -> Iterator[PolicyWorld]:
    with small_connection_maps(), contextlib.ExitStack() as stack:
        created = PolicyWorld()
        stack.callback(created.remove)
        for host in (created.a, created.b):
            sh("ip", "-n", host.name, "link", "set", "weave", "type", "bridge", "ageing_time", str(100 * AGEING_S))
        rules = [
            f"ip daddr {SERVICE_PREFIXES['IPv4 service']}{address[-1]} dnat ip to {address}; "
            f"ip6 daddr {SERVICE_PREFIXES['IPv6 service']}{address[-1]} dnat ip6 to {ipv6_of(address)};"
            for address in created.containers
        ]
        chain = f"type nat hook prerouting priority dstnat; {' '.join(rules)}"
        created.a.run(lambda: nftables.run("-f", "-", script=f"table inet all-ports {{ chain in {{ {chain} }}\n}}\n"))
        for namespace in created.containers.values():
            eventually(lambda namespace=namespace: not namespace.sh("ip", "addr", "show", "tentative").stdout)
        yield created


def bystander_on(host: Host, number: int) -> Bystander:
    namespace = Namespace()
    host.containers.append(namespace)
    host.create(*endpoint(namespace, number, f"10.32.0.{number}/12"))
    return Bystander(namespace.path)


@pytest.mark.parametrize(
    ("seed", "policies"),
    [
        pytest.param(0, (NO_POLICY,), id="no policy", marks=pytest.mark.nightly("a further variant")),
        pytest.param(1, POLICIES, id="seed 1", marks=pytest.mark.system),
        pytest.param(2, POLICIES, id="seed 2", marks=pytest.mark.nightly("a further variant")),
    ],
)
def test_allowed_traffic_arrives_and_no_other(world: PolicyWorld, seed: int, policies: Sequence[Listed]) -> None:
    with contextlib.ExitStack() as stack:
        bystanders = [bystander_on(world.a, 4), bystander_on(world.b, 5)]
        for bystander in bystanders:
            stack.callback(bystander.close)
        traffic = Traffic(world, stack, seed, policies)
        for step in (*random.Random(seed).choices(tuple(WEIGHTS), tuple(WEIGHTS.values()), k=STEPS), *LAST_STEPS):
            step(traffic)
            assert [bystander.overheard() for bystander in bystanders] == [[], []], f"after {step.__name__}"
