"""What weavenet and its twin have in common: the namespaces, the underlay, and the configuration of each end.

Timers are replaced with events. Nothing sends by itself, and neighbour entries change only when a story says so.
"""

import socket
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack

from tests.plain_switch import host_rules, kernel
from tests.plain_switch.layout import (
    BEHIND_ROUTER,
    BRIDGE,
    BYSTANDERS,
    CONTAINERS,
    DEFAULT_MTU,
    ENDS,
    EXPORTS,
    EXPOSED,
    FOUNDERS,
    HOSTS,
    INTERFACE,
    KEEP_CLIENTS,
    LAN_BRIDGE,
    MAIN,
    OUTSIDE,
    RENUMBERED,
    ROUTED,
    ROUTED_MTU,
    ROUTER,
    SECOND_NUMBER,
    SERVICE_RANGE,
    SUBNETS,
    UNDERLAY,
    UNDERLAY_INTERFACE,
    VERSIONS,
    address_of,
    bystander_of,
    containers_on,
    device_of,
    original_mac,
)
from tests.plain_switch.namespace import Namespace
from tests.plain_switch.steps import Change, MarkRules, Policy, Setup
from tests.support.timeouts import TIMEOUT_S

SWITCH = "switch"
"""The namespace of the underlay's bridge."""
NO_ICMP_LIMITS = {"ipv4/icmp_ratemask": 0, "ipv6/icmp/ratemask": 255}
SYSCTLS = {
    **NO_ICMP_LIMITS,
    # A guest's socket keeps a membership for each interface that it has had.
    "ipv4/igmp_max_memberships": 200,
    "ipv4/ping_group_range": "0 0",
    "ipv4/tcp_max_tw_buckets": 0,
    "ipv4/tcp_no_metrics_save": 1,
    "ipv4/tcp_invalid_ratelimit": 0,
    "ipv6/conf/default/accept_dad": 0,
    "ipv6/conf/default/router_solicitations": 0,
    "ipv6/conf/default/keep_addr_on_down": 1,
    **{f"ipv4/conf/{scope}/rp_filter": 0 for scope in ("all", "default")},
    **{f"ipv{version}/conf/{scope}/accept_redirects": 0 for version in VERSIONS for scope in ("all", "default")},
}
FORWARDING = {"ipv4/ip_forward": 1, "ipv6/conf/all/forwarding": 1}
FOR_EVER_S = 10_000
FROZEN_NEIGHBOURS = {
    "delay_first_probe_time": FOR_EVER_S,
    "gc_stale_time": FOR_EVER_S,
    "base_reachable_time_ms": FOR_EVER_S * 1000,
    "retrans_time_ms": FOR_EVER_S * 1000,
    "locktime": FOR_EVER_S * 100,
}
FIRST_ADDRESS_OFFSET = 100
SHORT_POLL_S = 0.002
BR_STATE_FORWARDING = 3


def bridge_netfilter(*, is_on: bool) -> dict[str, int]:
    return {f"bridge/bridge-nf-call-{tables}": int(is_on) for tables in ("iptables", "ip6tables")}


def soon(condition: Callable[[], object], what: str) -> None:
    """Like `eventually`, for what takes milliseconds and happens in most stories. Raises: AssertionError."""
    start_s = time.monotonic()
    while not condition():
        waited_s = time.monotonic() - start_s
        assert waited_s < TIMEOUT_S, f"timed out after {TIMEOUT_S:g} s waiting for {what}"
        time.sleep(max(SHORT_POLL_S, waited_s / 10))


