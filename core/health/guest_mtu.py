"""Checks the MTU of a bridge that `weave attach-bridge` has connected, for that command and for the doctor."""

from __future__ import annotations

from core.health.diagnostic import WARNING, Finding


def guest_mtu_finding(bridge: str, bridge_mtu: int, overlay_mtu: int) -> Finding | None:
    """Return a warning if the bridge's guests may send frames that the overlay drops.

    A switch drops an oversized frame without an ICMP error, so path MTU discovery cannot help.
    """
    if not 0 < overlay_mtu < bridge_mtu:
        return None
    return Finding(
        WARNING,
        "MTU",
        f"{bridge} has MTU {bridge_mtu}, but the overlay carries only {overlay_mtu}: "
        "its guests can ping across hosts, but larger transfers hang",
        f"set MTU {overlay_mtu} in every guest, and run 'ip link set {bridge} mtu {overlay_mtu}'",
    )
