"""Turns IP forwarding on for the overlay alone, and off again. The host routes nothing else because of weavenet.

Forwarding is one switch for the whole host, so while it is ours, the table `weave-forwarding` drops all other routed
traffic (`datapath.firewall.forwarding_table`). The switch stops being ours when the administrator or another program
turns it on too. They then decide what is routed, as they would without weavenet.

To see that happen, we set the switch to 2, which the kernel treats like 1. Everybody else writes 1, and Docker and
netavark do so only if they find another value. That also matters at a boot, when the agent starts first: Docker sets
the policy of its chain `FORWARD` to `DROP` only if it has changed the switch.

Administrators may use 2 as well, so two sysctls record that it was us. Like the switch itself, they survive a flush
of the ruleset, and end at a reboot.

All functions can raise OSError. Source: libnetwork/drivers/bridge/setup_ip_forwarding.go of Docker;
`devinet_sysctl_forward` and `addrconf_fixup_forwarding` of Linux.
"""

import contextlib
import socket
from collections.abc import Collection, Iterable
from pathlib import Path

from core.kernel.ifnames_and_macs import HOST_IFNAME_PREFIX
from core.kernel.nat_objects import NatRules
from datapath.firewall import forwarding_table, writer
from datapath.firewall.forwarding_table import TABLE as TABLE
from datapath.firewall.table import Table

FAMILY = "inet"
CONF = {4: Path("/proc/sys/net/ipv4/conf"), 6: Path("/proc/sys/net/ipv6/conf")}
SWITCHES = {4: Path("/proc/sys/net/ipv4/ip_forward"), 6: CONF[6] / "all/forwarding"}
OFF, ON, OURS = 0, 1, 2
TURNED_ON, RESTRICTED = CONF[4] / "lo/tag", CONF[4] / "all/tag"
"""The records of the IP versions that weavenet has turned on, and of those among them that are ours alone.

0.18.0 writes only the first, and sets the switch to 1. Until the next boot, nobody can then tell who relies on it.
The kernel only stores a tag. Source: Documentation/networking/ip-sysctl.rst.
"""
RECORD_BASE, RECORD_BITS = int.from_bytes(b"we", "big") << 8, {4: 1, 6: 2}
ROUTER_TAG = RECORD_BASE | 0x80
"""The tag of an interface that forwarded IPv4 by itself before we turned the switch on."""
DEFAULT = "default"
"""The settings that a new interface inherits, including its tag."""


def is_on(version: int) -> bool:
    """Return whether IP forwarding is enabled for an IP version."""
    return _read(SWITCHES[version]) != OFF


def ensure(versions: Collection[int], nat_rules: NatRules) -> None:
    """Enable forwarding for these IP versions, after the table that restricts it, and end ours for the others."""
    for version in _ours():
        if version not in versions:
            _turn_off(version)
    missing = [version for version in versions if not is_on(version)]
    for version in missing:
        _record(version)
    table = _table((*_ours(), *missing), nat_rules)
    if table is None:
        writer.remove(FAMILY, TABLE)
    else:
        writer.apply(table)
    for version in missing:
        _turn_on(version)


def is_intact(versions: Collection[int], nat_rules: NatRules) -> bool:
    """Return whether `ensure` has nothing to do."""
    if not all(map(is_on, versions)):
        return False
    table = _table(_ours(), nat_rules)
    return not writer.exists(FAMILY, TABLE) if table is None else writer.is_installed(table)


def end() -> None:
    """Turn off the forwarding that is ours, and remove the table unless it restricts inherited forwarding."""
    for version in _ours():
        _turn_off(version)
    if not inherited():
        remove_table()


def remove_table() -> None:
    """Remove the table, if there is one."""
    writer.remove(FAMILY, TABLE)


def inherited() -> tuple[int, ...]:
    """Return the IP versions for which 0.18.0 has made this host a router."""
    return tuple(version for version in sorted(_recorded(TURNED_ON) - _recorded(RESTRICTED)) if is_on(version))


