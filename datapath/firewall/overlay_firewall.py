"""The overlay firewall: the nftables table `weave-guard`, which drops unencrypted VXLAN when there is a password.

VXLAN packets pass only to and from neighbours for which there is an exception. The driver calls `ensure` to create the
table, and `allow` and `disallow` to change the exceptions. There are two sets of these, and two more for IPv6
addresses, `trusted-ipv6` and `sealed-ipv6`:

    trusted   VXLAN passes unencrypted
    sealed    VXLAN passes only inside our own ESP, recognised by its `reqid`. For incoming packets the rule checks how
              they were decrypted, for outgoing ones the route by which they will be encrypted

All other packets to the overlay's UDP port are dropped, in both directions. The kernel alone does that, so the port
stays closed while no agent runs, after somebody flushes the IPsec policies, and after somebody flushes other tables
(`iptables -F`).

Outgoing packets must also carry the bit `MARK`, which only our eBPF programs set. Without it, a user of this host who
is not root, or a container whose packets leave with the host's address, could send VXLAN to a neighbour in the host's
name. The bit is checked at the last hook that packets from the host's addresses pass, after source NAT. If another
program clears the marks, the fast datapath fails, and the sleeve takes over.

On a kernel whose nftables does not support such tables, IPsec policies take their place
(`datapath.ipsec.overlay_firewall_by_ipsec`).

Each change is one transaction, so there is no moment without rules. The rules are recognised by their comments, because
the output of `nft` differs between its versions.
"""

from __future__ import annotations

import errno
import functools
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from datapath.firewall import nftables
from datapath.firewall.nftables import Command, match
from datapath.firewall.nftables_cache import NftablesCache
from datapath.ipsec import overlay_firewall_by_ipsec
from datapath.ipsec.overlay_firewall_by_ipsec import MARK

FAMILY = "inet"
"""The table covers IPv4 and IPv6."""
TABLE = "weave-guard"
TRUSTED, SEALED = "trusted", "sealed"
BY_IPV6 = "-ipv6"
"""Follows these names in the names of the sets for IPv6."""
PRIORITY = 300
"""After all rules that may still change the addresses or the route of a packet. Rules that drop earlier still work."""
TRIAL_PORT = 65_398
"""A UDP port that nobody uses, for scripts that are only checked."""
HOOKS = ("input", "output")
"""Each hook has a chain of its name, which sends packets to the port on to the chain `<hook>-overlay`."""
LAST = "postrouting"
"""The chain and hook in which `MARK` is checked."""


@dataclass(frozen=True, slots=True)
class Table:
    """The overlay firewall as it was observed."""

    port: int
    """UDP port that it protects; 0 when the rule that names it is missing."""
    is_whole: bool
    """Whether all rules are there."""
    trusted: tuple[str, ...]
    """Addresses with which VXLAN passes unencrypted, sorted."""
    sealed: tuple[str, ...]
    """Addresses with which VXLAN passes inside ESP, sorted."""
    drops: Mapping[str, int]
    """Packets dropped since the rules were created, by hook; empty if IPsec policies take the place of the table."""


def reqid_of(port: int) -> int:
    """Return the `reqid` of our IPsec associations and policies: the letters `we` and the port."""
    return int.from_bytes(b"we", "big") << 16 | port


def observe(rules: NftablesCache | None = None) -> Table | None:
    """Return the overlay firewall; None when there is none. `rules` is a cache of tables. Raises: OSError."""
    table = _observe_table() if rules is None else rules.recall(_observe_table, TABLE)
    if table is not None:
        return table
    policies = overlay_firewall_by_ipsec.observe()
    if policies is None:
        return None
    port, is_whole, trusted = policies
    return Table(port, is_whole, trusted, (), {})


def ensure(port: int, trusted: tuple[str, ...] = ()) -> None:
    """Create or repair the rules and add `trusted`, in one transaction; other exceptions stay. Raises: OSError."""
    try:
        rules = [*_rules(port, with_esp=can_match_esp(port)), *_mark_rules(port, is_supported=can_match_source())]
        nftables.define_table(TABLE, [*rules, *(_element("add", TRUSTED, address) for address in trusted)])
    except OSError as error:
        if error.errno not in nftables.LACKING:
            raise
        overlay_firewall_by_ipsec.ensure(port, trusted)
    else:
        overlay_firewall_by_ipsec.remove()


