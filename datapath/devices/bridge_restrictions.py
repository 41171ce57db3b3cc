"""Keeps the host's own programs off the overlay, as far as `core.kernel.bridge_restrictions` asks for.

    NO_IPV4        `rp_filter`, with which Linux drops what arrives on a device without an IPv4 address. It exempts
                   packets from 0.0.0.0, so `datapath.firewall.agent_ports` drops those.
    NO_IPV6        The eBPF programs on the bridge's own hooks block IPv6 in both directions. Unlike nftables rules,
                   they survive a firewall's flush while the agent is stopped. Where they might miss a frame,
                   `disable_ipv6` is set as well.
    NO_MULTICAST   The flag IFF_MULTICAST is cleared.

These settings do not affect bridged frames, nor the packet sockets with which the agent probes and announces addresses.

`disable_ipv6` is only the fallback, for two reasons. It removes the bridge's route to link-local addresses, without
which firewalld's reverse path filter drops the containers' own link-local multicast. And if an administrator sets it
after us, as udev does from sysctl.d, we cannot tell, and would undo that.

An administrator may have made the same settings, so only our own changes are undone. They are recorded in the bridge's
alias, before they are made. Every function raises OSError.
"""

import re
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from pyroute2.netlink.rtnl.ifinfmsg import IFF_MULTICAST

from core.kernel.bridge_restrictions import Restriction, restrictions
from core.kernel.nat_objects import NatRules
from datapath.bpf.programs import Programs
from datapath.devices import bridge_hooks, ipv6
from datapath.netlink import bridge_addresses, changes
from datapath.netlink.interfaces import Interface

ALIAS_PREFIX = "weave-restricted:"
RECORD = re.compile(rf" ?{ALIAS_PREFIX}(\S*)")
"""Follows the administrator's own text in the alias, if there is any."""
IPV4_SETTINGS = Path("/proc/sys/net/ipv4/conf")
OFF, LOOSE = "0", "2"
"""Values of `rp_filter`."""


@dataclass(frozen=True, slots=True)
class _Setting:
    """How the kernel enforces one restriction."""

    is_in_force: Callable[[Interface], bool]
    impose: Callable[[Interface], None]
    lift: Callable[[Interface], None]


def needed(bridge: Interface, rules: NatRules | None) -> tuple[Restriction, ...] | None:
    """Return the restrictions that the bridge needs with its present addresses; None if nothing may be changed."""
    own, foreign = bridge_addresses.assigned(bridge)
    return restrictions(rules, has_own_address=bool(own), has_foreign_address=bool(foreign))


def are_in_force(bridge: Interface, wanted: Collection[Restriction], programs: Programs) -> bool:
    """Return whether the bridge has these restrictions, and no others of ours."""
    if programs.blocks_ipv6() != (Restriction.NO_IPV6 in wanted):
        return False
    return _has_settings(bridge, _left_to_settings(bridge, wanted, programs))


def ensure(bridge: Interface, wanted: Collection[Restriction], programs: Programs) -> None:
    """Impose these restrictions, and lift our others."""
    programs.set_ipv6_block(is_on=Restriction.NO_IPV6 in wanted)
    _ensure_settings(bridge, _left_to_settings(bridge, wanted, programs))


def _left_to_settings(
    bridge: Interface, wanted: Collection[Restriction], programs: Programs
) -> Collection[Restriction]:
    """Return those of the restrictions that the programs do not enforce."""
    if Restriction.NO_IPV6 in wanted and bridge_hooks.see_every_frame(bridge, programs):
        return [restriction for restriction in wanted if restriction is not Restriction.NO_IPV6]
    return wanted


def _has_settings(bridge: Interface, wanted: Collection[Restriction]) -> bool:
    has_obsolete = any(restriction not in wanted for restriction in _recorded(bridge))
    return not has_obsolete and all(SETTINGS[restriction].is_in_force(bridge) for restriction in wanted)


def _ensure_settings(bridge: Interface, wanted: Collection[Restriction]) -> None:
    recorded = _recorded(bridge)
    missing = [restriction for restriction in wanted if not SETTINGS[restriction].is_in_force(bridge)]
    obsolete = [restriction for restriction in recorded if restriction not in wanted]
    if missing:
        recorded = list(dict.fromkeys((*recorded, *missing)))
        _record(bridge, recorded)
    for restriction in missing:
        SETTINGS[restriction].impose(bridge)
    for restriction in obsolete:
        SETTINGS[restriction].lift(bridge)
    if obsolete:
        _record(bridge, [restriction for restriction in recorded if restriction not in obsolete])


def _recorded(bridge: Interface) -> list[Restriction]:
    record = RECORD.search(bridge.alias)
    values = record[1].split(",") if record else []
    return [restriction for restriction in Restriction if restriction.value in values]


def _record(bridge: Interface, imposed: Collection[Restriction]) -> None:
    alias = RECORD.sub("", bridge.alias)
    if imposed:
        values = ",".join(restriction.value for restriction in imposed)
        alias = f"{alias} {ALIAS_PREFIX}{values}".lstrip()
    changes.check_alias(alias)
    changes.set_alias(bridge.index, alias)


def _rp_filter(device: str) -> Path:
    return IPV4_SETTINGS / device / "rp_filter"


def _filters_reverse_path(bridge: Interface) -> bool:
    """The kernel uses the higher of the two values. A strict filter is left alone, because ours would loosen it."""
    return any(_rp_filter(device).read_text(encoding="ascii").strip() != OFF for device in ("all", bridge.name))


def _set_rp_filter(bridge: Interface, value: str) -> None:
    _rp_filter(bridge.name).write_text(value, encoding="ascii")


def _restore_rp_filter(bridge: Interface) -> None:
    if _rp_filter(bridge.name).read_text(encoding="ascii").strip() == LOOSE:
        _set_rp_filter(bridge, OFF)


def _restore_ipv6(bridge: Interface) -> None:
    """The administrator may have disabled IPv6 on the whole host meanwhile."""
    if ipv6.is_enabled("all"):
        ipv6.undo_disable(bridge.name)


def _set_multicast_flag(bridge: Interface, flags: int) -> None:
    changes.set_link(bridge.index, flags=flags, change=IFF_MULTICAST)


SETTINGS = {
    Restriction.NO_IPV4: _Setting(
        is_in_force=_filters_reverse_path,
        impose=lambda bridge: _set_rp_filter(bridge, LOOSE),
        lift=_restore_rp_filter,
    ),
    Restriction.NO_IPV6: _Setting(
        is_in_force=lambda bridge: not ipv6.is_enabled(bridge.name),
        impose=lambda bridge: ipv6.disable(bridge.name),
        lift=_restore_ipv6,
    ),
    Restriction.NO_MULTICAST: _Setting(
        is_in_force=lambda bridge: not bridge.flags & IFF_MULTICAST,
        impose=lambda bridge: _set_multicast_flag(bridge, 0),
        lift=lambda bridge: _set_multicast_flag(bridge, IFF_MULTICAST),
    ),
}
