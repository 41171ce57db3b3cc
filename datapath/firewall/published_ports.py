"""Forwards the host ports that are published with `podman run -p` to containers, with the nftables table `weave-ports`.

The table applies DNAT from each port to the container's address (`datapath.firewall.dnat_load_balancing`). The rules in
`datapath.firewall.nat` then accept the translated packets and masquerade external clients.

`weave-ports` is the only record of these ports, and a restarted agent reads them back from it. It is therefore separate
from the table of `weave service`, which the agent overwrites from the replicated state.
"""

import errno
from collections.abc import Iterator
from dataclasses import dataclass

from core.kernel.nat_objects import Listener
from datapath.firewall import dnat_load_balancing, loopback, nftables
from datapath.firewall.dnat_load_balancing import FAMILY
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows

TABLE = "weave-ports"
MAPS = dnat_load_balancing.DnatMaps()
CHAINS = {
    "prerouting": ("nat", -115),
    "output": ("nat", -115),
    "postrouting": ("nat", 85),
    "input": ("filter", -15),
}
"""Type and priority of the chain at each hook.

    prerouting, output    DNAT to the container.
    postrouting, input    Rules for clients on loopback (`datapath.firewall.loopback`).

The chains run before those of services and of netavark.
"""


@dataclass(frozen=True, slots=True)
class _Content:
    """The table's content."""

    listeners: tuple[Listener, ...]
    rules: int
    """The number of rules, which is too low if another program has deleted some."""


class PortsTable:
    """The table of this host. Not thread-safe.

    Each port is a `Listener` with at most one backend per IP version.
    """

    def __init__(self, bridge: str) -> None:
        """`bridge` is the name of the containers' bridge."""
        self._bridge = bridge
        self._opened_cache: NftablesCache | None = None
        self._udp_flows = StaleUdpFlows()
        self._alarm = ""

    def alarm(self) -> str:
        """Return why the last change has not taken effect; empty if it has. Any thread may call this."""
        return self._alarm or self._udp_flows.alarm()

    def observe(self) -> tuple[Listener, ...]:
        """Return the published ports, ascending. Raises: OSError."""
        if nftables.list_table(FAMILY, TABLE) == []:
            advice = f"run 'nft delete table {FAMILY} {TABLE}', and restart the containers that publish ports"
            raise OSError(errno.ENOEXEC, f"nft crashes on the table {TABLE}, which a newer nft has written; {advice}")
        current = _read()
        return () if current is None else current.listeners

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        """Publish exactly these ports. Raises: OSError."""
        if self._opened_cache is None:
            self._opened_cache = NftablesCache()
        current = self._opened_cache.recall(_read, TABLE)
        self._alarm = ""
        if current is None and not wanted:
            self._udp_flows.reset((), ())
            return
        content = _Content(wanted, sum(1 for _ in _rules(self._bridge)))
        if current != content:
            # The loopback rules outlive the last port, because services may now depend on `route_localnet`.
            self._define(wanted)
            self._opened_cache.replaced(content, TABLE)
        self._udp_flows.reset(() if current is None else current.listeners, wanted)
        if wanted:
            # This is safe only once the loopback rules exist.
            loopback.route(self._bridge, is_on=True)

    def _define(self, wanted: tuple[Listener, ...]) -> None:
        try:
            nftables.define_table(FAMILY, TABLE, _script(wanted, self._bridge))
        except OSError as error:
            self._alarm = f"cannot write the nftables table {TABLE}, so ports are not published: {error.strerror}"
            raise


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    nftables.remove_table(FAMILY, TABLE)


def _read() -> _Content | None:
    """Return the table's content; None if there is none. Raises: OSError."""
    items = nftables.list_table(FAMILY, TABLE)
    if items is None:
        return None
    return _Content(MAPS.listeners(MAPS.parse(items)), sum("rule" in item for item in items))


def _script(wanted: tuple[Listener, ...], bridge: str) -> str:
    """Return the script that replaces the table in one transaction."""
    lines = [f"table {FAMILY} {TABLE}", f"delete table {FAMILY} {TABLE}", f"table {FAMILY} {TABLE} {{"]
    lines += (item.declaration for item in MAPS.maps().values())
    for chain, (kind, priority) in CHAINS.items():
        lines.append(f"chain {chain} {{ type {kind} hook {chain} priority {priority}; policy accept; }}")
    return "\n".join(
        (
            *lines,
            "}",
            *_rules(bridge),
            dnat_load_balancing.element_commands("add", TABLE, MAPS.elements(wanted).items()),
        )
    )


def _rules(bridge: str) -> Iterator[str]:
    """Yield the commands that add the rules."""
    add = f"add rule {FAMILY} {TABLE}"
    for chain in ("prerouting", "output"):
        yield f"{add} {chain} {dnat_load_balancing.SKIP_NON_LOCAL}"
        yield f"{add} {chain} {loopback.SKIP_IPV6}"
        yield from (f"{add} {chain} {item.rule}" for item in MAPS.maps().values())
    yield f"{add} postrouting {loopback.masquerade_rule(bridge)}"
    yield from (f"{add} input {rule}" for rule in loopback.guard_rules(bridge))
