"""A two-host test network for the eBPF programs that enforce network policy, without an agent.

Host A has the containers 10.32.0.1 and 10.32.0.3, and host B has 10.32.0.2. `out` and `far` are external machines
behind A. Their traffic is not masqueraded, so servers see the real client address. On both hosts, a container's policy
class (its numeric identity) is the last octet of its address.

The container on B reaches A's address `underlay_ip` through B's IP stack, which masquerades, as when a pod connects to
another node.
"""

import functools
import socket
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor

from core.kernel.nat_objects import BridgeAddress
from core.kernel.objects import Done, KernelObject, Unchanged, Verb
from core.kernel.policy_objects import (
    ANY_PROTOCOL,
    NO_SET,
    AddressClass,
    ClassId,
    EgressFirewall,
    EgressRule,
    EgressRules,
    PolicyChange,
    PolicyEntry,
    PolicyPort,
    PolicyRule,
    SetId,
)
from datapath.firewall import nftables
from datapath.netns import run_in
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, sh
from tests.kernel.kube_proxy_rules import PORT as SERVICE_PORT
from tests.kernel.kube_proxy_rules import Service, by_nftables
from tests.kernel.services_world import GATEWAY, GATEWAY_IPV6, RANGE, WAIT_S, World, exchange

ONE, TWO, THREE = "10.32.0.1", "10.32.0.2", "10.32.0.3"
FAR = "198.18.3.2"
"""The address of the external machine `far`."""
SERVICES = {address: Service(n, address) for n, address in enumerate((ONE, TWO, THREE, FAR), 1)}
RANGE_IPV6 = "fd00:32::/64"
GATEWAY_B = "10.32.0.8"
PORTS = (8000, 8001)
TCP, UDP = 6, 17
PROTOCOLS = ("tcp", "udp")
BROADCAST_PORT = 8100
DENY_ALL = SetId(7)
"""A policy set without rules, which denies all traffic."""
Attempt = tuple[Namespace, str, int, str]
"""A connection attempt: the client's namespace, and the destination address, port and protocol."""


def ipv6_of(address: str) -> str:
    """Return the IPv6 address of a container."""
    return f"fd00:32::{address[-1]}"


SERVICES |= {ipv6_of(ip): Service(SERVICES[ip].number, ipv6_of(ip)) for ip in (ONE, TWO, THREE)}
"""The services on host A, keyed by endpoint address."""


def rule(set_id: int, class_id: int, protocol: int = ANY_PROTOCOL, port: int = 0, bits: int = 0) -> PolicyRule:
    """Return a rule that allows traffic for a class. Without a protocol, it allows all traffic."""
    return PolicyRule(SetId(set_id), ClassId(class_id), protocol, port, bits, is_allowed=True)


def concurrently[T](actions: Iterable[Callable[[], T]]) -> list[T]:
    """Run the actions concurrently, because each denied connection waits for a timeout."""
    pending = list(actions)
    with ThreadPoolExecutor(max(len(pending), 1)) as pool:
        return [future.result() for future in [pool.submit(action) for action in pending]]


