"""Exempts VXLAN packets from connection tracking: the nftables table `weave-notrack`.

The VXLAN source port is a hash of the inner flow, so each connection between containers would create one or two
conntrack entries, and a full table drops new connections. However, untracked packets skip NAT and do not match
`ct state new`. A neighbour's packets are therefore exempted only while

* no firewall rule depends on their state (`datapath.firewall.stateful_rules`), and
* a probe packet to that neighbour is tracked but not translated.

Both conditions are checked again whenever the host's rules change. Exemptions expire unless they are renewed, so
tracking resumes if no agent is watching the rules.
"""

from __future__ import annotations

import errno
import time
from collections.abc import Iterable

from datapath.firewall import conntrack, iptables_accept, nftables, nftables_netlink, stateful_rules
from datapath.ipsec.overlay_firewall_by_ipsec import MARK
from datapath.kernel_errors import OPERATING_ERRORS, is_transient

FAMILY, TABLE = "inet", "weave-notrack"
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
        self._checked: object = None
        """Rules and neighbours at the last check."""
        self._written: tuple[AddressPair, ...] | None = None
        self._renew_at_s = self._next_check_at_s = 0.0
        self._alarm = ""

    def check(self) -> str:
        """Bring the table up to date; return an alarm if it cannot be written. Cheap if nothing has changed."""
        started_s = time.monotonic()
        if started_s < self._next_check_at_s or not conntrack.may_track():
            return self._alarm
        try:
            neighbours = tuple(sorted(self.neighbours.copy()))
            state = (nftables_netlink.generation(), iptables_accept.legacy_fingerprint(), neighbours)
            if state != self._checked or started_s >= self._renew_at_s:
                self._write(self._exemptions(neighbours), started_s)
            self._checked, self._alarm = state, ""
        except OSError as error:
            if error.errno in (*nftables.NO_TABLE, errno.EINVAL):
                # This kernel cannot exempt packets. `weave doctor` warns before its conntrack table is full.
                self._next_check_at_s = started_s + RENEW_S
                return ""
            if not is_transient(error):
                self._alarm = f"cannot write the nftables table {TABLE}: {error.strerror}"
        self._next_check_at_s = started_s + min((time.monotonic() - started_s) / DUTY_CYCLE, RENEW_S)
        return self._alarm

    def _exemptions(self, neighbours: Iterable[str]) -> tuple[AddressPair, ...]:
        pairs = tuple(filter(None, map(self._tracked_pair, neighbours)))
        try:
            return () if not pairs or stateful_rules.needs_tracking(self._port) else pairs
        except (*OPERATING_ERRORS, TypeError):
            # The rules cannot be read or parsed. Tracking is always safe.
            return ()

    def _tracked_pair(self, neighbour: str) -> AddressPair | None:
        """Return the addresses of packets to a neighbour, if these are tracked and not translated."""
        try:
            source, reply = conntrack.trace(neighbour, self._port, MARK)
        except OSError:
            return None
        return (neighbour.partition("%")[0], source) if reply == (neighbour.partition("%")[0], source) else None

    def _write(self, pairs: tuple[AddressPair, ...], now_s: float) -> None:
        has_table = nftables_netlink.has_table(FAMILY, TABLE)
        if pairs == self._written and has_table == bool(pairs) and now_s < self._renew_at_s:
            return
        if pairs:
            nftables.define_table(TABLE, _script(pairs, self._port))
        elif has_table:
            remove()
        self._written, self._renew_at_s = pairs, now_s + RENEW_S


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
