"""Ports of this host that lead to single containers: the nftables table `weave-ports`, for `podman run -p`.

`PortsTable.observe` returns the ports. `ensure` makes the table hold exactly those that are wanted, and costs little if
it does already. Each port is a `Listener` with at most one target of each family.

Services (`datapath.firewall.services`) have a table of their own, because their ports lead to many endpoints.

    prerouting, output    Packets for an address of this host and a port in a map go to the container. A port of one
                          address comes before the same port of all addresses.
    postrouting, input    For callers on loopback, see `datapath.firewall.loopback`.

`datapath.firewall.nat` lets translated packets pass, and masquerades callers from outside. The whole table is replaced
in one transaction. Its priorities come before those of services and of netavark.
"""

from __future__ import annotations

import errno
import ipaddress
from collections.abc import Iterator
from dataclasses import dataclass

from core.kernel.nat_objects import Listener
from datapath.firewall import conntrack, loopback, nftables
from datapath.firewall.nftables_cache import NftablesCache

FAMILY, TABLE = "inet", "weave-ports"
PROTOCOLS = {"tcp": 6, "udp": 17, "sctp": 132}
NAMES: dict[str | int, str] = {"tcp": "tcp", "udp": "udp", "sctp": "sctp", 6: "tcp", 17: "udp", 132: "sctp"}
"""Names of protocols, by the names and numbers that nft may print."""
VERSIONS = {4: "ip", 6: "ip6"}
PORT = "meta l4proto . th dport"
CHAINS = {
    "prerouting": ("nat", -115),
    "output": ("nat", -115),
    "postrouting": ("nat", 85),
    "input": ("filter", -15),
}
"""Type and priority of the chain at each hook."""


@dataclass(frozen=True, slots=True)
class _Content:
    """What the table holds."""

    listeners: tuple[Listener, ...]
    rules: int
    """Their number: fewer than ours if somebody has removed some."""


class PortsTable:
    """The table of this host. All methods belong to one thread."""

    def __init__(self, bridge: str) -> None:
        """`bridge` leads to the containers."""
        self._bridge = bridge
        self._opened_cache: NftablesCache | None = None
        self._alarm = ""

    def alarm(self) -> str:
        """Return why the table could not be written last time; empty if it could. Any thread may call this."""
        return self._alarm

    def observe(self) -> tuple[Listener, ...]:
        """Return the published ports, ascending. Raises: OSError."""
        if nftables.list_table(FAMILY, TABLE) == []:
            advice = f"run 'nft delete table {FAMILY} {TABLE}', and restart the containers that publish ports"
            raise OSError(errno.ENOEXEC, f"nft crashes on the table {TABLE}, which a newer nft has written; {advice}")
        found = _read()
        return () if found is None else found.listeners

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        """Publish exactly these ports. Raises: OSError."""
        if self._opened_cache is None:
            self._opened_cache = NftablesCache()
        found = self._opened_cache.recall(_read, TABLE)
        self._alarm = ""
        if found is None and not wanted:
            return
        content = _Content(wanted, sum(1 for _ in _rules(self._bridge)))
        if found != content:
            # The last port leaves the guard of loopback behind: others may rely on `route_localnet` by now.
            self._define(wanted)
            self._opened_cache.replaced(content, TABLE)
            _reset_udp_flows(() if found is None else found.listeners, wanted)
        if wanted:
            # Not before the guard is there.
            loopback.route(self._bridge, is_on=True)

    def _define(self, wanted: tuple[Listener, ...]) -> None:
        try:
            nftables.define_table(TABLE, _script(wanted, self._bridge))
        except OSError as error:
            self._alarm = f"cannot write the nftables table {TABLE}, so ports are not published: {error.strerror}"
            raise


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    nftables.remove_table(FAMILY, TABLE)


def _reset_udp_flows(had: tuple[Listener, ...], wanted: tuple[Listener, ...]) -> None:
    """Remove UDP flows to changed ports from conntrack: their packets would go on where they went. Raises: OSError."""
    changed = [item for item in (*had, *wanted) if item.protocol == "udp" and (item not in had or item not in wanted)]
    targets = {(item.address, item.port): item.targets for item in wanted if item.protocol == "udp"}
    conntrack.delete_stale_udp(
        tuple({item.port: None for item in changed}),
        lambda port, target: target not in targets.get(port, targets.get(("", port[1]), ())),
    )


def _read() -> _Content | None:
    """Return what the table holds; None if there is none. Raises: OSError."""
    items = nftables.list_table(FAMILY, TABLE)
    if items is None:
        return None
    found = dict[tuple[str, str, int], list[tuple[str, int]]]()
    for item in items:
        for element in item.get("map", {}).get("elem", ()):
            match element:
                case [{"concat": [*address, protocol, int(port)]}, {"concat": [str(target), int(target_port)]}] if (
                    protocol in NAMES
                ):
                    found.setdefault((NAMES[protocol], "".join(address), port), []).append((target, target_port))
    listeners = tuple(Listener(*place, tuple(sorted(targets))) for place, targets in sorted(found.items()))
    return _Content(listeners, sum("rule" in item for item in items))


def _script(wanted: tuple[Listener, ...], bridge: str) -> str:
    """Return the script that replaces the table. It is in nft's own language, because nft's JSON has no `typeof`."""
    lines = [f"table {FAMILY} {TABLE}", f"delete table {FAMILY} {TABLE}", f"table {FAMILY} {TABLE} {{"]
    for version, ip in VERSIONS.items():
        for name, key in ((f"addresses{version}", f"{ip} daddr . {PORT}"), (f"ports{version}", PORT)):
            elements = ", ".join(_elements(wanted, name))
            lines.append(f"map {name} {{ typeof {key} : {ip} daddr . th dport;")
            lines.append(f"elements = {{ {elements} }}; }}" if elements else "}")
    for chain, (kind, priority) in CHAINS.items():
        lines.append(f"chain {chain} {{ type {kind} hook {chain} priority {priority}; policy accept; }}")
    return "\n".join((*lines, "}", *_rules(bridge)))


def _rules(bridge: str) -> Iterator[str]:
    """Yield the commands that add the rules."""
    add = f"add rule {FAMILY} {TABLE}"
    for chain in ("prerouting", "output"):
        yield f"{add} {chain} fib daddr type != local accept"
        yield f"{add} {chain} {loopback.SKIP_IPV6}"
        for version, ip in VERSIONS.items():
            yield f"{add} {chain} dnat {ip} addr . port to {ip} daddr . {PORT} map @addresses{version}"
            yield f"{add} {chain} dnat {ip} addr . port to {PORT} map @ports{version}"
    yield f"{add} postrouting {loopback.masquerade_rule(bridge)}"
    yield from (f"{add} input {rule}" for rule in loopback.guard_rules(bridge))


def _elements(wanted: tuple[Listener, ...], name: str) -> Iterator[str]:
    """Yield the elements of a map."""
    for listener in wanted:
        kind, address = ("addresses", f"{listener.address} . ") if listener.address else ("ports", "")
        for target, port in listener.targets:
            if name == f"{kind}{ipaddress.ip_address(target).version}":
                yield f"{address}{PROTOCOLS[listener.protocol]} . {listener.port} : {target} . {port}"
