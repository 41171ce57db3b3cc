"""Creates the network namespace and the veth pair through which containers reach their host's DNS server.

Containers on every host send DNS queries to the same fixed address, 169.254.53.53. On each host, that address is in a
dedicated network namespace. eBPF programs redirect packets between the local containers and the namespace's veth pair,
so queries never leave the host, and do not depend on the host's firewall, its port 53 or Docker's bridge.

Only the listening sockets of the DNS server are in the namespace. The server process itself runs in the host's
namespace, from which it queries upstream servers.
"""

import fcntl
import os
import socket
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from core.kernel.objects import DnsPort
from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.devices import ipv6
from datapath.devices.bridge_and_vxlan import delete, find_bridge
from datapath.kernel_errors import ObjectConflict
from datapath.netlink import changes
from datapath.netlink.interfaces import Interface, addresses, find, find_by_index, find_created, index_of
from datapath.netns import run_in

INNER, MAC = "eth0", "02:77:a9:fe:35:35"
PROGRAM = "from_names"
SIOCGSKNS = 0x894C
"""Returns a descriptor of a socket's network namespace. Source: linux/sockios.h."""


class Namespace:
    """The DNS server's network namespace, created when it is first needed. Thread-safe.

    The server's sockets keep the namespace alive, so it needs no bind mount and disappears when the server exits.
    """

    def __init__(self) -> None:
        self._fd: int | None = None
        self._lock = threading.Lock()

    def adopt(self, inside: socket.socket) -> None:
        """Use the namespace of an earlier DNS server's socket. Raises: OSError."""
        assert self._fd is None, "it was not needed yet"
        self._fd = fcntl.ioctl(inside, SIOCGSKNS)

    def fileno(self) -> int:
        """Return its descriptor. Raises: OSError."""
        with self._lock:
            if self._fd is None:
                # This thread stays in the new namespace, until it exits.
                with ThreadPoolExecutor(1, "netns") as helper:
                    self._fd = helper.submit(_enter_new_namespace).result()
            return self._fd

    def run[T](self, action: Callable[[], T]) -> T:
        """Return the result of `action` in the namespace. Raises: OSError."""
        return run_in(f"/proc/self/fd/{self.fileno()}", action)

    def close(self) -> None:
        """Close the descriptor. The namespace lives on while it has sockets."""
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


def observe(link: Interface | None, namespace: Namespace, programs: Programs) -> DnsPort | None:
    """Return the port's state; None if it is incomplete or connects to another namespace. Raises: OSError."""
    if link is None or not link.is_up or programs.dns_server() != link.index:
        return None
    master = find_by_index(link.master) if link.master else None
    if master is None or not tc_filters.runs(link.index, tc_filters.INGRESS, PROGRAM, programs.fds[PROGRAM]):
        return None
    inside = namespace.run(_addresses)
    return DnsPort(link.name, master.name, link.mtu, inside) if inside else None


def ensure(wanted: DnsPort, namespace: Namespace, programs: Programs) -> None:
    """Create or repair the port. Raises: ObjectConflict, OSError.

    The eBPF program `from_container` redirects queries to the pair, and `from_names` redirects the responses back. All
    hosts can therefore use the same IP and MAC addresses. The host end is a port of our bridge only so that the
    namespace can send ARP requests and receive gratuitous ARP.
    """
    bridge, link = find_bridge(wanted.bridge), find(wanted.name)
    if link is not None and not is_port(link):
        raise ObjectConflict(f"{wanted.name} exists but was not created by weave")
    if link is not None and (link.mtu != wanted.mtu or namespace.run(_addresses) != wanted.addresses):
        delete(link.index)
        link = None
    if link is None:
        changes.add_veth(wanted.name, INNER, namespace.fileno(), mac=MAC, mtu=wanted.mtu)
        link = find_created(wanted.name)
        ipv6.disable(wanted.name)
        namespace.run(lambda: _set_up(wanted.addresses))
    namespace.run(_answer_all_arp)
    attach_program(link.index, tc_filters.INGRESS, PROGRAM, programs.fds[PROGRAM])
    changes.set_link(link.index, master=bridge.index)
    changes.set_link(link.index, state="up")
    programs.set_dns_port(link.index)


def is_port(link: Interface) -> bool:
    """Return whether an interface with the port's name can be ours."""
    return link.kind == "veth"


def _enter_new_namespace() -> int:
    os.unshare(os.CLONE_NEWNET)
    # Without a local route, the kernel treats a socket's address as a broadcast address and does not send from it.
    changes.set_link(index_of("lo"), state="up")
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def _answer_all_arp() -> None:
    """Reset `arp_ignore`, which a new namespace inherits from the host: no container is in the server's subnet."""
    for device in ("all", INNER):
        Path(f"/proc/sys/net/ipv4/conf/{device}/arp_ignore").write_text("0", encoding="ascii")


def _addresses() -> tuple[str, ...]:
    link = find(INNER)
    return () if link is None else tuple(sorted(item.cidr.partition("/")[0] for item in addresses(link.index)))


def _set_up(hosts: tuple[str, ...]) -> None:
    """Configure the namespace end, with all subnets on-link. Addresses come last, because they mark it as complete."""
    index, has_ipv6 = index_of(INNER), any(":" in host for host in hosts)
    if has_ipv6:
        ipv6.omit_link_local_address(INNER)
        ipv6.enable(INNER)
    else:
        ipv6.disable(INNER)
    changes.set_link(index, state="up")
    for default in ("0.0.0.0/0", "::/0") if has_ipv6 else ("0.0.0.0/0",):
        changes.add_route(index, default)
    for host in hosts:
        changes.add_address(index, host, ipv6.NO_DAD if ":" in host else 0)
