"""A two-host test network for the eBPF programs that enforce network policy, without an agent.

Host A has the containers 10.32.0.1 and 10.32.0.3, and host B has 10.32.0.2. `out` and `far` are external machines
behind A. Their traffic is not masqueraded, so servers see the real client address. On both hosts, a container's policy
class (its numeric identity) is the last octet of its address.

The container on B reaches A's address `front` through B's IP stack, which masquerades, as when a pod connects to
another node.
"""

from __future__ import annotations

import functools
import socket
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import TypeVar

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
from tests.kernel.services_world import GATE, GATE_SIX, RANGE, WAIT_S, World, said

T = TypeVar("T")
ONE, TWO, THREE = "10.32.0.1", "10.32.0.2", "10.32.0.3"
FAR = "198.18.3.2"
"""The address of the external machine `far`."""
SERVICES = {address: Service(n, address) for n, address in enumerate((ONE, TWO, THREE, FAR), 1)}
RANGE_SIX = "fd00:32::/64"
GATE_OF_B = "10.32.0.8"
PORTS = (8000, 8001)
TCP, UDP = 6, 17
PROTOCOLS = ("tcp", "udp")
BROADCAST_PORT = 8100
NOBODY = SetId(7)
"""A policy set without rules, which denies all traffic."""
Call = tuple[Namespace, str, int, str]
"""A connection attempt: the client's namespace, and the destination address, port and protocol."""


def six(address: str) -> str:
    """Return the IPv6 address of a container."""
    return f"fd00:32::{address[-1]}"


SERVICES |= {six(each): Service(SERVICES[each].number, six(each)) for each in (ONE, TWO, THREE)}
"""The services on host A, keyed by endpoint address."""


def rule(set_id: int, class_id: int, protocol: int = ANY_PROTOCOL, port: int = 0, bits: int = 0) -> PolicyRule:
    """Return a rule that allows traffic for a class. Without a protocol, it allows all traffic."""
    return PolicyRule(SetId(set_id), ClassId(class_id), protocol, port, bits, is_allowed=True)


def at_once(actions: Iterable[Callable[[], T]]) -> list[T]:
    """Run the actions concurrently, because each denied connection waits for a timeout."""
    each = list(actions)
    with ThreadPoolExecutor(max(len(each), 1)) as pool:
        return [done.result() for done in [pool.submit(action) for action in each]]