class PolicyWorld(World):
    """Containers with servers on `PORTS`, and helpers that apply policies to them."""

    def __init__(self) -> None:
        super().__init__()
        self.a.execute(Verb.REMOVE, self.nat_rules)
        self.tables: dict[Host, dict[object, PolicyEntry]] = {self.a: {}, self.b: {}}
        self.egress_firewalls: dict[Host, EgressFirewall] = {}
        for address, namespace in self.containers.items():
            sh("ip", "-n", namespace.name, "route", "add", "default", "via", GATEWAY)
            sh("ip", "-n", namespace.name, "-6", "route", "add", "default", "via", GATEWAY_IPV6)
            self._serve_all(namespace, address, ipv6_of(address))
        for namespace, gateway, external_ip in (
            (self.out, self.ingress_ip, self.client),
            (self.far, self.egress_ip, self.server),
        ):
            sh("ip", "-n", namespace.name, "route", "add", RANGE, "via", gateway)
            self._serve_all(namespace, external_ip)
        self._serve_all(self.a, GATEWAY)
        self._route_to_underlay_ip()
        for is_ipv6 in (False, True):
            script = by_nftables(tuple(service for service in SERVICES.values() if service.is_ipv6 == is_ipv6))
            self.a.run(lambda text=script: nftables.run("-f", "-", script=text))

    def _route_to_underlay_ip(self) -> None:
        self.b.create(BridgeAddress("weave", f"{GATEWAY_B}/12"))
        assert self.b.sh("sysctl", "-qw", "net.ipv4.ip_forward=1").returncode == 0
        chain = "type nat hook postrouting priority srcnat; oifname to1 masquerade;"
        self.b.run(lambda: nftables.run("-f", "-", script=f"table ip outward {{ chain postrouting {{ {chain} }}\n}}\n"))
        sh("ip", "-n", self.containers[TWO].name, "route", "add", self.underlay_ip, "via", GATEWAY_B)

    def _serve_all(self, namespace: Namespace, *addresses: str) -> None:
        for address in addresses:
            for port in PORTS:
                for protocol in PROTOCOLS:
                    self.serve(namespace, address, port, protocol)

    def service(self, endpoint: str) -> tuple[str, int]:
        """Return the address and port of the service that forwards to an endpoint."""
        return SERVICES[endpoint].address, SERVICE_PORT

    def host_of(self, address: str) -> Host:
        """Return the host of a container."""
        return self.b if address == TWO else self.a

    def enforce(
        self,
        sets: Mapping[str, tuple[int, int]],
        *entries: PolicyEntry,
        outside: Mapping[int, tuple[EgressRule, ...]] | None = None,
    ) -> None:
        """Replace the current policies.

        `sets` maps a container to its ingress and egress policy sets; containers that it omits have no policy.
        `outside` maps a set to its egress rules for external addresses.
        """
        classes = tuple(
            AddressClass(convert(ip), ClassId(int(ip[-1]))) for ip in self.containers for convert in (str, ipv6_of)
        )
        self.enforce_tables(sets, (*entries, *classes), outside or {})

    def enforce_tables(
        self,
        sets: Mapping[str, tuple[int, int]],
        entries: Iterable[PolicyEntry],
        outside: Mapping[int, tuple[EgressRule, ...]],
    ) -> None:
        """Like `enforce`, but `entries` include the classes of the containers."""
        wanted: dict[object, PolicyEntry] = {item.key: item for item in entries}
        for host, before in self.tables.items():
            removed = tuple(item for key, item in before.items() if key not in wanted)
            self.apply(host, PolicyChange(tuple(wanted.values()), ()))
            for address in self.containers:
                if self.host_of(address) is host:
                    self.apply(host, self.port(address, *sets.get(address, (NO_SET, NO_SET))))
            self.apply(host, PolicyChange((), removed))
            self.tables[host] = wanted
            self._set_egress_firewall(host, sets, outside)

    def _set_egress_firewall(
        self, host: Host, sets: Mapping[str, tuple[int, int]], outside: Mapping[int, tuple[EgressRule, ...]]
    ) -> None:
        senders = {
            convert(ip): SetId(out_of) for ip, (_, out_of) in sets.items() if out_of for convert in (str, ipv6_of)
        }
        sources = tuple(sorted((ip, set_id) for ip, set_id in senders.items() if (ip[-1] == "2") == (host is self.b)))
        rules = tuple(
            EgressRules(set_id, outside.get(set_id, ())) for set_id in sorted({set_id for _, set_id in sources})
        )
        firewall = self.egress_firewalls[host] = EgressFirewall((RANGE, RANGE_IPV6), sources, rules)
        if sources:
            self.apply(host, firewall)
        else:
            host.execute(Verb.REMOVE, firewall)

    def port(self, address: str, into: int = NO_SET, out_of: int = NO_SET) -> PolicyPort:
        """Return the kernel object that binds policy sets to a container's interface."""
        container, outer = self.containers[address].name, f"vethwepl{int(address[-1]):07x}"
        return PolicyPort(container, "ethwe", outer, SetId(into), SetId(out_of), (address, ipv6_of(address)))

    def remove_policies(self) -> None:
        """Remove all policies, as if there had never been any."""
        self.enforce({})
        for address in self.containers:
            self.host_of(address).execute(Verb.REMOVE, self.port(address))

    def upgrade(self, host: Host) -> None:
        """Replace a host's driver with a new one, which reapplies the devices and veth pairs."""
        host.restart()
        local = [address for address in self.containers if self.host_of(address) is host]
        pairs = (endpoint(self.containers[address], int(address[-1]), f"{address}/12")[0] for address in local)
        host.create(*devices(host.number), *pairs)

    def apply(self, host: Host, item: KernelObject) -> None:
        """Create or change an object."""
        assert host.execute(Verb.CHANGE, item) in (Done(), Unchanged()), item

    def observed_sources(self, attempts: Iterable[Attempt]) -> list[str]:
        """Connect concurrently, and return the source address that each server sees, or "" for no response."""
        return concurrently((lambda attempt=attempt: self.query(*attempt)[1]) for attempt in attempts)

    def send_fragmented(self, namespace: Namespace, address: str, size: int) -> int:
        """Send a datagram that needs fragmentation, and return the size of the response."""
        with self.open(namespace, address, PORTS[0], "udp") as sock:
            sock.send(b"x" * size)
            try:
                return len(sock.recv(2 * size))
            except OSError:
                return 0

    def pings(self, namespace: Namespace, address: str, *options: str) -> bool:
        """Return whether an address responds to a ping."""
        return namespace.sh("ping", "-c1", "-W1", *options, address).returncode == 0

    def is_refused(self, namespace: Namespace, address: str) -> bool:
        """Return whether a container receives ICMP port unreachable for a closed UDP port."""
        with self.open(namespace, address, 9, "udp") as sock:
            sock.send(b"x")
            try:
                sock.recv(1)
            except ConnectionRefusedError:
                return True
            except OSError:
                return False
        return False

    def broadcast_from(self, address: str) -> dict[str, bool]:
        """Send a broadcast, and return for each other container whether it received it."""
        others = {ip: namespace for ip, namespace in self.containers.items() if ip != address}
        listeners = {ip: run_in(namespace.path, _listen) for ip, namespace in others.items()}
        with run_in(self.containers[address].path, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            sock.sendto(b"all", ("10.47.255.255", BROADCAST_PORT))
        return dict(
            zip(
                listeners,
                concurrently(functools.partial(_receives, listener) for listener in listeners.values()),
                strict=True,
            )
        )


def gets_response(sock: socket.socket) -> bool:
    """Return whether the other end of a connection responds."""
    try:
        return bool(exchange(sock)[0])
    except OSError:
        return False


def _listen() -> socket.socket:
    listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    listener.bind(("", BROADCAST_PORT))
    listener.settimeout(WAIT_S)
    return listener


def _receives(listener: socket.socket) -> bool:
    with listener:
        try:
            return bool(listener.recv(10))
        except OSError:
            return False
