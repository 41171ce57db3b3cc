"""Finds the container interfaces that Weave Net created, and marks them so that weavenet's agent takes them over.

The agent recognises its own veth pairs by the name and the alias (`ip link set ... alias`) of their host end. Marking
sets both to the values that the agent would have chosen; Weave Net ignores them. The interface is not recreated, so the
container keeps its addresses and open connections. At startup, the agent adopts marked interfaces in the same way as it
recovers its own after losing its database (`core.attach.orphans`).
"""

import contextlib
import socket
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from adapters.command.common import container_of
from adapters.shared.command_line import Failure
from adapters.shared.docker.container import parse_container
from adapters.shared.weave_net.programs import run
from adapters.tools.migration.host import Description, cidrs_of, docker, ip, links
from core.defaults import ENDPOINT, IFNAME
from core.kernel.aliases_and_labels import alias_of, label_of, libnetwork_alias_of
from core.kernel.gso_size import GSO_SIZE_MAX
from core.kernel.ifnames_and_macs import host_ifname, inner_ifname

ROUTER_PORT = "vethwe-bridge"
"""Weave Net's link from the bridge to its datapath."""
STALE_PREFIX = "veth-"
"""With its index, the name of a port that had to give up its own."""


@dataclass(frozen=True, slots=True)
class Interface:
    """A container's veth pair on the bridge."""

    container: str
    """The id of the container that owns the network namespace."""
    label: str
    """Its name for people."""
    netns: str
    ifname: str
    outer: int
    """The index of the host end, whose name changes when it is marked."""
    mac: str
    mtu: int
    cidrs: tuple[str, ...]
    endpoint: str = ""
    """The id of its endpoint, if it belongs to a Docker network."""


def ports(bridge: str) -> dict[int, Description]:
    """Return the ports of the bridge by index, without the router's own. Raises: Failure."""
    every = links().values()
    return {link["ifindex"]: link for link in every if link.get("master") == bridge and link["ifname"] != ROUTER_PORT}


def find_all(bridge: str) -> tuple[list[Interface], list[str]]:
    """Return the interfaces of Docker's containers, and the names of the bridge's other ports. Raises: DockerError."""
    outer, weave_interfaces = ports(bridge), list[Interface]()
    # An interface belongs to the container that owns its namespace, not to one that shares it.
    for item in sorted(docker("GET", "/containers/json"), key=_shares_network):
        # It may have ended meanwhile, or use the host's network.
        with contextlib.suppress(Failure):
            for interface in of_container(item["Id"], item["Names"][0].removeprefix("/"), outer, endpoints_of(item)):
                weave_interfaces.append(interface)
                outer = {index: port for index, port in outer.items() if index != interface.outer}
    return weave_interfaces, [port["ifname"] for port in outer.values()]


def foreign_ports(bridge: str, candidates: Collection[str]) -> list[str]:
    """Return those of the other ports of `find_all` that did not belong to a starting or exiting container."""
    return [port for port in find_all(bridge)[1] if port in candidates] if candidates else []


def endpoints_of(container: Description) -> dict[str, str]:
    """Return the ids of a container's endpoints on Docker's networks, by MAC address."""
    return {network.mac: network.endpoint_id for network in parse_container(container).networks.values()}


def of_container(
    name: str, label: str, outer: Mapping[int, Description], endpoints: Mapping[str, str]
) -> Iterator[Interface]:
    """Yield the interfaces of a container whose veth peer is one of the ports in `outer`. Raises: Failure."""
    container = container_of(name)
    for ifname, inner in links(container.netns).items():
        port, mac = outer.get(inner.get("link_index", 0)), str(inner.get("address"))
        if port is not None and port.get("link_index") == inner["ifindex"]:
            pair = (ifname, int(port["ifindex"]), mac, int(inner["mtu"]), cidrs_of(inner))
            yield Interface(container.name, label, container.netns, *pair, endpoints.get(mac, ""))


