"""The network around the hosts. Each site has a host and a LAN, to which nobody else has a route.

    LAN ── lan0 [host 1] eth0 ──┬── eth0 [host 2] lan0 ── LAN
                             outside

All of it consists of namespaces that the test creates.
"""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from tests.docker.versions.both_dockers import unstarted_host
from tests.plain_switch.namespace import Namespace
from tests.support.docker_host import DockerHost

OUTSIDE, ROUTER = "203.0.113.1", "198.18.9.254"
"""A server on the internet, which is also the hosts' DNS server, and their default gateway."""


@dataclass(frozen=True, slots=True)
class Site:
    host: DockerHost
    namespace: Namespace
    """The host's, until it boots again."""
    lan: Namespace
    """A machine on the host's LAN."""
    number: int

    @property
    def public_address(self) -> str:
        return f"198.18.9.{self.number}"

    @property
    def lan_address(self) -> str:
        """The address of the machine on the LAN."""
        return f"192.168.{self.number}.2"


@dataclass(frozen=True, slots=True)
class Internet:
    outside: Namespace
    sites: tuple[Site, ...]

    @property
    def hosts(self) -> list[DockerHost]:
        return [site.host for site in self.sites]


@contextmanager
def internet(docker: str, host_count: int, directory: Path) -> Iterator[Internet]:
    """Run hosts with one of `both_dockers.DOCKERS`, without agents."""
    with ExitStack() as stack:
        outside = stack.enter_context(closing(Namespace("outside")))
        outside.ip("link add eth0 up type bridge", f"addr add {ROUTER}/24 dev eth0", "link set lo up")
        outside.ip(f"addr add {OUTSIDE} dev eth0", "addr add fd18:9::fe/64 dev eth0 nodad")
        sites = []
        for number in range(1, host_count + 1):
            (home := directory / f"host{number}").mkdir()
            host = unstarted_host(docker, home)
            host.name += f"h{number}"
            stack.enter_context(host)
            namespace = stack.enter_context(closing(Namespace(host.name, f"/proc/{host.pid}/ns/net")))
            sites.append(Site(host, namespace, stack.enter_context(closing(Namespace("LAN"))), number))
            _connect(sites[-1], outside)
        yield Internet(outside, tuple(sites))


def boot(network: Internet, site: Site) -> None:
    """Cut a host's power, and start it again with its links, but without forwarding, Docker or an agent."""
    network.outside.ip(f"link delete site{site.number}")
    site.lan.ip("link delete eth0")
    site.host.cut_power()
    with closing(Namespace(site.host.name, f"/proc/{site.host.pid}/ns/net")) as namespace:
        # A new namespace inherits this setting.
        namespace.sysctl({"ipv4/ip_forward": 0})
        _connect(replace(site, namespace=namespace), network.outside)


def _connect(site: Site, outside: Namespace) -> None:
    number = site.number
    outside.ip(f"link add site{number} master eth0 up type veth peer name eth0 netns {site.namespace.path}")
    site.lan.ip(
        f"link add eth0 up type veth peer name lan0 netns {site.namespace.path}",
        f"addr add {site.lan_address}/24 dev eth0",
        f"addr add fd19:{number}::2/64 dev eth0 nodad",
    )
    site.namespace.ip(
        *(f"link set {device} up" for device in ("eth0", "lan0")),
        f"addr add {site.public_address}/24 dev eth0",
        f"addr add fd18:9::{number}/64 dev eth0 nodad",
        f"addr add 192.168.{number}.1/24 dev lan0",
        f"addr add fd19:{number}::1/64 dev lan0 nodad",
        f"route add default via {ROUTER}",
    )
    site.host("sh", "-ec", f"echo nameserver {OUTSIDE} >/run/resolv.conf")
    site.host("mount", "--bind", "/run/resolv.conf", "/etc/resolv.conf")