def _ours() -> tuple[int, ...]:
    return tuple(version for version in sorted(_recorded(RESTRICTED)) if _read(SWITCHES[version]) == OURS)


def _table(ours: Iterable[int], nat_rules: NatRules) -> Table | None:
    routers = {version: _own_routers(version) for version in sorted(ours)}
    if not routers and not inherited():
        return None
    return forwarding_table.build(nat_rules, routers, inherited())


def _recorded(record: Path) -> set[int]:
    tag = _read(record)
    is_ours = tag & ~sum(RECORD_BITS.values()) == RECORD_BASE
    return {version for version, bit in RECORD_BITS.items() if is_ours and tag & bit}


def _set_recorded(record: Path, versions: set[int]) -> None:
    _write(record, RECORD_BASE | sum(RECORD_BITS[version] for version in versions))


def _record(version: int) -> None:
    """Record that the switch is about to be ours, and which interfaces forward without it."""
    for record in (RESTRICTED, TURNED_ON):
        _set_recorded(record, _recorded(record) | {version})
    if version == 4:
        # The default comes first, because the kernel also copies it to some existing interfaces.
        for name in (DEFAULT, *_foreign_interfaces()):
            tag = CONF[4] / name / "tag"
            if _read(CONF[4] / name / "forwarding") != OFF:
                _write(tag, ROUTER_TAG)
            elif _read(tag) == ROUTER_TAG:
                _write(tag, 0)


def _own_routers(version: int) -> list[str]:
    """Return the interfaces on which the administrator has enabled forwarding without the switch."""
    if version == 4:
        return [name for name in _foreign_interfaces() if _read(CONF[4] / name / "tag") == ROUTER_TAG]
    # Linux 6.17 has added this setting.
    return [name for name in _foreign_interfaces() if _read(CONF[6] / name / "force_forwarding") != OFF]


def _foreign_interfaces() -> list[str]:
    return sorted(name for _, name in socket.if_nameindex() if name != "lo" and not name.startswith(HOST_IFNAME_PREFIX))


def _turn_on(version: int) -> None:
    if version == 6:
        for file in sorted(CONF[6].glob("*/accept_ra")):
            # With forwarding on, the host ignores router advertisements unless this is 2, and would lose its default
            # route.
            if file.parent.name not in ("all", DEFAULT) and _read(file) == 1:
                _write(file, 2)
    SWITCHES[version].write_text(str(OURS), encoding="ascii")
    # Network managers copy this value to their interfaces, and may know only 0 and 1.
    _write(CONF[version] / DEFAULT / "forwarding", ON)
    if version == 6:
        # The kernel sends no notification when this switch changes from 2 to 1, but does when that enables `lo`.
        _write(CONF[6] / "lo/forwarding", OFF)


def _turn_off(version: int) -> None:
    routers, redirects = _own_routers(version), CONF[4] / "all/accept_redirects"
    accepts_redirects = _read(redirects)
    _write(SWITCHES[version], OFF)
    for record in (TURNED_ON, RESTRICTED):
        _set_recorded(record, _recorded(record) - {version})
    # The IPv4 switch would enable ICMP redirects, which the administrator may have disabled.
    _write(redirects, accepts_redirects)
    if version == 4 and _read(CONF[4] / DEFAULT / "tag") == ROUTER_TAG:
        _write(CONF[4] / DEFAULT / "forwarding", ON)
    for name in routers:
        _write(CONF[version] / name / ("forwarding" if version == 4 else "force_forwarding"), ON)


def _read(file: Path) -> int:
    """Return a setting; 0 if the kernel lacks it, or its interface has gone."""
    try:
        return int(file.read_text(encoding="ascii"))
    except FileNotFoundError:
        return 0


def _write(file: Path, value: int) -> None:
    """Change a setting, unless its interface has gone."""
    with contextlib.suppress(FileNotFoundError):
        file.write_text(str(value), encoding="ascii")
