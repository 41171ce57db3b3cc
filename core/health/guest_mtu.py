"""Checks the MTU of a bridge that `weave attach-bridge` has connected, for that command and for the doctor."""

from core.defaults import MTU_MIN_IPV6
from core.health.diagnostic import WARNING, Finding


def guest_mtu_finding(bridge: str, bridge_mtu: int, overlay_mtu: int) -> Finding | None:
    """Return a warning if the bridge's guests may send frames that the overlay drops, or miss the overlay's.

    A switch drops an oversized frame without an ICMP error, so path MTU discovery cannot help.
    """
    if not bridge_mtu or overlay_mtu in (0, bridge_mtu):
        return None
    if bridge_mtu < overlay_mtu:
        # With an IPv6 range, `weave set` refuses a smaller MTU.
        alternative = f"; or run 'weave set --mtu {bridge_mtu}' on all hosts" if bridge_mtu >= MTU_MIN_IPV6 else ""
        return Finding(
            WARNING,
            "MTU",
            f"{bridge} or its link to the overlay has MTU {bridge_mtu}, but containers have {overlay_mtu}: "
            "its guests miss their large datagrams",
            f"set MTU {overlay_mtu} in every guest, and run 'ip link set {bridge} mtu {overlay_mtu} && "
            f"weave attach-bridge {bridge}'{alternative}",
        )
    return Finding(
        WARNING,
        "MTU",
        f"{bridge} has MTU {bridge_mtu}, but the overlay carries only {overlay_mtu}: "
        "its guests can ping across hosts, but larger transfers hang",
        f"set MTU {overlay_mtu} in every guest, and run 'ip link set {bridge} mtu {overlay_mtu}'",
    )
