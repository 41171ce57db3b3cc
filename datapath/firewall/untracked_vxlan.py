"""Exempts VXLAN packets from connection tracking, with the nftables table `weave-notrack`.

The VXLAN source port is a hash of the inner flow, so each connection between containers would create one or two
conntrack entries, and a full conntrack table drops new connections. However, untracked packets skip NAT and do not
match `ct state new`. Packets to and from a neighbouring host are therefore exempted only while both conditions hold:

* No firewall rule depends on their conntrack state (`datapath.firewall.stateful_rules`).
* No NAT rule applies to them. To check this, the module sends a probe to that host and reads its conntrack entry.

Both conditions are checked again for all neighbours whenever the host's rules change. Exemptions expire unless they are
renewed, so tracking resumes if no agent is watching the rules.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Iterable

from pyroute2.netlink import NETLINK_NETFILTER

from datapath.firewall import agent_ports, conntrack, iptables_accept, nftables, nftables_netlink, stateful_rules
from datapath.firewall.nftables_cache import NFT_GROUPS, table_of
from datapath.ipsec.overlay_firewall_by_ipsec import MARK
from datapath.kernel_errors import OPERATING_ERRORS, is_transient
from datapath.netlink import client

FAMILY, TABLE = "inet", "weave-notrack"
WRITTEN_ON_JOINS = frozenset((TABLE, agent_ports.TABLE))
"""Our tables that change with every new host. Neither affects the two conditions."""
PRIORITY = -250
"""After the `raw` table of iptables (-300), and before connection tracking (-200)."""
TIMEOUT_S, RENEW_S = 300, 120
DUTY_CYCLE = 0.05
"""The maximum fraction of time spent on checks, which matters on hosts with large, frequently changing rulesets."""
UDP_HEADER_SIZE = 8

AddressPair = tuple[str, str]
"""A neighbour's address, and the local source address for it."""


class UntrackedVxlan:
    """Manages the table. One thread calls `check`; another may set `neighbours`."""

    def __init__(self, port: int) -> None:
        """`port` is the VXLAN port."""
        self._port = port
        self.neighbours: dict[str, None] = {}
        """Addresses of the neighbours that are reached by VXLAN."""
        self._notifications = client.Notifications(NETLINK_NETFILTER, NFT_GROUPS)
        self._legacy_rules: tuple[bytes, ...] = ()
        self._pairs: dict[str, AddressPair | None] = {}
        """The result of each neighbour's probe under the present rules."""
        self._needs_tracking: bool | None = None
        """Whether the present rules need tracking; None until they have been read."""
        self._checked: tuple[str, ...] | None = None
        """The neighbours for which the table is up to date."""
        self._written: tuple[AddressPair, ...] | None = None
        self._renew_at_s = self._next_check_at_s = 0.0
        self._alarm = ""

    def close(self) -> None:
        """Stop watching the rules. The exemptions remain until they expire."""
        self._notifications.close()

    def check(self) -> str:
        """Bring the table up to date; return an alarm if it cannot be written. Cheap if nothing has changed."""
        started_s = time.monotonic()
        if started_s < self._next_check_at_s or not conntrack.may_track():
            return self._alarm
        try:
            self._forget_outdated(started_s)
            neighbours = tuple(sorted(self.neighbours.copy()))
            if neighbours != self._checked:
                self._write(self._exemptions(neighbours))
            self._checked, self._alarm = neighbours, ""
        except OSError as error:
            if error.errno in (*nftables.NO_TABLE, errno.EINVAL):
                # This kernel cannot exempt packets. `weave doctor` warns before its conntrack table is full.
                self._next_check_at_s = started_s + RENEW_S
                return ""
            if not is_transient(error):
                self._alarm = f"cannot write the nftables table {TABLE}: {error.strerror}"
        self._next_check_at_s = started_s + min((time.monotonic() - started_s) / DUTY_CYCLE, RENEW_S)
        return self._alarm

    def _forget_outdated(self, now_s: float) -> None:
        """Discard the results that changed rules may have invalidated, and all of them before a renewal."""
        legacy_rules, changes = iptables_accept.legacy_fingerprint(), self._notifications.take()
        tables = {table_of(*change) for change in changes or ()} - {""}
        is_renewal = now_s >= self._renew_at_s
        if is_renewal:
            self._written, self._renew_at_s = None, now_s + RENEW_S
        if is_renewal or changes is None or tables - WRITTEN_ON_JOINS or legacy_rules != self._legacy_rules:
            self._legacy_rules, self._pairs, self._needs_tracking, self._checked = legacy_rules, {}, None, None
        elif TABLE in tables:
            self._checked = None

    def _exemptions(self, neighbours: Iterable[str]) -> tuple[AddressPair, ...]:
        known = self._pairs
        self._pairs = {peer: known[peer] if peer in known else self._tracked_pair(peer) for peer in neighbours}
        pairs = tuple(filter(None, self._pairs.values()))
        if pairs and self._needs_tracking is None:
            try:
                self._needs_tracking = stateful_rules.needs_tracking(self._port)
            except (*OPERATING_ERRORS, TypeError):
                # The rules cannot be read or parsed. Tracking is always safe.
                return ()
        return () if self._needs_tracking else pairs

    def _tracked_pair(self, neighbour: str) -> AddressPair | None:
        """Return the addresses of packets to a neighbour, if these are tracked and not translated."""
        try:
            source, reply = conntrack.trace(neighbour, self._port, MARK)
        except OSError:
            return None
        return (neighbour.partition("%")[0], source) if reply == (neighbour.partition("%")[0], source) else None

    def _write(self, pairs: tuple[AddressPair, ...]) -> None:
        has_table = nftables_netlink.has_table(FAMILY, TABLE)
        if pairs == self._written and has_table == bool(pairs):
            return
        if pairs:
            nftables.define_table(TABLE, _script(pairs, self._port))
        elif has_table:
            remove()
        self._written = pairs


def remove() -> None:
    """Remove the table, if there is one. Raises: OSError."""
    nftables.remove_table(FAMILY, TABLE)


def _script(pairs: tuple[AddressPair, ...], port: int) -> str:
    table = f"table {FAMILY} {TABLE}"
    lines = [f"add {table}", f"delete {table}", f"{table} {{"]
    for ip, kind in (("ip", "ipv4_addr"), ("ip6", "ipv6_addr")):
        elements = ", ".join(" . ".join(pair) for pair in pairs if (":" in pair[0]) == (ip == "ip6"))
        lines.append(f"set {ip}_pairs {{ type {kind} . {kind}; timeout {TIMEOUT_S}s;")
        lines.append(f"elements = {{ {elements} }}; }}" if elements else "}")
    # The probe packets stay tracked, so that a new NAT rule is detected.
    is_vxlan = f"udp dport {port} udp length > {UDP_HEADER_SIZE + len(conntrack.NO_VXLAN)}"
    for hook, remote, local in (("prerouting", "saddr", "daddr"), ("output", "daddr", "saddr")):
        lines.append(f"chain {hook} {{ type filter hook {hook} priority {PRIORITY};")
        lines += [f"{is_vxlan} {ip} {remote} . {ip} {local} @{ip}_pairs notrack" for ip in ("ip", "ip6")]
        lines.append("}")
    return "\n".join((*lines, "}\n"))