def unsupported_reason() -> str:
    """Return why this kernel cannot block unencrypted VXLAN, and what to do; empty when it can. Changes nothing."""
    try:
        nftables.check(_rules(TRIAL_PORT, with_esp=False))
    except OSError as error:
        if error.errno not in nftables.NO_TABLE:
            # No feature is missing. If the error persists, writing the table reports it, and VXLAN stays off.
            return ""
        try:
            overlay_firewall_by_ipsec.check_support(TRIAL_PORT)
        except OSError:
            return (
                f"the kernel cannot block unencrypted VXLAN, which is required with a password ({error.strerror}): "
                "load the module nf_tables (with CONFIG_NF_TABLES_INET), or xfrm_user (CONFIG_XFRM_USER)"
            )
    return ""


def can_match_esp(port: int) -> bool:
    """Say whether nftables rules of this kernel can recognise our ESP (CONFIG_NFT_XFRM). Changes nothing."""
    try:
        nftables.check(_rules(port, with_esp=True))
    except OSError as error:
        # A timeout or a crash says nothing about the kernel. If it persists, writing the table reports it.
        return error.errno in (errno.EAGAIN, errno.ENOEXEC)
    return True


@functools.cache
def can_match_source() -> bool:
    """Say whether nftables can recognise packets from the host's own addresses (CONFIG_NFT_FIB_INET).

    If not, `MARK` is not checked. This is tried once, and changes nothing. Raises: OSError.
    """
    table = {"add": {"table": {"family": FAMILY, "name": TABLE}}}
    return nftables.is_supported([table, *_mark_rules(1, is_supported=True)])


def allow(name: str, address: str) -> None:
    """Add an address to the set `name`. Raises: OSError; EAGAIN while there is no overlay firewall."""
    if name == TRUSTED and _has_policies():
        overlay_firewall_by_ipsec.allow(address)
        return
    try:
        nftables.change_table(TABLE, [_element("add", name, address)])
    except FileNotFoundError as error:
        raise BlockingIOError(errno.EAGAIN, "the overlay firewall is not installed yet") from error


def disallow(name: str, address: str) -> bool:
    """Remove an address from the set `name`; say whether it was there. Raises: OSError."""
    if name == TRUSTED and _has_policies():
        return overlay_firewall_by_ipsec.disallow(address)
    try:
        nftables.change_table(TABLE, [_element("delete", name, address)])
    except FileNotFoundError:
        return False
    return True


def remove() -> bool:
    """Remove the overlay firewall with all exceptions; say whether it was there. Raises: OSError."""
    removed = (nftables.remove_table(FAMILY, TABLE), overlay_firewall_by_ipsec.remove())
    return any(removed)


def _observe_table() -> Table | None:
    items = nftables.list_table(FAMILY, TABLE)
    return None if items is None else _parse(items)


def _has_policies() -> bool:
    return overlay_firewall_by_ipsec.observe() is not None


def _rules(port: int, *, with_esp: bool) -> list[Command]:
    commands: list[Command] = [{"add": {"table": {"family": FAMILY, "name": TABLE}}}]
    for name in (TRUSTED, SEALED) if with_esp else (TRUSTED,):
        commands.append({"add": {"set": _in_table(table=TABLE, name=name, type="ipv4_addr")}})
        commands.append({"add": {"set": _in_table(table=TABLE, name=name + BY_IPV6, type="ipv6_addr")}})
    for hook in HOOKS:
        base = {"type": "filter", "hook": hook, "prio": PRIORITY, "policy": "accept"}
        commands.append({"add": {"chain": _in_table(table=TABLE, name=f"{hook}-overlay")}})
        commands.append({"add": {"chain": _in_table(table=TABLE, name=hook, **base)}})
        commands.extend({"flush": {"chain": _in_table(table=TABLE, name=name)}} for name in (hook, f"{hook}-overlay"))
    for hook in HOOKS:
        inbound = hook == "input"
        esp_of_ours = {"ipsec": {"key": "reqid", "dir": "in" if inbound else "out", "spnum": 0}}
        to_port = match({"payload": {"protocol": "udp", "field": "dport"}}, port)
        commands.append(_rule(hook, f"port {port}", to_port, {"jump": {"target": f"{hook}-overlay"}}))
        rules = f"{hook}-overlay"
        for protocol, suffix in (("ip", ""), ("ip6", BY_IPV6)):
            peer = {"payload": {"protocol": protocol, "field": "saddr" if inbound else "daddr"}}
            trusted, sealed = TRUSTED + suffix, SEALED + suffix
            commands.append(_rule(rules, trusted, match(peer, f"@{trusted}"), {"accept": None}))
            if with_esp:
                is_sealed = (match(peer, f"@{sealed}"), match(esp_of_ours, reqid_of(port)))
                commands.append(_rule(rules, sealed, *is_sealed, {"accept": None}))
        commands.append(_rule(rules, "drop", {"counter": {"packets": 0, "bytes": 0}}, {"drop": None}))
    return commands


