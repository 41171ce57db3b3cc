"""Finds rules of other programs that overwrite the whole mark of packets, for `weave doctor`. It only reads.

The eBPF programs and our tables tell each other about a packet by bits of its mark. wg-quick and recipes for two
uplinks copy the mark of the connection over all of it, so those bits are lost.
"""

from __future__ import annotations

import contextlib
import errno
import re
from collections.abc import Iterator

from core.health.diagnostic import LOOK, Finding
from datapath.firewall import iptables_accept, nftables

WHOLE_IN_IPTABLES = re.compile(r"-j (MARK --set-xmark \w+/|CONNMARK --restore-mark --nfmask )0xffffffff\b")
"""As iptables-save prints it, however the rule was typed."""
WHOLE_IN_NFTABLES = re.compile(r"\bmeta mark set (?!.*\bmeta mark\b)")
"""The new mark is not computed from the old one."""
FAMILIES = {"iptables-nft": "ip", "ip6tables-nft": "ip6"}
RULES_MAX = 5
"""Rules that are named."""
EFFECT = "network policies, services and encrypted VXLAN can fail for the packets that it matches"


def mark_findings(bridge: str, port: int) -> Iterator[Finding]:
    """Yield a finding for each such rule. `port` is the UDP port of the overlay. Raises: OSError."""
    saved = list(_rules_of_iptables())
    rules = [f"{program} -t {table} {rule}" for program, table, rule in saved if WHOLE_IN_IPTABLES.search(rule)]
    # nft shows the rules of iptables-nft, too, but translates their masks badly.
    lines, unreadable = _ruleset()
    rules += _in_nftables(lines, skipped={f"{FAMILIES.get(program)} {table}" for program, table, _ in saved})
    if unreadable:
        text = f"nft crashes on tables written by a newer nft, so these were not checked: {', '.join(unreadable)}"
        yield Finding(LOOK, "firewall", text, "weavenet is not affected; a newer nft can list them")
    spares_us = re.compile(rf'(! -i |iif(name)? != "){re.escape(bridge)}[" ]')
    advice = (
        f"restrict the rule to its own bits (a mask such as 0xffff), or exclude packets from {bridge} "
        f"""('! -i {bridge}', 'iifname != "{bridge}"') and to UDP port {port}"""
    )
    for rule in [rule for rule in rules if not spares_us.search(rule)][:RULES_MAX]:
        yield Finding(LOOK, "firewall", f"a rule overwrites the whole packet mark ({rule}): {EFFECT}", advice)


def _rules_of_iptables() -> Iterator[tuple[str, str, str]]:
    """Yield tool, table and text of each rule."""
    for program in (*iptables_accept.PROGRAMS[4], *iptables_accept.PROGRAMS[6]):
        table = ""
        # Without a table's name, this lists the tables that exist and creates none.
        for line in _lines(f"{program}-save"):
            if line.startswith("*"):
                table = line[1:]
            elif line.startswith("-A "):
                yield program, table, line


def _ruleset() -> tuple[list[str], list[str]]:
    """Return the lines of all nftables tables, and the tables that nft crashes on. Raises: OSError."""
    listing = ("nft", "--terse", "--stateless", "list")
    with contextlib.suppress(nftables.ToolCrashError):
        return _lines(*listing, "ruleset"), []
    lines, unreadable = list[str](), list[str]()
    for table in dict.fromkeys((chain["family"], chain["table"]) for chain in nftables.list_chains()):
        try:
            lines += _lines(*listing, "table", *table)
        except nftables.ToolCrashError:
            unreadable.append(" ".join(table))
    return lines, unreadable


def _in_nftables(lines: list[str], *, skipped: set[str]) -> Iterator[str]:
    place = {"table": "", "chain": ""}
    for line in lines:
        word, _, rest = line.partition(" ")
        if word in place:
            place[word] = rest.partition(" {")[0]
        elif WHOLE_IN_NFTABLES.search(line) and place["table"] not in skipped:
            yield f"nftables chain {place['table']} {place['chain']}: {line}"


def _lines(program: str, *words: str) -> list[str]:
    """Return what a tool prints; nothing if it is not installed. Raises: OSError."""
    try:
        return [line.strip() for line in nftables.run_tool(program, *words).stdout.splitlines()]
    except OSError as error:
        if error.errno != errno.ENOPKG:
            raise
        return []
