"""Forwards the host ports that are published with `podman run -p` to containers, with the nftables table `weave-ports`.

The table applies DNAT from each port to the container's address (`datapath.firewall.dnat_load_balancing`). The rules in
`datapath.firewall.nat` then accept the translated packets and masquerade external clients.

`weave-ports` is the only record of these ports, and a restarted agent reads them back from it. It is therefore separate
from the table of `weave service`, which the agent overwrites from the replicated state.
"""

import errno
from typing import NamedTuple

from core.kernel.nat_objects import Listener
from datapath.firewall import dnat_load_balancing, hooks, loopback, writer
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from datapath.firewall.table import Chain, Table
from datapath.firewall.writer import Listing

FAMILY, TABLE = "inet", "weave-ports"
MAPS = dnat_load_balancing.DnatMaps()


class _Content(NamedTuple):
    """The table's content."""

    listeners: tuple[Listener, ...]
    has_all_rules: bool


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
        listing = writer.read(FAMILY, TABLE)
        if listing is None:
            return ()
        if not listing.items:
            advice = f"run 'nft delete table {FAMILY} {TABLE}', and restart the containers that publish ports"
            raise OSError(errno.ENOEXEC, f"nft crashes on the table {TABLE}, which a newer nft has written; {advice}")
        return _listeners(listing)

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        """Publish exactly these ports. Raises: OSError."""
        if self._opened_cache is None:
            self._opened_cache = NftablesCache()
        current = self._opened_cache.recall(self._read, TABLE)
        self._alarm = ""
        if current is None and not wanted:
            self._udp_flows.reset((), ())
            return
        content = _Content(wanted, has_all_rules=True)
        if current != content:
            # The loopback rules outlive the last port, because services may now depend on `route_localnet`.
            self._define(wanted)
            self._opened_cache.replaced(content, TABLE)
        self._udp_flows.reset(() if current is None else current.listeners, wanted)
        if wanted:
            # This is safe only once the loopback rules exist.
            loopback.route(self._bridge, is_on=True)

    def _read(self) -> _Content | None:
        listing = writer.read(FAMILY, TABLE)
        return None if listing is None else _Content(_listeners(listing), listing.matches(_table((), self._bridge)))

    def _define(self, wanted: tuple[Listener, ...]) -> None:
        try:
            writer.apply(_table(wanted, self._bridge))
        except OSError as error:
            self._alarm = f"cannot write the nftables table {TABLE}, so ports are not published: {error.strerror}"
            raise


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    writer.remove(FAMILY, TABLE)


def _listeners(listing: Listing) -> tuple[Listener, ...]:
    return MAPS.listeners(MAPS.parse(listing.items))


def _table(wanted: tuple[Listener, ...], bridge: str) -> Table:
    maps = MAPS.maps()
    dnat = (dnat_load_balancing.SKIP_NON_LOCAL, loopback.SKIP_IPV6, *(item.rule for item in maps.values()))
    chains = (
        Chain("prerouting", dnat, hooks.PORTS_DNAT),
        Chain("output", dnat, hooks.PORTS_OUTPUT),
        Chain("postrouting", (loopback.masquerade_rule(bridge),), hooks.PORTS_SNAT),
        Chain("input", loopback.guard_rules(bridge), hooks.PORTS_INPUT),
    )
    declarations = {name: item.declaration for name, item in maps.items()}
    return Table(TABLE, chains, dnat_load_balancing.sets_of(declarations, MAPS.elements(wanted)))
