"""The senders and receivers of probes, with the interfaces that their kernels report."""

import json
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from enum import Enum
from ipaddress import IPv4Interface, IPv6Interface, ip_interface

from tests.docker.versions.comparison.containers import Container, running_containers
from tests.docker.versions.isolation.packets import PUBLISHED
from tests.docker.versions.isolation.sites import Internet, Site
from tests.plain_switch.namespace import Namespace


class Role(Enum):
    CONTAINER = "container"
    HOST = "host"
    LAN = "LAN"
    OUTSIDE = "outside"


@dataclass(frozen=True, slots=True)
class Interface:
    name: str
    index: int
    mac: str
    addresses: tuple[IPv4Interface | IPv6Interface, ...]
    peer_index: int
    """The index of a veth's other end."""
    master: str

    def ips(self, version: int) -> list[str]:
        return [str(address.ip) for address in self.addresses if address.version == version]


@dataclass(frozen=True, slots=True, eq=False)
class Endpoint:
    """A network namespace."""

    role: Role
    name: str
    """A container's is its Compose service."""
    namespace: Namespace
    site: Site | None
    """None for the outside."""
    interfaces: tuple[Interface, ...]
    """Without loopback."""
    networks: dict[str, str] = field(default_factory=dict)
    """A container's address on each network, by the name that the network has under plain Docker."""
    published_port: int | None = None

    def shares_network_with(self, other: Endpoint) -> bool:
        return not self.networks.keys().isdisjoint(other.networks)


@dataclass(frozen=True, slots=True)
class Endpoints:
    containers: tuple[Endpoint, ...]
    hosts: tuple[Endpoint, ...]
    lans: tuple[Endpoint, ...]
    outside: Endpoint

    def __iter__(self) -> Iterator[Endpoint]:
        return iter((*self.containers, *self.hosts, *self.lans, self.outside))

    def host_of(self, container: Endpoint) -> Endpoint:
        return next(host for host in self.hosts if host.site is container.site)

    def bridge_of(self, container: Endpoint, interface: Interface) -> Interface:
        """Return the bridge to which a container's interface is connected."""
        links = self.host_of(container).interfaces
        port = next(link for link in links if link.index == interface.peer_index)
        return next(link for link in links if link.name == port.master)


@contextmanager
def current_endpoints(internet: Internet) -> Iterator[Endpoints]:
    """Read the present state of all machines and containers."""
    with ExitStack() as stack:
        containers = []
        for container in running_containers(internet.hosts).values():
            namespace = stack.enter_context(closing(Namespace(container.name, str(container.namespace))))
            site = next(site for site in internet.sites if site.host is container.host)
            containers.append(_container(container, namespace, site))
        yield Endpoints(
            tuple(containers),
            tuple(_machine(Role.HOST, site.namespace, site) for site in internet.sites),
            tuple(_machine(Role.LAN, site.lan, site) for site in internet.sites),
            _machine(Role.OUTSIDE, internet.outside, None),
        )


def _container(container: Container, namespace: Namespace, site: Site) -> Endpoint:
    networks = {"tools_shared" if name == "weave" else name: ip for name, ip in container.addresses.items()}
    bindings = (container.details["HostConfig"]["PortBindings"] or {}).get(f"{PUBLISHED}/tcp")
    port = int(bindings[0]["HostPort"]) if bindings else None
    return Endpoint(Role.CONTAINER, container.identity.service, namespace, site, _interfaces(namespace), networks, port)


def _machine(role: Role, namespace: Namespace, site: Site | None) -> Endpoint:
    return Endpoint(role, role.value, namespace, site, _interfaces(namespace))


def _interfaces(namespace: Namespace) -> tuple[Interface, ...]:
    return tuple(
        Interface(
            link["ifname"],
            link["ifindex"],
            link["address"],
            tuple(ip_interface(f"{it['local']}/{it['prefixlen']}") for it in link["addr_info"]),
            link.get("link_index", 0),
            link.get("master", ""),
        )
        for link in json.loads(namespace.run("ip", "-json", "address"))
        if link["link_type"] == "ether"
    )