def mark(interface: Interface, mac: str = "") -> None:
    """Mark an interface, and change its MAC address if one is given. This can be repeated. Raises: Failure."""
    name = host_ifname(interface.container, interface.ifname)
    alias = alias_of(interface.container, interface.ifname, interface.netns)
    if interface.endpoint:
        holder = ENDPOINT + interface.endpoint
        name, inner = host_ifname(holder, IFNAME), inner_ifname(holder, IFNAME)
        alias = libnetwork_alias_of(holder, IFNAME, inner_ifname=inner, mac=interface.mac, addresses=interface.cidrs)
    if (index := _index_of(name)) != interface.outer:
        if index is not None and "link_netnsid" in links()[name]:
            # After a revert, a namespace that has outlived its container's restart still has a port with this name.
            unmark(name)
            _rename(name, f"{STALE_PREFIX}{index}")
        _rename(_name_of(interface), name)
    # The alias of the inner end lists the addresses of an earlier agent.
    inside = ("alias", "", "gso_max_size", str(GSO_SIZE_MAX), *(("address", mac) if mac else ()))
    ip("link", "set", "dev", interface.ifname, *inside, netns=interface.netns)
    ip("link", "set", "dev", name, "alias", alias)


def unmark(port: str) -> None:
    """Make a port of the bridge a plain one again, which `weave reset` leaves alone. Raises: Failure."""
    ip("link", "set", "dev", port, "alias", "")
    if "clsact" in run("tc", "qdisc", "show", "dev", port):
        run("tc", "qdisc", "del", "dev", port, "clsact")


def mark_exposed(bridge: str) -> None:
    """Give the bridge's addresses the label by which an agent adopts them (`datapath.devices.exposed_addresses`).

    A label cannot be changed, so each address is added again. A copy with another prefix length keeps the address, and
    the routes through the bridge, alive meanwhile. Raises: Failure.
    """
    label, lines = label_of(bridge), []
    Path("/proc/sys/net/ipv4/conf", bridge, "promote_secondaries").write_text("1")
    # The agent does not read the addresses of a bridge that accepts router advertisements.
    if (accept_ra := Path("/proc/sys/net/ipv6/conf", bridge, "accept_ra")).exists():
        accept_ra.write_text("0")
    for addr in links()[bridge].get("addr_info") or ():
        if addr["family"] == "inet" and addr.get("label") != label:
            cidr, copy = f"{addr['local']}/{addr['prefixlen']}", f"{addr['local']}/{32 - (addr['prefixlen'] == 32)}"
            steps = (f"add {copy}", f"del {cidr}", f"add {cidr} label {label}", f"del {copy}")
            lines += [f"address {step} dev {bridge}\n" for step in steps]
    if lines:
        run("ip", "-batch", "-", stdin="".join(lines))


def remove_router_devices(port: int) -> None:
    """Remove the two devices of a stopped router that are in an agent's way. Raises: Failure."""
    for device in links().keys() & {ROUTER_PORT, f"vxlan-{port + 1}"}:
        ip("link", "del", device)


def _shares_network(container: Description) -> bool:
    return parse_container(container).shares_network


def _index_of(name: str) -> int | None:
    try:
        return socket.if_nametoindex(name)
    except OSError:
        return None


def _name_of(interface: Interface) -> str:
    """Return the present name of a host end. Raises: Failure."""
    try:
        return socket.if_indextoname(interface.outer)
    except OSError as error:
        raise Failure(f"the interface {interface.ifname} of {interface.label} has disappeared") from error


def _rename(old: str, new: str) -> None:
    try:
        ip("link", "set", "dev", old, "name", new)
    except Failure as failure:
        # Before Linux 6.2, an interface that is up cannot be renamed.
        steps = (f"{old} down", f"{old} name {new}", f"{new} up")
        try:
            run("ip", "-batch", "-", stdin="".join(f"link set dev {step}\n" for step in steps))
        except Failure:
            ip("link", "set", "dev", old, "up")
            raise failure from None
