"""Test hosts for the datapath: network namespaces that the kernel driver configures directly, without an agent."""

import functools
import itertools
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from core.kernel.objects import (
    Bridge,
    BroadcastTree,
    ContainerAddress,
    ContainerLinkUp,
    ContainerRoute,
    ContainerVeth,
    Done,
    Identity,
    KernelObject,
    NextHop,
    Op,
    OpResult,
    RetryLater,
    Verb,
    VxlanPort,
)
from core.kernel.subnets import Membership
from core.types import ShortId
from datapath.devices import ipv6
from datapath.driver import KernelDriver

MTU = 1376
PORT = 6784
AGAIN_MAX = 20
"""Retries: the kernel may have no free memory for a map element, and succeed a millisecond later."""
MEMBERSHIP = Membership(("10.32.0.0/12",), is_open=True)
"""The subnet membership of every container."""
_numbers = itertools.count(1)


def sh(*args: str) -> str:
    result = subprocess.run(args, capture_output=True, text=True, check=False)
    assert result.returncode == 0, f"{' '.join(args)}: {result.stderr}{result.stdout}"
    return result.stdout


class Namespace:
    """A network namespace, with a thread that runs inside it."""

    def __init__(self) -> None:
        self.name = f"wnt{os.getpid()}-{next(_numbers)}"
        self.path = f"/run/netns/{self.name}"
        sh("ip", "netns", "add", self.name)
        sh("ip", "-n", self.name, "link", "set", "lo", "up")
        self._thread = ThreadPoolExecutor(1, initializer=self._enter)

    def _enter(self) -> None:
        fd = os.open(self.path, os.O_RDONLY)
        os.setns(fd, os.CLONE_NEWNET)
        os.close(fd)

    def run[T](self, action: Callable[[], T]) -> T:
        """Call a function on the namespace's thread."""
        return self._thread.submit(action).result()

    def sh(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a command in the namespace."""
        return subprocess.run(("nsenter", f"--net={self.path}", *args), capture_output=True, text=True, check=False)

    def remove(self) -> None:
        self._thread.shutdown()
        subprocess.run(("ip", "netns", "del", self.name), check=False)


def ip(namespace: Namespace, *commands: str) -> None:
    """Run commands of `ip` in a namespace."""
    for command in commands:
        sh("ip", "-n", namespace.name, *command.split())


def snmp_counter(namespace: Namespace, protocol: str, name: str) -> int:
    """Return a counter from /proc/net/snmp, such as `OutRsts` of `Tcp`."""
    rows = namespace.sh("cat", "/proc/net/snmp").stdout.splitlines()
    names, values = (row.split() for row in rows if row.startswith(f"{protocol}:"))
    return int(values[names.index(name)])


class Host(Namespace):
    """A host namespace with a kernel driver."""

    def __init__(self, number: int) -> None:
        super().__init__()
        self.number = ShortId(number)
        self.containers: list[Namespace] = []
        self.secrets: dict[str, bytes] = {}
        self._drivers: list[KernelDriver] = []
        self.restart()

    def execute(self, verb: Verb, item: KernelObject) -> OpResult:
        return self.run(lambda: self.driver.execute(Op(verb, item)))

    def create(self, *items: KernelObject) -> None:
        for item in items:
            result = self.execute(Verb.CREATE, item)
            for _ in range(AGAIN_MAX):
                if not isinstance(result, RetryLater):
                    break
                time.sleep(result.after_ms / 1000)
                result = self.execute(Verb.CREATE, item)
            assert result == Done(), f"{item}: {result}"

    def observe(self) -> tuple[KernelObject, ...]:
        return self.run(self.driver.observe)

    def restart(self) -> None:
        """Abandon the driver without closing it, as in a crash, and start a new one."""
        self.driver = self.run(lambda: KernelDriver("weave", PORT, secret_of=self.secrets.get))
        self._drivers.append(self.driver)

    def stop(self) -> None:
        """Close the driver cleanly."""
        self._drivers.remove(self.driver)
        self.run(self.driver.close)

    def remove(self) -> None:
        for container in self.containers:
            container.remove()
        while self._drivers:
            # Each driver holds about ten file descriptors, and one process runs all tests.
            self.run(self._drivers.pop().close)
        super().remove()


def devices(number: int) -> tuple[KernelObject, ...]:
    """Return a host's bridge, VXLAN device and short ID."""
    return (
        Bridge("weave", f"02:00:00:00:01:{number:02x}", MTU),
        VxlanPort(f"vxlan-{PORT}", PORT, MTU, "weave"),
        Identity(ShortId(number)),
    )


def endpoint(container: Namespace, number: int, address: str) -> tuple[KernelObject, ...]:
    """Return the kernel objects that attach a container."""
    name, path = container.name, container.path
    return (
        ContainerVeth(
            name, "ethwe", f"vethwepl{number:07x}", path, f"02:00:00:00:02:{number:02x}", MTU, membership=MEMBERSHIP
        ),
        ContainerAddress(name, "ethwe", path, address),
        ContainerLinkUp(name, "ethwe", path),
        ContainerRoute(name, "ethwe", path, "224.0.0.0/4"),
    )


def link_hosts(one: Host, other: Host, subnet: int, *, is_ipv6: bool = False) -> tuple[str, str]:
    """Connect two hosts with an IPv4 or IPv6 veth pair, and return their addresses on it."""
    start, length = (f"fd00:6783:{subnet}::", "64") if is_ipv6 else (f"198.18.{subnet}.", "30")
    addresses = (f"{start}1", f"{start}2")
    near, far = f"to{other.number}", f"to{one.number}"
    sh("ip", "link", "add", near, "netns", one.name, "type", "veth", "peer", "name", far, "netns", other.name)
    for host, device, address in ((one, near, addresses[0]), (other, far, addresses[1])):
        sh("ip", "-n", host.name, "addr", "add", f"{address}/{length}", "dev", device, *["nodad"] * is_ipv6)
        host.run(functools.partial(ipv6.skip_duplicate_address_detection, device))
        sh("ip", "-n", host.name, "link", "set", device, "up")
    return addresses


def pair() -> tuple[Host, Host, tuple[str, str]]:
    """Return hosts A and B with one container each (10.32.0.1 and 10.32.0.2), and their underlay addresses."""
    a, b = Host(1), Host(2)
    addresses = link_hosts(a, b, 1)
    for host in (a, b):
        host.create(*devices(host.number))
        container = Namespace()
        host.containers.append(container)
        sh("ip", "-n", container.name, "link", "set", "lo", "up")
        host.create(*endpoint(container, host.number, f"10.32.0.{host.number}/12"))
    join(a, b, addresses)
    return a, b, addresses


def join(a: Host, b: Host, addresses: tuple[str, str]) -> None:
    """Set up VXLAN forwarding between two hosts at the given underlay addresses."""
    for host, other, address in ((a, b, addresses[1]), (b, a, addresses[0])):
        host.create(NextHop(other.number, other.number, address, PORT))
        host.create(
            BroadcastTree(host.number, None, ((other.number, address),)), BroadcastTree(other.number, address, ())
        )


@contextmanager
def ipv6_underlay(a: Host, b: Host, addresses: tuple[str, str]) -> Iterator[tuple[Host, Host, tuple[str, str]]]:
    """Temporarily switch the two hosts of `pair` to an IPv6 underlay."""
    of_a, of_b = "fd00:6783::1", "fd00:6783::2"
    for host, device, address in ((a, f"to{b.number}", of_a), (b, f"to{a.number}", of_b)):
        host.sh("ip", "addr", "add", f"{address}/64", "dev", device, "nodad")
    join(a, b, (of_a, of_b))
    yield a, b, (of_a, of_b)
    join(a, b, addresses)


def line_of_three(*, is_mixed: bool = True) -> tuple[Host, Host, Host]:
    """Return hosts A–B–C in a line, with one container each: 10.32.0.1 to 10.32.0.3.

    A and C reach each other only through B. If `is_mixed`, the link between B and C uses IPv6.
    """
    a, b, c = Host(1), Host(2), Host(3)
    a_b, b_a = link_hosts(a, b, 1)
    b_c, c_b = link_hosts(b, c, 2, is_ipv6=is_mixed)
    for host in (a, b, c):
        host.create(*devices(host.number))
    one, two, three = ShortId(1), ShortId(2), ShortId(3)
    a.create(NextHop(two, two, b_a, PORT), NextHop(three, two, b_a, PORT))
    b.create(NextHop(one, one, a_b, PORT), NextHop(three, three, c_b, PORT))
    c.create(NextHop(two, two, b_c, PORT), NextHop(one, two, b_c, PORT))
    a.create(BroadcastTree(one, None, ((two, b_a),)), BroadcastTree(two, b_a, ()), BroadcastTree(three, b_a, ()))
    b.create(
        BroadcastTree(two, None, ((one, a_b), (three, c_b))),
        BroadcastTree(one, a_b, ((three, c_b),)),
        BroadcastTree(three, c_b, ((one, a_b),)),
    )
    c.create(BroadcastTree(three, None, ((two, b_c),)), BroadcastTree(one, b_c, ()), BroadcastTree(two, b_c, ()))
    for host in (a, b, c):
        container = Namespace()
        host.containers.append(container)
        sh("ip", "-n", container.name, "link", "set", "lo", "up")
        host.create(*endpoint(container, host.number, f"10.32.0.{host.number}/12"))
    return a, b, c
