"""Finds rules of other firewalls that may block weavenet, for `weave doctor`: iptables of both backends, and nftables.

It only reads. `datapath.checks.diagnostics` calls `foreign_findings`.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterable, Iterator
from typing import Any

from core.health.diagnostic import LOOK, OK, WRONG, Finding
from datapath.firewall import iptables_accept, nat, nftables

OURS = (nat.TABLE, "weave-guard")
FIREWALLD = ("inet", "firewalld")
ZONE_TIMEOUT_S = 3


def foreign_findings(bridge: str, port: int, versions: Iterable[int]) -> Iterator[Finding]:
    """Yield the findings on other firewalls. `port` is the UDP port of the overlay; the control port is the one
    before."""
    versions = tuple(versions)
    has_edge = nat.observe() is not None
    found = [*_iptables(bridge, port, versions, has_edge=has_edge), *_nftables(bridge, has_edge=has_edge)]
    yield from found or [Finding(OK, "firewall", "no other firewall drops packets by default")]


def _iptables(bridge: str, port: int, versions: tuple[int, ...], *, has_edge: bool) -> Iterator[Finding]:
    for program, shown in iptables_accept.chains(versions, "INPUT"):
        if iptables_accept.would_drop(shown, "INPUT") and not _mentions(shown, port):
            text = f"{program} drops incoming packets by default, and no INPUT rule mentions weavenet's ports"
            advice = f"allow TCP {port - 1}, UDP {port - 1} and UDP {port} from all other hosts"
            yield Finding(LOOK, "firewall", text, advice)
    for program, shown in iptables_accept.chains(versions):
        if iptables_accept.would_drop(shown):
            missing = [rule for rule in iptables_accept.marked(bridge) if iptables_accept.is_missing(rule, shown)]
            is_passed = not missing or iptables_accept.is_present(iptables_accept.MARK_ALONE, shown)
            what = f"{program} drops forwarded packets by default"
            if has_edge and not is_passed:
                commands = " && ".join(f"{program} -A FORWARD {rule.text}" for rule in missing)
                advice = f"run 'weave launch', which appends its rules, or run: {commands}"
                yield Finding(WRONG, "firewall", f"{what}, including the traffic of this exposed host", advice)
            else:
                how = (
                    "weavenet's rules accept the traffic of this exposed host"
                    if is_passed
                    else "'weave expose' adds the rules it needs"
                )
                yield Finding(OK, "firewall", f"{what}; {how}")
    for program in iptables_accept.missing(iptables_accept.within(bridge), iptables_accept.filtered_versions()):
        text = f"{program} drops broadcast and multicast between containers, because this host filters bridged traffic"
        advice = (
            f"run 'weave launch', which appends a rule, or run: {program} -A FORWARD "
            f"{iptables_accept.within(bridge).text}"
        )
        yield Finding(LOOK, "firewall", text, advice)


def _nftables(bridge: str, *, has_edge: bool) -> Iterator[Finding]:
    try:
        chains = [chain for chain in nftables.list_chains() if chain.get("hook") == "forward"]
    except OSError as error:
        yield Finding(LOOK, "firewall", f"cannot read the nftables rules: {error.strerror}", "see 'nftables' above")
        return
    for chain in chains:
        if chain.get("policy") == "drop" and not _is_known(chain):
            where = f"{chain['family']} {chain['table']} {chain['name']}"
            text = f"nftables chain {where} drops forwarded packets by default"
            advice = f"add to that chain: iifname {bridge} accept; oifname {bridge} accept"
            yield Finding(WRONG if has_edge else LOOK, "firewall", text, advice)
    if any((chain["family"], chain["table"]) == FIREWALLD for chain in chains):
        yield _firewalld(bridge, has_edge=has_edge)


def _firewalld(bridge: str, *, has_edge: bool) -> Finding:
    zone = _zone_of(bridge)
    if zone is None:
        text = f"firewalld did not report the zone of {bridge} within {ZONE_TIMEOUT_S} s"
        return Finding(LOOK, "firewall", text, f"it should be 'trusted': firewall-cmd --get-zone-of-interface={bridge}")
    text = f"firewalld has {bridge} in zone {zone}" if zone else f"firewalld has no zone for {bridge}"
    if zone == "trusted":
        return Finding(OK, "firewall", text)
    advice = (
        f"firewall-cmd --permanent --zone=trusted --add-interface={bridge} && firewall-cmd --reload; "
        "other programs cannot add rules to its chains"
    )
    return Finding(WRONG if has_edge and not zone else LOOK, "firewall", text, advice)


def _zone_of(bridge: str) -> str | None:
    """Return the bridge's zone in firewalld; empty when it has none, None when firewalld does not answer in time."""
    if shutil.which("firewall-cmd") is None:
        return ""
    words = ("firewall-cmd", f"--get-zone-of-interface={bridge}")
    try:
        done = subprocess.run(
            words, capture_output=True, encoding="utf-8", errors="replace", timeout=ZONE_TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired:
        return None
    except OSError:
        return ""
    return done.stdout.strip() if done.returncode == 0 else ""


def _is_known(chain: dict[str, Any]) -> bool:
    """Say whether a chain is ours, or belongs to iptables and is examined by its own tool."""
    is_of_iptables = (chain["table"], chain["name"]) == ("filter", iptables_accept.CHAIN) and chain["family"] in (
        "ip",
        "ip6",
    )
    if is_of_iptables:
        return shutil.which(iptables_accept.PROGRAMS[4][0], path=nftables.environment()["PATH"]) is not None
    return chain["table"] in OURS


def _mentions(shown: list[str], port: int) -> bool:
    """Say whether any rule names the control port or the overlay port."""
    return any(str(port - 1) in line or str(port) in line for line in shown)
