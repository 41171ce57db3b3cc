"""Redirects DNS queries from port 53 of the host to weavenet's DNS server, with the nftables table `weave-names`.

Pi-hole, dnsmasq and similar servers bind port 53 on the wildcard address, which fails if any socket is bound to port 53
of a specific address. To let such servers start, weavenet's DNS server listens on another port, and this table rewrites
the port in queries and responses.

The table also serves Docker containers that are configured to use weavenet's DNS server but are not attached to the
overlay network. It redirects their queries to an address of the host.
"""

import functools

from core.defaults import DNS_NO_RECURSION_ADDRESS, DNS_SERVER, DNS_SERVER_HOST_PORT, OTHER_DOCKER_BRIDGES
from datapath.firewall import hooks, writer
from datapath.firewall.expressions import destination, device, source
from datapath.firewall.table import Chain, Table

FAMILY, TABLE = "inet", "weave-names"
CLOSED_PORT = 4
"""Unassigned by IANA."""


class RedirectTable:
    """Manages the table. Calls must not overlap."""

    def __init__(self) -> None:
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
            table = _table(hosts, docker_bridge, docker_host)
            if not table.chains:
                remove()
            elif not writer.is_installed(table):
                writer.apply(table)
        except OSError as error:
            effect = "DNS queries to this host's addresses may go unanswered"
            self._alarm = f"cannot write the nftables table {TABLE}, so {effect}: {error.strerror}"
            raise
        self._alarm = ""


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    writer.remove(FAMILY, TABLE)


@functools.cache
def _is_supported() -> bool:
    """Raises: OSError, which is not cached."""
    return writer.is_supported(_table((DNS_SERVER,), "lo", DNS_SERVER))


def _table(hosts: tuple[str, ...], docker_bridge: str, docker_host: str) -> Table:
    """Return the table, with those of its chains that are needed.

    input        Rewrites destination port 53 to our port, after all other rules.
    output       Rewrites our source port back to 53, before all other rules. Firewalls and conntrack therefore see
                 only port 53 in both directions.
    prerouting   Handles queries that unattached Docker containers send to our fixed DNS addresses. Such a query
                 goes to the container's default gateway, and would leave the host. DNAT sends the query to the
                 host's own address instead. If the container has other DNS servers too, DNAT sends the query to a
                 closed port, so that the container fails over to those servers at once.
    """
    chains = []
    if hosts:
        listeners, port = [(host, protocol) for host in hosts for protocol in ("udp", "tcp")], DNS_SERVER_HOST_PORT
        queries = (f"{destination(host)} {name} dport 53 {name} dport set {port}" for host, name in listeners)
        responses = (f"{source(host)} {name} sport {port} {name} sport set 53" for host, name in listeners)
        chains.append(Chain("input", tuple(queries), hooks.NAMES_INPUT))
        chains.append(Chain("output", tuple(responses), hooks.NAMES_OUTPUT))
    if docker_host:
        rules = []
        for bridge in (device(docker_bridge), *(f'"{pattern}"' for pattern in OTHER_DOCKER_BRIDGES)):
            query = f"iifname {bridge} meta l4proto {{ tcp, udp }} th dport 53"
            rules.append(f"ip daddr {DNS_SERVER} {query} dnat ip to {docker_host}")
            rules.append(f"ip daddr {DNS_NO_RECURSION_ADDRESS} {query} dnat ip to {docker_host}:{CLOSED_PORT}")
        chains.append(Chain("prerouting", tuple(rules), hooks.NAMES_DNAT))
    return Table(TABLE, tuple(chains))
