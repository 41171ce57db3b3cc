"""Creates and inspects the TAP device `weave-sleeve`, which connects the eBPF programs to the userspace transport.

`datapath.driver` creates the device, and then starts the process of that transport (the sleeve), which opens it
(`datapath.sleeve.tap`). The device is persistent; while no process has it open, its frames are dropped. It is not a
bridge port, because its frames are already addressed to a host (`bpf/weave.bpf.c`). Its interface alias records the
sleeve's UDP port.
"""

import errno
import fcntl
import os
import struct

from core.defaults import SLEEVE_DEVICE
from core.kernel.objects import Tap
from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.kernel_errors import ObjectConflict
from datapath.netlink import changes
from datapath.netlink.interfaces import Interface, find, find_created
from datapath.sleeve.tap import restrict_to_root

NAME = SLEEVE_DEVICE
DEVICE = "/dev/net/tun"
ALIAS_PREFIX = "weave:sleeve/"
TAGS_SIZE = 12
"""Bytes that three VLAN tags add to a frame."""
QUEUE_MAX = 1000
"""The transmit queue length, in frames of up to 64 KB; a few milliseconds of small frames."""
TUNSETIFF, TUNSETPERSIST = 0x400454CA, 0x400454CB
IFF_TAP, IFF_NO_PI, IFF_VNET_HDR = 0x0002, 0x1000, 0x4000
TUN_TYPE, TYPE_TAP = 3, 2
"""Attribute IFLA_TUN_TYPE, and its value for TAP devices. The other type, TUN, has no Ethernet header."""
TUN_OWNER, ROOT = 1, bytes(4)
"""Attribute IFLA_TUN_OWNER, and its value for root. It is missing if there is no owner."""


def is_tap(link: Interface) -> bool:
    """Return whether a link is a TAP device."""
    return link.kind == "tun" and link.number(TUN_TYPE) == TYPE_TAP


def observe(link: Interface | None, programs: Programs) -> Tap | None:
    """Return the device's state; None while it is down or lacks its program, or if it is in a bridge."""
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
        raise ObjectConflict(f"{wanted.name} is a {link.kind or 'physical'} device, not a TAP device")
    if link is None:
        _attach(wanted.name)
        link = find_created(wanted.name)
        # This must precede "up", because IPv6 starts when the device comes up.
        _disable_ipv6(link.index)
    elif link.settings.get(TUN_OWNER) != ROOT:
        try:
            _attach(wanted.name)
        except OSError as error:
            # The sleeve process has the device open, and sets the owner itself.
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
    attach_program(index, tc_filters.INGRESS, "tap_in", programs.fds["tap_in"])
    programs.set_tap(index)
    if not link.is_up:
        changes.set_link(index, state="up")


def set_down() -> None:
    """Bring the device down, if it exists, when the host leaves the network. Raises: OSError."""
    link = find(NAME)
    if link is not None and is_tap(link) and link.is_up:
        changes.set_link(link.index, state="down")


def _attach(name: str) -> None:
    """Make a TAP device in this thread's network namespace persistent and owned by root, creating it if needed.

    Raises: OSError.
    """
    request = struct.pack("<16sH22x", name.encode(), IFF_TAP | IFF_NO_PI | IFF_VNET_HDR)
    try:
        fd = os.open(DEVICE, os.O_RDWR | os.O_CLOEXEC)
    except (FileNotFoundError, NotADirectoryError) as error:
        raise OSError(errno.EOPNOTSUPP, f"{DEVICE} does not exist: load the tun module") from error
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