def _mark_rules(port: int, *, is_supported: bool) -> list[Command]:
    base = {"type": "filter", "hook": LAST, "prio": PRIORITY, "policy": "accept"}
    to_port = match({"payload": {"protocol": "udp", "field": "dport"}}, port)
    # Packets that this host only routes, for a host behind it, come from another address and need no mark.
    from_local = match({"fib": {"flags": ["saddr"], "result": "type"}}, "local")
    is_marked = {"&": [{"meta": {"key": "mark"}}, MARK]}
    unmarked = {"match": {"op": "!=", "left": is_marked, "right": MARK}}
    counter = {"counter": {"packets": 0, "bytes": 0}}
    rule = _rule(LAST, "drop", to_port, from_local, unmarked, counter, {"drop": None})
    return [
        {"add": {"chain": _in_table(table=TABLE, name=LAST, **base)}},
        {"flush": {"chain": _in_table(table=TABLE, name=LAST)}},
        *([rule] if is_supported else []),
    ]


def _parse(items: list[dict[str, Any]]) -> Table:
    sets: dict[str, tuple[str, ...]] = {}
    rules: dict[str, list[str]] = {}
    hooks: list[str] = []
    drops = dict.fromkeys((*HOOKS, LAST), 0)
    port = 0
    for item in items:
        if "set" in item:
            # Elements in another form, for example with a comment, were not added by us.
            addresses = (element for element in item["set"].get("elem", ()) if isinstance(element, str))
            sets[item["set"]["name"]] = tuple(sorted(addresses))
        elif "chain" in item and item["chain"].get("hook") == item["chain"]["name"]:
            hooks.append(item["chain"]["name"])
        elif "rule" in item:
            chain, comment = item["rule"]["chain"], item["rule"].get("comment", "")
            rules.setdefault(chain, []).append(comment)
            if comment.startswith("port "):
                port = int(comment.split()[1])
            elif comment == "drop":
                counters = [part["counter"]["packets"] for part in item["rule"]["expr"] if "counter" in part]
                drops[chain.removesuffix("-overlay")] = sum(counters)
    wanted = {hook: [f"port {port}"] for hook in HOOKS}
    ours = (TRUSTED, SEALED, TRUSTED + BY_IPV6, SEALED + BY_IPV6)
    wanted |= {f"{hook}-overlay": [name for name in ours if name in sets] + ["drop"] for hook in HOOKS}
    wanted |= {LAST: ["drop"]} if can_match_source() else {}
    is_whole = sorted(hooks) == sorted((*HOOKS, LAST)) and rules == wanted and TRUSTED + BY_IPV6 in sets
    trusted, sealed = (sets.get(name, ()) + sets.get(name + BY_IPV6, ()) for name in (TRUSTED, SEALED))
    return Table(port, is_whole, trusted, sealed, drops)


def _rule(chain: str, comment: str, *expressions: dict[str, Any]) -> Command:
    return {"add": {"rule": _in_table(table=TABLE, chain=chain, comment=comment, expr=list(expressions))}}


def _element(verb: str, name: str, address: str) -> Command:
    in_family = name + BY_IPV6 if ":" in address else name
    return {verb: {"element": _in_table(table=TABLE, name=in_family, elem=[address])}}


def _in_table(**fields: Any) -> dict[str, Any]:
    return {"family": FAMILY, **fields}
