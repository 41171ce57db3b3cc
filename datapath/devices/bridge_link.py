"""`weave attach-bridge`: connects our bridge to another local bridge with a veth pair.

These pairs are not part of the replicated state. `weave reset` removes them, and `datapath.devices.bridge_loops` blocks
one that creates a loop. Our bridge treats frames from the other bridge like frames from the host.
"""

import os

from datapath.devices.bridge_and_vxlan import delete
from datapath.devices.container_interfaces import wait_for_forwarding
from datapath.kernel_errors import OPERATING_ERRORS, number_of
from datapath.netlink import changes
from datapath.netlink.bridge_pairs import NAME_SIZE_MAX, OURS, THEIRS
from datapath.netlink.interfaces import find, find_created, interfaces

ALIAS = "weave bridge cable"
"""Identifies our end. Aliases of containers' interfaces begin with `weave:`, so they differ."""


class BridgeLinkError(Exception):
    """The bridges cannot be connected. The message gives the reason and a remedy."""


def try_join(bridge: str, other: str) -> str:
    """Connect two bridges; return an error message, or an empty string on success."""
    try:
        join(bridge, other)
    except BridgeLinkError as error:
        return str(error)
    except OPERATING_ERRORS as error:
        return f"{bridge} and {other} cannot be connected: {os.strerror(number_of(error)).lower()}; try again"
    return ""


def join(bridge: str, other: str) -> None:
    """Connect two bridges, unless they are already connected. Raises: BridgeLinkError, OSError."""
    if len(OURS + other) > NAME_SIZE_MAX or "/" in other:
        raise BridgeLinkError(f"{other}: the bridge name must have at most {NAME_SIZE_MAX - len(OURS)} characters")
    if other == bridge:
        raise BridgeLinkError(f"cannot connect {bridge} to itself")
    indices = {}
    for name in (bridge, other):
        link = find(name)
        if link is None or link.kind != "bridge":
            what = "no such device" if link is None else f"its type is {link.kind or 'physical'}"
            raise BridgeLinkError(f"{name} is not a bridge: {what}; list bridges with 'ip link show type bridge'")
        indices[name] = (link.index, link.mtu)
    _create(other, indices[bridge], indices[other])


def remove_all() -> None:
    """Delete all pairs between bridges. Raises: OSError."""
    for link in interfaces():
        if link.kind == "veth" and link.alias == ALIAS:
            delete(link.index)


def _create(other: str, ours: tuple[int, int], theirs: tuple[int, int]) -> None:
    """Create or repair the pair; `ours` and `theirs` are index and MTU of each bridge.

    Raises: BridgeLinkError, OSError.
    """
    near, far = OURS + other, THEIRS + other
    link = find(near)
    if link is not None and (link.kind != "veth" or link.alias != ALIAS):
        raise BridgeLinkError(f"{near} exists but was not created by weave: remove or rename it")
    if link is not None and find(far) is None:
        # The peer was moved to another namespace.
        delete(link.index)
        link = None
    # A bridge may lower its MTU to the smallest of its ports, so use the larger MTU of the two bridges.
    mtu = max(ours[1], theirs[1])
    if link is None:
        changes.add_veth(near, far, mtu=mtu)
        changes.set_link(find_created(near).index, ifalias=ALIAS)
    for name, master in ((near, ours[0]), (far, theirs[0])):
        end = find_created(name)
        if end.mtu < mtu:
            changes.set_link(end.index, mtu=mtu)
        changes.set_link(end.index, master=master)
        changes.set_link(end.index, state="up")
    for name in (near, far):
        wait_for_forwarding(find_created(name).index)
