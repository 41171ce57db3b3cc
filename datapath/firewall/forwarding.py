"""Turns IP forwarding on without making the host a router for strangers, with the table `weave-forwarding`.

Forwarding is one switch for the whole host. Once it is on, another customer on the provider's segment can add a route
through the host, and reach its private networks. If weavenet has turned it on, the table therefore drops new packets
from public to private addresses that arrive on an interface with a default route, unless DNAT has translated them.
Whoever turns forwarding on before us has meant the host to route, and is left alone.

The table stays after the last exposed address has gone, until `weave reset`. That we have turned forwarding on is
recorded in a sysctl, which survives a flush of the ruleset and ends at a reboot, exactly like the switch itself.
"""

import socket
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from core.kernel.nat_objects import NatRules
from datapath.firewall import nftables, private_sources
from datapath.firewall.expressions import IS_NOT_TRANSLATED, Json, ip_field, match_device
from datapath.firewall.nftables import Command, match
from datapath.firewall.nftables_cache import NftablesCache
from datapath.netlink import interfaces

FAMILY, TABLE = "inet", "weave-forwarding"
PRIORITY = -10
SWITCHES = {4: Path("/proc/sys/net/ipv4/ip_forward"), 6: Path("/proc/sys/net/ipv6/conf/all/forwarding")}
IPV6_CONF = Path("/proc/sys/net/ipv6/conf")
RECORD = Path("/proc/sys/net/ipv4/conf/lo/tag")
"""The kernel only stores this number. Source: Documentation/networking/ip-sysctl.rst."""
RECORD_BASE = int.from_bytes(b"we", "big") << 8
RECORD_BITS = {4: 1, 6: 2}
UPLINKS = "uplinks"
OVERLAY, BRIDGED = "to ", "bridged by "
"""The prefixes of the rule comments that end with a device name."""


class _Table(NamedTuple):
    """What the table enforces."""

    versions: tuple[int, ...]
    uplinks: tuple[str, ...]
    bridges: tuple[str, ...]
    """The uplinks that are bridges. With br_netfilter, their guests' frames pass `forward` without being routed."""
    overlay: str
    """Our bridge, to which `datapath.firewall.nat` decides what passes."""
    sources: tuple[str, ...]


def is_on(version: int) -> bool:
    """Return whether IP forwarding is enabled for an IP version. Raises: OSError."""
    file = SWITCHES[version]
    return file.exists() and file.read_text(encoding="ascii").strip() != "0"


def ensure(versions: Iterable[int], nat_rules: NatRules) -> None:
    """Enable forwarding for these IP versions, after the table that restricts it. Raises: OSError."""
    missing = [version for version in versions if not is_on(version)]
    if missing:
        bits = sum(RECORD_BITS[version] for version in {*_turned_on_by_us(), *missing})
        RECORD.write_text(str(RECORD_BASE | bits), encoding="ascii")
    if (wanted := _wanted(nat_rules)) is not None:
        nftables.define_table(FAMILY, TABLE, _script(wanted))
    for version in missing:
        _turn_on(version)


def is_intact(versions: Iterable[int], nat_rules: NatRules, rules: NftablesCache | None) -> bool:
    """Return whether `ensure` has nothing to do. Raises: OSError."""
    if not all(map(is_on, versions)):
        return False
    wanted = _wanted(nat_rules)
    return wanted is None or wanted == (_read() if rules is None else rules.recall(_read, TABLE))


def remove() -> bool:
    """Remove the table; return whether it existed. Forwarding stays on, because others may rely on it by now.

    Raises: OSError.
    """
    return nftables.remove_table(FAMILY, TABLE)


def _turn_on(version: int) -> None:
    if version == 6:
        for file in sorted(IPV6_CONF.glob("*/accept_ra")):
            # With forwarding on, the host ignores router advertisements unless this is 2, and would lose its default
            # route.
            if file.parent.name not in ("all", "default") and file.read_text(encoding="ascii").strip() == "1":
                file.write_text("2", encoding="ascii")
    SWITCHES[version].write_text("1", encoding="ascii")


def _turned_on_by_us() -> tuple[int, ...]:
    record = int(RECORD.read_text(encoding="ascii"))
    is_ours = record & ~sum(RECORD_BITS.values()) == RECORD_BASE
    return tuple(version for version, bit in RECORD_BITS.items() if is_ours and record & bit)


def _wanted(nat_rules: NatRules) -> _Table | None:
    if not (versions := _turned_on_by_us()):
        return None
    indices = interfaces.with_default_route([index for index, _ in socket.if_nameindex()])
    uplinks = sorted(filter(None, map(interfaces.find_by_index, indices)), key=lambda link: link.name)
    bridges = tuple(link.name for link in uplinks if link.kind == "bridge")
    return _Table(versions, tuple(link.name for link in uplinks), bridges, nat_rules.bridge, nat_rules.sources)


def _script(wanted: _Table) -> list[Command]:
    """Return the commands that replace the table."""
    table = {"table": {"family": FAMILY, "name": TABLE}}
    uplinks = {"name": UPLINKS, "type": "ifname", **({"elem": list(wanted.uplinks)} if wanted.uplinks else {})}
    return [
        *({verb: table} for verb in ("add", "delete", "add")),
        *(_add("set", fields) for fields in (uplinks, *private_sources.sets(wanted.sources))),
        _add("chain", {"name": "forward", "type": "filter", "hook": "forward", "prio": PRIORITY}),
        *(_add("rule", {"chain": "forward", "comment": comment, "expr": rule}) for comment, rule in _rules(wanted)),
    ]


def _rules(wanted: _Table) -> Iterator[tuple[str, list[Json]]]:
    """Yield the comment and the expressions of each rule."""
    accept = {"accept": None}
    yield OVERLAY + wanted.overlay, [match_device("oifname", wanted.overlay), accept]
    for name in wanted.bridges:
        yield BRIDGED + name, [match_device("iifname", name), match_device("oifname", name), accept]
    # At boot, the default route may come later than the agent.
    from_uplink = [match({"meta": {"key": "iifname"}}, f"@{UPLINKS}")] if wanted.uplinks else []
    for version in wanted.versions:
        to_private = match(ip_field("daddr", version), f"@{private_sources.SETS[version]}")
        is_intrusion = [
            private_sources.IS_NEW,
            *from_uplink,
            IS_NOT_TRANSLATED,
            private_sources.is_from_stranger(version),
        ]
        yield str(version), [*is_intrusion, to_private, {"counter": {"packets": 0, "bytes": 0}}, {"drop": None}]


def _add(kind: str, fields: Json) -> Command:
    return {"add": {kind: {"family": FAMILY, "table": TABLE, **fields}}}


def _read() -> _Table | None:
    items = nftables.list_table(FAMILY, TABLE)
    if items is None:
        return None
    comments = [item["rule"].get("comment", "") for item in items if "rule" in item]
    uplinks = next((item["set"].get("elem", ()) for item in items if item.get("set", {}).get("name") == UPLINKS), ())
    versions = tuple(int(text) for text in comments if text.isdecimal())
    bridges = tuple(text.removeprefix(BRIDGED) for text in comments if text.startswith(BRIDGED))
    overlay = next((text.removeprefix(OVERLAY) for text in comments if text.startswith(OVERLAY)), "")
    return _Table(versions, tuple(sorted(map(str, uplinks))), bridges, overlay, private_sources.parse(items))