class Network(ABC):
    """One of the two networks. Subclasses provide the switch between the hosts' bridges, its NAT and its policies."""

    churn_flows = 1
    """How many flows a `Churn` sends. Without maps to overflow, one has the same effect as many."""

    def __init__(self, setup: Setup, cleanup: ExitStack) -> None:
        self.setup = setup
        self.cleanup = cleanup
        self.namespaces: dict[str, Namespace] = {}
        self.mtu = DEFAULT_MTU
        self.policy: Policy | None = None
        self.is_renumbered = False
        """Whether `RENUMBERED` has its other address."""
        self.hosts = list(FOUNDERS)
        """Those that have joined."""

    def __getitem__(self, name: str) -> Namespace:
        return self.namespaces[name]

    @property
    def containers(self) -> list[str]:
        """Those on the hosts that have joined."""
        return [name for name in CONTAINERS if ENDS[name].host in self.hosts]

    @property
    def exports(self) -> list[str]:
        """The targets of the exports and the import."""
        return [name for name in EXPORTS if self.setup.has_end(name)]

    def address_of(self, name: str, version: int, seen_from: str = "") -> str:
        """Like `layout.address_of`, but return the present address of a container that has changed it."""
        if name == RENUMBERED and self.is_renumbered:
            return MAIN.address(SECOND_NUMBER, version)
        return address_of(name, version, seen_from)

    def cidrs_of(self, name: str) -> list[str]:
        """Return the present addresses of an end's interface, with their prefix lengths."""
        end = ENDS[name]
        number = SECOND_NUMBER if name == RENUMBERED and self.is_renumbered else end.number
        subnets = (MAIN,) if name in HOSTS and not self.setup.serves_inner_subnet else end.subnets
        return [subnet.cidr(version, number) for subnet in subnets for version in end.versions]

    def start(self) -> None:
        for name in dict.fromkeys((*HOSTS, *ENDS, *BYSTANDERS, SWITCH)):
            self.namespaces[name] = namespace = self.create_namespace(name)
            self.cleanup.callback(namespace.close)
            namespace.sysctl(SYSCTLS)
            namespace.ip("link set lo up")
            namespace.nft(host_rules.SILENCE)
        self._connect_underlay()
        self.start_hosts()
        for host in EXPOSED:
            self[host].nft(host_rules.services(host))
            self.configure(host)
        for host in self.hosts:
            self.complete(host)
        self._connect_external_ends()

    def complete(self, host: str) -> None:
        """Configure the containers of a host that has started, and connect its bystander."""
        for name in containers_on(host):
            self.configure(name)
        name = bystander_of(host)
        self[name].sysctl({"ipv6/conf/default/disable_ipv6": 1})
        self.add_port(host, name)
        self[name].ip(f"link set {INTERFACE} up")

    def configure(self, name: str) -> None:
        """Give an end on the segment its routes, after its interface has come up."""
        end, device, routes = ENDS[name], device_of(name), []
        self._freeze_neighbours(name, device)
        for version in end.versions:
            # Only isolation, and no missing route, may keep the subnets apart.
            others = [subnet.cidr(version) for subnet in SUBNETS if subnet not in end.subnets]
            routes += [f"{cidr} dev {device}" for cidr in others]
            if MAIN not in end.subnets:
                if name in KEEP_CLIENTS:
                    # Without a return path, its replies must take the wrong gateway.
                    routes.append(f"{UNDERLAY.cidr(version)} via {address_of(end.gateway, version, seen_from=name)}")
                continue
            source = f"src {self.address_of(name, version)}"
            if name != ROUTER:
                routes.append(f"{ROUTED.cidr(version)} via {address_of(ROUTER, version)} {source}")
            if name in HOSTS:
                routes.append(f"{SERVICE_RANGE[version]} dev {device} {source}")
            else:
                gateway = address_of(end.gateway, version)
                outside = (UNDERLAY.cidr(version), SERVICE_RANGE[version])
                routes += [f"{cidr} via {gateway} {source}" for cidr in outside]
        self.wait_for_addresses(name)
        self[name].ip(*(f"route replace {route}" for route in routes))

    def wait_for_addresses(self, name: str, device: str = "") -> None:
        index = self[name].link(device or device_of(name)).index
        soon(lambda: not kernel.has_tentative_address(self[name], index), f"the addresses of {name}")

    def raise_interface(self, name: str) -> None:
        addresses = (f"addr add {cidr} dev {INTERFACE}" for cidr in self.cidrs_of(name))
        self[name].ip(f"link set {INTERFACE} up", *addresses)

    def add_port(self, owner: str, name: str, *, bridge: str = BRIDGE, mac: str = "") -> None:
        """Connect a namespace to a bridge by a veth pair, as a hypervisor would."""
        peer = f"name {INTERFACE} mtu {self.mtu} netns {self[name].path}" + (f" address {mac}" if mac else "")
        self[owner].ip(f"link add {self.port_name(name)} mtu {self.mtu} master {bridge} up type veth peer {peer}")

    def port_name(self, name: str) -> str:
        """Return the name of the port that `add_port` creates."""
        return f"to-{name}"

    def wait_for_port(self, owner: str, port: str) -> None:
        soon(lambda: self[owner].link(port).port_state == BR_STATE_FORWARDING, f"{port} on {owner}")

    def host_end_of(self, container: str) -> str:
        """Return the name of a container's port on its host's bridge."""
        index = self[container].link(INTERFACE).peer
        with self[ENDS[container].host].entered():
            return socket.if_indextoname(index)

    def attach_containers(self, host: str) -> None:
        for container in containers_on(host):
            self.attach(container, original_mac(container))

    def create_namespace(self, name: str) -> Namespace:
        return Namespace(name)

    @property
    def bridges(self) -> list[tuple[str, str]]:
        """The namespace and name of each bridge of the segment."""
        return [*((host, BRIDGE) for host in self.hosts), (self.lan_owner, LAN_BRIDGE)]

    @property
    @abstractmethod
    def lan_owner(self) -> str:
        """The namespace of the second bridge."""

    @property
    @abstractmethod
    def ports_between_hosts(self) -> list[str]:
        """The ports in the switch's namespace between which the overlay's traffic flows."""

    @abstractmethod
    def start_hosts(self) -> None:
        """Connect the founders, expose two, attach their containers and the second bridge, and create the exports."""

    @abstractmethod
    def attach(self, container: str, mac: str) -> None:
        """Give a container its interface and addresses."""

    @abstractmethod
    def detach(self, container: str) -> None:
        """Remove a container's interface."""

    @abstractmethod
    def apply_policy(self, policy: Policy | None) -> None:
        """Replace `self.policy`, which differs."""

    @abstractmethod
    def apply_change(self, change: Change) -> None:
        """Make a change, and wait until it is complete. `hosts` and `mtu` already have their new values."""

    @abstractmethod
    def set_bridge_netfilter(self, *, is_on: bool) -> None:
        """Let the hosts' IP firewalls see bridged packets, or not."""

    @abstractmethod
    def set_mark_rules(self, rules: MarkRules | None) -> None:
        """Replace the rules of another program that uses packet marks."""

    def _freeze_neighbours(self, name: str, device: str) -> None:
        for version in VERSIONS:
            self[name].sysctl({f"ipv{version}/neigh/{device}/{key}": n for key, n in FROZEN_NEIGHBOURS.items()})

    def _connect_underlay(self) -> None:
        self[SWITCH].sysctl(bridge_netfilter(is_on=False))
        self[SWITCH].ip("link add underlay up type bridge mcast_snooping 0")
        for name in (*HOSTS, OUTSIDE):
            device = UNDERLAY_INTERFACE if name in HOSTS else INTERFACE
            numbers = [HOSTS.get(name) or ENDS[name].number]
            if self.setup.has_second_addresses and name in EXPOSED:
                numbers.insert(0, FIRST_ADDRESS_OFFSET + HOSTS[name])
            self[SWITCH].ip(
                f"link add to-{name} master underlay up type veth peer name {device} netns {self[name].path}"
            )
            cidrs = [UNDERLAY.cidr(version, number) for version in VERSIONS for number in numbers]
            self[name].ip(f"link set {device} up", *(f"addr add {cidr} dev {device}" for cidr in cidrs))

    def _connect_external_ends(self) -> None:
        self[ROUTER].sysctl(FORWARDING)
        peer = f"name {INTERFACE} mtu {ROUTED_MTU} netns {self[BEHIND_ROUTER].path}"
        addresses = [f"addr add {ROUTED.cidr(version, 1)} dev routed" for version in VERSIONS]
        self[ROUTER].ip(f"link add routed mtu {ROUTED_MTU} up type veth peer {peer}", *addresses)
        self.raise_interface(BEHIND_ROUTER)
        for version in VERSIONS:
            self[BEHIND_ROUTER].ip(f"route add default via {ROUTED.address(1, version)}")
            gateway = UNDERLAY.address(HOSTS[ENDS[OUTSIDE].gateway], version)
            inside = (*(subnet.cidr(version) for subnet in SUBNETS), SERVICE_RANGE[version])
            self[OUTSIDE].ip(*(f"route add {cidr} via {gateway}" for cidr in inside))
        self.wait_for_addresses(ROUTER, "routed")
        self.wait_for_addresses(BEHIND_ROUTER)
