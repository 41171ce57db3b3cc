"""A `weave doctor` check that detects host firewalls that may block weavenet's traffic.

It reads the rules of iptables (both backends), nftables and firewalld, and changes nothing.
"""

from __future__ import annotations

import shutil
import socket
import subprocess
from collections.abc import Iterable, Iterator
from typing import Any

from core.health.diagnostic import ERROR, OK, WARNING, Finding
from datapath.firewall import iptables_accept, nat, nftables, overlay_firewall

OWN_TABLES = (nat.TABLE, overlay_firewall.TABLE)
FIREWALLD = ("inet", "firewalld")
ZONE = "weave"
"""The bridge's own zone in the manual. A policy that opens a shared zone would open its other interfaces too."""
ACCEPTING_ZONES = (ZONE, "trusted")
ZONE_TIMEOUT_S = 3


def foreign_findings(bridge: str, port: int, versions: Iterable[int]) -> Iterator[Finding]:
    """Yield the findings about other firewalls. `port` is the VXLAN port; the control port is `port - 1`."""
    versions = tuple(versions)
    has_edge = nat.observe() is not None
    findings = [*_iptables(bridge, port, versions, has_edge=has_edge), *_nftables(bridge, has_edge=has_edge)]
    yield from findings or [Finding(OK, "firewall", "no other firewall drops packets by default")]


def _iptables(bridge: str, port: int, versions: tuple[int, ...], *, has_edge: bool) -> Iterator[Finding]:
    for program, listing in iptables_accept.chains(versions, "INPUT"):
        if iptables_accept.would_drop(listing, "INPUT") and not _mentions_ports(program, port):
            text = f"{program} drops incoming packets by default, and no rule mentions weavenet's ports"
            advice = f"allow TCP {port - 1}, UDP {port - 1} and UDP {port} from all other hosts"
            yield Finding(WARNING, "firewall", text, advice)
    for program, listing in iptables_accept.chains(versions):
        if iptables_accept.would_drop(listing):
            missing = [rule for rule in iptables_accept.marked(bridge) if iptables_accept.is_missing(rule, listing)]
            is_accepted = not missing or iptables_accept.is_present(iptables_accept.MARK_ALONE, listing)
            problem = f"{program} drops forwarded packets by default"
            if has_edge and not is_accepted:
                commands = " && ".join(f"{program} -A FORWARD {rule.text}" for rule in missing)
                advice = f"run 'weave launch --resume', which appends its rules, or run: {commands}"
                yield Finding(ERROR, "firewall", f"{problem}, including the traffic of this exposed host", advice)
            else:
                remedy = (
                    "weavenet's rules accept the traffic of this exposed host"
                    if is_accepted
                    else "'weave expose' adds the rules it needs"
                )
                yield Finding(OK, "firewall", f"{problem}; {remedy}")
    if bridge not in (name for _, name in socket.if_nameindex()):
        # The launch that creates the bridge also appends its rule.
        return
    for program in iptables_accept.missing(iptables_accept.within(bridge), iptables_accept.filtered_versions()):
        text = f"{program} drops broadcast and multicast between containers, because this host filters bridged traffic"
        advice = (
            f"run 'weave launch --resume', which appends a rule, or run: {program} -A FORWARD "
            f"{iptables_accept.within(bridge).text}"
        )
        yield Finding(WARNING, "firewall", text, advice)


def _nftables(bridge: str, *, has_edge: bool) -> Iterator[Finding]:
    try:
        chains = [chain for chain in nftables.list_chains() if chain.get("hook") == "forward"]
    except OSError as error:
        yield Finding(WARNING, "firewall", f"cannot read the nftables rules: {error.strerror}", "see 'nftables' above")
        return
    for chain in chains:
        if chain.get("policy") == "drop" and not _is_checked_elsewhere(chain):
            where = f"{chain['family']} {chain['table']} {chain['name']}"
            text = f"nftables chain {where} drops forwarded packets by default"
            advice = (
                f"add to that chain: iifname {bridge} accept; oifname {bridge} accept; and for containers on Docker "
                "networks: iifname docker_gwbridge accept; ct status dnat accept"
            )
            yield Finding(ERROR if has_edge else WARNING, "firewall", text, advice)
    if any((chain["family"], chain["table"]) == FIREWALLD for chain in chains):
        yield _firewalld(bridge, has_edge=has_edge)


def _firewalld(bridge: str, *, has_edge: bool) -> Finding:
    zone = _zone_of(bridge)
    if zone is None:
        text = f"firewalld did not report the zone of {bridge} within {ZONE_TIMEOUT_S} s"
        return Finding(
            WARNING, "firewall", text, f"it should be '{ZONE}': firewall-cmd --get-zone-of-interface={bridge}"
        )
    text = f"firewalld has {bridge} in zone {zone}" if zone else f"firewalld has no zone for {bridge}"
    if zone in ACCEPTING_ZONES:
        return Finding(OK, "firewall", text)
    advice = (
        f"firewall-cmd --permanent --new-zone={ZONE}; firewall-cmd --permanent --zone={ZONE} --set-target=ACCEPT && "
        f"firewall-cmd --permanent --zone={ZONE} --change-interface={bridge} && firewall-cmd --reload; "
        "other programs cannot add rules to its chains"
    )
    return Finding(ERROR if has_edge and not zone else WARNING, "firewall", text, advice)


def _zone_of(bridge: str) -> str | None:
    """Return the bridge's firewalld zone; an empty string if it has none, or None on a timeout."""
    if shutil.which("firewall-cmd") is None:
        return ""
    command = ("firewall-cmd", f"--get-zone-of-interface={bridge}")
    try:
        result = subprocess.run(
            command, capture_output=True, encoding="utf-8", errors="replace", timeout=ZONE_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return None
    except OSError:
        return ""
    return result.stdout.strip() if result.returncode == 0 else ""


def _is_checked_elsewhere(chain: dict[str, Any]) -> bool:
    """Return whether a chain is ours, or belongs to iptables and is checked with iptables itself."""
    is_iptables_chain = (chain["table"], chain["name"]) == ("filter", iptables_accept.CHAIN) and chain["family"] in (
        "ip",
        "ip6",
    )
    if is_iptables_chain:
        return shutil.which(iptables_accept.PROGRAMS[4][0], path=nftables.environment()["PATH"]) is not None
    return chain["table"] in OWN_TABLES


def _mentions_ports(program: str, port: int) -> bool:
    """Return whether a rule mentions the control or VXLAN port. Frontends such as ufw use chains of their own."""
    return any(str(port - 1) in line or str(port) in line for line in iptables_accept.filter_table(program))
