"""Turns IP forwarding on without making the host a router for strangers, with the table `weave-forwarding`.

Forwarding is one switch for the whole host. Once it is on, another customer on the provider's segment can add a route
through the host, and reach its private networks. If weavenet has turned it on, the table therefore drops new packets
from public to private addresses that arrive on an interface with a default route, unless DNAT has translated them.
Whoever turns forwarding on before us has meant the host to route, and is left alone.

The table stays after the last exposed address has gone, until `weave reset`. That we have turned forwarding on is
recorded in a sysctl, which survives a flush of the ruleset and ends at a reboot, exactly like the switch itself.
"""

import socket
from collections.abc import Iterable
from pathlib import Path

from core.kernel.nat_objects import NatRules
from datapath.firewall import hooks, writer
from datapath.firewall.expressions import DROP, IS_NEW, IS_NOT_TRANSLATED, PROTOCOLS, device, range_set
from datapath.firewall.table import Chain, Table
from datapath.netlink import interfaces

FAMILY, TABLE = "inet", "weave-forwarding"
SWITCHES = {4: Path("/proc/sys/net/ipv4/ip_forward"), 6: Path("/proc/sys/net/ipv6/conf/all/forwarding")}
IPV6_CONF = Path("/proc/sys/net/ipv6/conf")
RECORD = Path("/proc/sys/net/ipv4/conf/lo/tag")
"""The kernel only stores this number. Source: Documentation/networking/ip-sysctl.rst."""
RECORD_BASE = int.from_bytes(b"we", "big") << 8
RECORD_BITS = {4: 1, 6: 2}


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
        writer.apply(wanted)
    for version in missing:
        _turn_on(version)


def is_intact(versions: Iterable[int], nat_rules: NatRules) -> bool:
    """Return whether `ensure` has nothing to do. Raises: OSError."""
    if not all(map(is_on, versions)):
        return False
    wanted = _wanted(nat_rules)
    return wanted is None or writer.is_installed(wanted)


def remove() -> bool:
    """Remove the table; return whether it existed. Forwarding stays on, because others may rely on it by now.

    Raises: OSError.
    """
    return writer.remove(FAMILY, TABLE)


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


def _wanted(nat_rules: NatRules) -> Table | None:
    if not (versions := _turned_on_by_us()):
        return None
    indices = interfaces.with_default_route([index for index, _ in socket.if_nameindex()])
    uplinks = sorted(filter(None, map(interfaces.find_by_index, indices)), key=lambda link: link.name)
    rules = [f"oifname {device(nat_rules.bridge)} accept"]
    # With br_netfilter, the frames of a bridge's guests pass `forward` without being routed.
    rules += [f"iifname {device(it.name)} oifname {device(it.name)} accept" for it in uplinks if it.kind == "bridge"]
    # At boot, the default route may come later than the agent.
    from_uplink = f"iifname {{ {', '.join(device(it.name) for it in uplinks)} }} " if uplinks else ""
    for version in versions:
        ranges = range_set("", version, nat_rules.sources).elements
        ip, private = PROTOCOLS[version], f"{{ {', '.join(ranges)} }}"
        rules.append(f"{IS_NEW} {from_uplink}{IS_NOT_TRANSLATED} {ip} saddr != {private} {ip} daddr {private} {DROP}")
    return Table(TABLE, (Chain("forward", tuple(rules), hooks.FORWARDING),))
