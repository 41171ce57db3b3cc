"""The TAP device `weave-sleeve`, through which our eBPF programs exchange frames with the sleeve's process.

The driver calls `ensure` to create the device before it starts the process, which then opens it
(`datapath.sleeve.tap`). The device stays when the process dies; frames for it are lost then, as on an unplugged cable.
It is no port of the bridge, because its frames are already addressed to a host (`bpf/weave.bpf.c`). Its alias contains
the sleeve's UDP port.
"""

from __future__ import annotations

import errno
import fcntl
import os
import struct

from core.defaults import SLEEVE_DEVICE
from core.kernel.objects import Tap
from datapath.bpf import tc_filters
from datapath.bpf.programs import Programs
from datapath.devices.host_devices import ObjectConflict, find_created
from datapath.devices.interfaces import Interface, find
from datapath.netlink import changes
from datapath.sleeve.tap import restrict_to_root

NAME = SLEEVE_DEVICE
DEVICE = "/dev/net/tun"
ALIAS_PREFIX = "weave:sleeve/"
TAGS_SIZE = 12
"""Bytes that three VLAN tags add to a frame."""
QUEUE_MAX = 1000
"""Limit on the frames, of up to 64 KB, that wait for the sleeve's process; enough for some milliseconds of small
ones."""
TUNSETIFF, TUNSETPERSIST = 0x400454CA, 0x400454CB
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x0002, 0x1000, 0x4000
TUN_TYPE, TYPE_TAP = 3, 2
"""Attribute IFLA_TUN_TYPE, and its value for TAP devices. The other type, TUN, has no Ethernet header."""
TUN_OWNER, ROOT = 1, bytes(4)
"""Attribute IFLA_TUN_OWNER, and its value for root. It is missing if there is no owner."""


def is_tap(link: Interface) -> bool:
    """Say whether a link is a TAP device."""
    return link.kind == "tun" and link.number(TUN_TYPE) == TYPE_TAP


def observe(link: Interface | None, programs: Programs) -> Tap | None:
    """Return the device as it is; None while it is down or lacks its program, or if it is in a bridge."""
    if link is None or not is_tap(link) or not link.is_up or link.master:
        return None
    index = link.index
    port = link.alias.removeprefix(ALIAS_PREFIX)
    is_connected = programs.tap() == index and tc_filters.runs(
        index, tc_filters.INGRESS, "tap_in", programs.fds["tap_in"]
    )
    if not is_connected or not port.isdecimal():
        return None
    return Tap(link.name, link.mtu - TAGS_SIZE, int(port))


def ensure(wanted: Tap, programs: Programs) -> None:
    """Create or repair the device. Its program is attached before it comes up.

    Raises: ObjectConflict, OSError.
    """
    link = find(wanted.name)
    if link is not None and not is_tap(link):
        raise ObjectConflict(f"{wanted.name} is a device of kind {link.kind or 'hardware'}, not a TAP")
    if link is None:
        _attach(wanted.name)
        link = find_created(wanted.name)
        # This must precede "up", because IPv6 starts when the device comes up.
        _disable_ipv6(link.index)
    elif link.settings.get(TUN_OWNER) != ROOT:
        try:
            _attach(wanted.name)
        except OSError as error:
            # The sleeve's process holds it, and gives it to root by itself.
            if error.errno != errno.EBUSY:
                raise
    index = link.index
    alias, mtu = f"{ALIAS_PREFIX}{wanted.port}", wanted.mtu + TAGS_SIZE
    if link.alias != alias:
        changes.set_link(index, ifalias=alias)
    if link.mtu != mtu:
        changes.set_link(index, mtu=mtu)
    if link.queue != QUEUE_MAX:
        changes.set_link(index, txqlen=QUEUE_MAX)
    if link.master:
        changes.set_link(index, master=0)
    changes.attach_program(index, tc_filters.INGRESS, "tap_in", programs.fds["tap_in"])
    programs.set_tap(index)
    if not link.is_up:
        changes.set_link(index, state="up")


def set_down() -> None:
    """Take the device down, because the host leaves the network; does nothing if there is none. Raises: OSError."""
    link = find(NAME)
    if link is not None and is_tap(link) and link.is_up:
        changes.set_link(link.index, state="down")


def _attach(name: str) -> None:
    """Make a TAP device in this thread's network namespace persistent and root's; create it if there is none.

    Raises: OSError.
    """
    request = struct.pack("<16sH22x", name.encode(), IFF_TAP | IFF_NO_PI | IFF_VNET_HDR)
    try:
        fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError) as error:
        raise OSError(errno.EOPNOTSUPP, f"no {DEVICE}: load the module tun") from error
    try:
        fcntl.ioctl(fd, TUNSETIFF, request)
        restrict_to_root(fd)
        fcntl.ioctl(fd, TUNSETPERSIST, 1)
    finally:
        os.close(fd)


def _disable_ipv6(index: int) -> None:
    try:
        changes.disable_ipv6_link_local(index)
    except OSError as error:
        if error.errno != errno.EAFNOSUPPORT:
            raise
