"""Redirects DNS queries from port 53 of the host to weavenet's DNS server, with the nftables table `weave-names`.

Pi-hole, dnsmasq and similar servers bind port 53 on the wildcard address, which fails if any socket is bound to port 53
of a specific address. To let such servers start, weavenet's DNS server listens on another port, and this table rewrites
the port in queries and responses.

The table also serves Docker containers that are configured to use weavenet's DNS server but are not attached to the
overlay network. It redirects their queries to an address of the host.
"""

import functools
from collections.abc import Iterator

from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_HOST_PORT, OTHER_DOCKER_BRIDGES
from datapath.firewall import nftables
from datapath.firewall.nftables_cache import NftablesCache

FAMILY, TABLE = "inet", "weave-names"
CLOSED_PORT = 4
"""Unassigned by IANA."""


class RedirectTable:
    """Manages the table. Calls must not overlap."""

    def __init__(self) -> None:
        self._cache: NftablesCache | None = None
        self._alarm = ""

    def is_supported(self) -> bool:
        """Return whether the rules can be installed. An unexpected failure of `nft` also raises an alarm."""
        try:
            return _is_supported()
        except OSError as error:
            self._alarm = f"cannot write the nftables table {TABLE}, so the DNS server binds port 53: {error.strerror}"
            return False

    def alarm(self) -> str:
        """Return why the last update failed, or an empty string if it succeeded. Thread-safe."""
        return self._alarm

    def ensure(self, hosts: tuple[str, ...], docker_bridge: str, docker_host: str) -> None:
        """Redirect queries for `hosts` to our sockets, and those of Docker containers to `docker_host`, if it is set.

        This is cheap if nothing has changed. Raises: OSError.
        """
        if not self.is_supported():
            return
        try:
            self._write("\n".join(_chains(hosts, docker_bridge, docker_host)))
        except OSError as error:
            effect = "DNS queries to this host's addresses may go unanswered"
            self._alarm = f"cannot write the nftables table {TABLE}, so {effect}: {error.strerror}"
            raise
        self._alarm = ""

    def _write(self, chains: str) -> None:
        self._cache = self._cache or NftablesCache()
        if self._cache.recall(_unknown_chains, TABLE) == chains:
            return
        table = f"table {FAMILY} {TABLE}"
        if chains:
            nftables.define_table(FAMILY, TABLE, f"add {table}\ndelete {table}\n{table} {{\n{chains}\n}}\n")
        elif not nftables.remove_table(FAMILY, TABLE):
            return
        self._cache.replaced(chains, TABLE)


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    nftables.remove_table(FAMILY, TABLE)


def _unknown_chains() -> str | None:
    """Return an empty string if there is no table, or None if another process has written or changed it."""
    return "" if nftables.list_table(FAMILY, TABLE) is None else None


@functools.cache
def _is_supported() -> bool:
    """Raises: OSError, which is not cached."""
    chains = "\n".join(_chains((DNS_SERVER,), "lo", DNS_SERVER))
    return nftables.is_supported(f"table {FAMILY} {TABLE} {{\n{chains}\n}}\n")


def _chains(hosts: tuple[str, ...], docker_bridge: str, docker_host: str) -> Iterator[str]:
    """Yield the lines that define the chains.

    input        Rewrites destination port 53 to our port, after all other rules.
    output       Rewrites our source port back to 53, before all other rules. Firewalls and conntrack therefore see
                 only port 53 in both directions.
    prerouting   Handles queries that unattached Docker containers send to our fixed DNS addresses. Such a query
                 goes to the container's default gateway, and would leave the host. DNAT sends the query to the
                 host's own address instead. If the container has other DNS servers too, DNAT sends the query to a
                 closed port, so that the container fails over to those servers at once.
    """
    listeners = [("ip6" if ":" in host else "ip", host, protocol) for host in hosts for protocol in ("udp", "tcp")]
    if listeners:
        yield "chain input { type filter hook input priority 1000;"
        for ip, host, protocol in listeners:
            yield f"{ip} daddr {host} {protocol} dport 53 {protocol} dport set {DNS_SERVER_HOST_PORT}"
        yield "}\nchain output { type filter hook output priority -1000;"
        for ip, host, protocol in listeners:
            yield f"{ip} saddr {host} {protocol} sport {DNS_SERVER_HOST_PORT} {protocol} sport set 53"
        yield "}"
    if docker_host:
        yield "chain prerouting { type nat hook prerouting priority -120;"
        for bridge in (docker_bridge, *OTHER_DOCKER_BRIDGES):
            query = f'iifname "{bridge}" meta l4proto {{ tcp, udp }} th dport 53'
            yield f"ip daddr {DNS_SERVER} {query} dnat ip to {docker_host}"
            yield f"ip daddr {DNS_NO_RECURSION_ADDRESS} {query} dnat ip to {docker_host}:{CLOSED_PORT}"
        yield "}"