class PolicyWorld(World):
    """Containers with servers on `PORTS`, and helpers that apply policies to them."""

    def __init__(self) -> None:
        super().__init__()
        self.a.execute(Verb.REMOVE, self.edge)
        self.tables: dict[Host, dict[object, PolicyEntry]] = {self.a: {}, self.b: {}}
        self.gates: dict[Host, EgressFirewall] = {}
        for address, place in self.containers.items():
            sh("ip", "-n", place.name, "route", "add", "default", "via", GATE)
            sh("ip", "-n", place.name, "-6", "route", "add", "default", "via", GATE_SIX)
            self._serve_all(place, address, six(address))
        for place, gate, own in ((self.out, self.door, self.client), (self.far, self.back_door, self.server)):
            sh("ip", "-n", place.name, "route", "add", RANGE, "via", gate)
            self._serve_all(place, own)
        self._serve_all(self.a, GATE)
        self._lead_to_front()
        for is_ipv6 in (False, True):
            script = by_nftables(tuple(each for each in SERVICES.values() if each.is_ipv6 == is_ipv6))
            self.a.run(lambda text=script: nftables.run("-f", "-", script=text))

    def _lead_to_front(self) -> None:
        self.b.create(BridgeAddress("weave", f"{GATE_OF_B}/12"))
        assert self.b.sh("sysctl", "-qw", "net.ipv4.ip_forward=1").returncode == 0
        chain = "type nat hook postrouting priority srcnat; oifname to1 masquerade;"
        self.b.run(lambda: nftables.run("-f", "-", script=f"table ip outward {{ chain postrouting {{ {chain} }}\n}}\n"))
        sh("ip", "-n", self.containers[TWO].name, "route", "add", self.front, "via", GATE_OF_B)

    def _serve_all(self, place: Namespace, *addresses: str) -> None:
        for address in addresses:
            for port in PORTS:
                for protocol in PROTOCOLS:
                    self.serve(place, address, port, protocol)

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
        known = tuple(
            AddressClass(form(each), ClassId(int(each[-1]))) for each in self.containers for form in (str, six)
        )
        wanted: dict[object, PolicyEntry] = {item.key: item for item in (*entries, *known)}
        for host, before in self.tables.items():
            removed = tuple(item for key, item in before.items() if key not in wanted)
            self.do(host, PolicyChange(tuple(wanted.values()), ()))
            for address in self.containers:
                if self.host_of(address) is host:
                    self.do(host, self.port(address, *sets.get(address, (NO_SET, NO_SET))))
            self.do(host, PolicyChange((), removed))
            self.tables[host] = wanted
            self._set_gate(host, sets, outside or {})

    def _set_gate(
        self, host: Host, sets: Mapping[str, tuple[int, int]], outside: Mapping[int, tuple[EgressRule, ...]]
    ) -> None:
        senders = {form(each): SetId(out_of) for each, (_, out_of) in sets.items() if out_of for form in (str, six)}
        sources = tuple(sorted((own, each) for own, each in senders.items() if (own[-1] == "2") == (host is self.b)))
        rules = tuple(EgressRules(each, outside.get(each, ())) for each in sorted({each for _, each in sources}))
        gate = self.gates[host] = EgressFirewall((RANGE, RANGE_SIX), sources, rules)
        if sources:
            self.do(host, gate)
        else:
            host.execute(Verb.REMOVE, gate)

    def port(self, address: str, into: int = NO_SET, out_of: int = NO_SET) -> PolicyPort:
        """Return the kernel object that binds policy sets to a container's interface."""
        container, outer = self.containers[address].name, f"vethwepl{int(address[-1]):07x}"
        return PolicyPort(container, "ethwe", outer, SetId(into), SetId(out_of), (address, six(address)))

    def lift(self) -> None:
        """Remove all policies, as if there had never been any."""
        self.enforce({})
        for address in self.containers:
            self.host_of(address).execute(Verb.REMOVE, self.port(address))

    def upgrade(self, host: Host) -> None:
        """Replace a host's driver with a new one, which reapplies the devices and veth pairs."""
        host.restart()
        own = [each for each in self.containers if self.host_of(each) is host]
        pairs = (endpoint(self.containers[each], int(each[-1]), f"{each}/12")[0] for each in own)
        host.create(*devices(host.number), *pairs)

    def do(self, host: Host, item: KernelObject) -> None:
        """Create or change an object."""
        assert host.execute(Verb.CHANGE, item) in (Done(), Unchanged()), item

    def answered(self, calls: Iterable[Call]) -> list[str]:
        """Connect concurrently, and return the source address that each server sees, or "" for no response."""
        return at_once((lambda call=call: self.ask(*call)[1]) for call in calls)

    def send_big(self, place: Namespace, address: str, size: int) -> int:
        """Send a datagram that needs fragmentation, and return the size of the response."""
        with self.open(place, address, PORTS[0], "udp") as call:
            call.send(b"x" * size)
            try:
                return len(call.recv(2 * size))
            except OSError:
                return 0

    def pings(self, place: Namespace, address: str, *options: str) -> bool:
        """Return whether an address responds to a ping."""
        return place.sh("ping", "-c1", "-W1", *options, address).returncode == 0

    def is_refused(self, place: Namespace, address: str) -> bool:
        """Return whether a container receives ICMP port unreachable for a closed UDP port."""
        with self.open(place, address, 9, "udp") as call:
            call.send(b"x")
            try:
                call.recv(1)
            except ConnectionRefusedError:
                return True
            except OSError:
                return False
        return False

    def broadcast_from(self, address: str) -> dict[str, bool]:
        """Send a broadcast, and return for each other container whether it received it."""
        others = {each: place for each, place in self.containers.items() if each != address}
        ears = {each: run_in(place.path, _listen) for each, place in others.items()}
        with run_in(self.containers[address].path, lambda: socket.socket(socket.AF_INET, socket.SOCK_DGRAM)) as call:
            call.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            call.sendto(b"all", ("10.47.255.255", BROADCAST_PORT))
        return dict(zip(ears, at_once(functools.partial(_hears, ear) for ear in ears.values()), strict=True))


def is_answered(call: socket.socket) -> bool:
    """Return whether the other end of a connection responds."""
    try:
        return bool(said(call)[0])
    except OSError:
        return False


def _listen() -> socket.socket:
    ear = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    ear.bind(("", BROADCAST_PORT))
    ear.settimeout(WAIT_S)
    return ear


def _hears(ear: socket.socket) -> bool:
    with ear:
        try:
            return bool(ear.recv(10))
        except OSError:
            return False
