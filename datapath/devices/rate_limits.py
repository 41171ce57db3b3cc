"""Limits how much a container may send and receive, inside the container's network namespace.

On the host's side our programs take frames past every queue. So the queues are on the inner end of the pair: a token
bucket for what the container sends, and another one on an `ifb` device, through which everything passes that it
receives. A container that may change its own network can remove them. An alias of the inner end says what was set.

Source: tc-tbf(8), tc-mirred(8), linux/pkt_sched.h, linux/pkt_cls.h.
"""

from __future__ import annotations

import errno
import socket
import struct

from datapath.devices import bridge_ports
from datapath.devices.bridge_ports import CONTROL, CONTROL_KIND, CONTROL_OPTIONS, text
from datapath.devices.host_devices import find_created
from datapath.devices.interfaces import INFO, KIND, LINK, NAME, NEW_LINK, Interface, find
from datapath.netlink import changes, client
from datapath.netlink.client import CREATE, EXCLUSIVE, attribute

ALIAS_PREFIX = "weave-limits:"
DEVICE_PREFIX = "in-"
"""Of the device for what comes in; the name of the interface follows, or its index if there is no room for the name."""
NAME_SIZE_MAX = 15
NEW_DISCIPLINE, DEL_DISCIPLINE, NEW_FILTER = 36, 37, 44
ROOT, CLSACT, CLSACT_HANDLE, INGRESS = 0xFFFFFFFF, 0xFFFFFFF1, 0xFFFF0000, 0xFFFFFFF2
RATE = struct.Struct("=BBHhHI")
"""`struct tc_ratespec`: cell, link layer, overhead, alignment, least size, bytes per second."""
ETHERNET = 1
PARAMETERS, RATE_64, BURST = 1, 4, 6
QUEUE_S = 0.025
"""Longest wait of a packet, as with the standard plugin `bandwidth`."""
U32_MAX = (1 << 32) - 1
SELECTOR, ACTIONS, TERMINAL = 5, 7, 1
ACTION_KIND, ACTION_OPTIONS, NESTED = 1, 2, 0x8000
MIRRED_PARAMETERS, STOLEN, REDIRECT = 2, 4, 1
ALL_PROTOCOLS = socket.htons(3)
LACKING = "this kernel cannot limit bandwidth: load the modules sch_tbf, ifb, cls_u32 and act_mirred"


def limits_of(inner: Interface) -> tuple[int, ...]:
    """Return the limits that were set on the inner end of a pair; empty if there are none."""
    numbers = inner.alias.removeprefix(ALIAS_PREFIX).split(",")
    is_ours = inner.alias.startswith(ALIAS_PREFIX) and all(number.isdecimal() for number in numbers)
    return tuple(map(int, numbers)) if is_ours else ()


def set_limits(ifname: str, limits: tuple[int, ...]) -> None:
    """Limit an interface in this thread's network namespace, in place of earlier limits; none if `limits` is empty.

    `limits` are rate and burst in bits of what comes in, then of what goes out; a rate of 0 is no limit.

    Raises: OSError; EOPNOTSUPP if the kernel cannot do it.
    """
    link = find_created(ifname)
    device = device_name(ifname, link.index)
    for parent, handle in ((ROOT, 0), (CLSACT, CLSACT_HANDLE)):
        _remove(link.index, parent, handle)
    old = find(device)
    if old is not None:
        bridge_ports.delete(old.index)
    if not limits:
        changes.set_alias(link.index, "")
        return
    rate_in, burst_in, rate_out, burst_out = limits
    try:
        if rate_out:
            _add_bucket(link.index, rate_out, burst_out)
        if rate_in:
            _do(NEW_LINK, LINK.pack(0, 0, 0, 0, 0) + text(NAME, device) + attribute(INFO, text(KIND, "ifb")))
            queue = find_created(device)
            _add_bucket(queue.index, rate_in, burst_in)
            changes.set_up(queue.index, is_up=True)
            _lead_through(link.index, queue.index)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EOPNOTSUPP):
            raise OSError(errno.EOPNOTSUPP, LACKING) from error
        raise
    changes.set_alias(link.index, ALIAS_PREFIX + ",".join(map(str, limits)))


def device_name(ifname: str, index: int) -> str:
    """Return the name of the device for what an interface receives."""
    name = DEVICE_PREFIX + ifname
    return name if len(name.encode()) <= NAME_SIZE_MAX else f"{DEVICE_PREFIX}{index}"


def _add_bucket(index: int, rate: int, burst: int) -> None:
    """Make a token bucket the queue of an interface; both numbers in bits."""
    speed, size = max(rate // 8, 1), min(max(burst // 8, 1), U32_MAX)
    kind = RATE.pack(0, ETHERNET, 0, 0, 0, min(speed, U32_MAX))
    limit = min(int(speed * QUEUE_S) + size, U32_MAX)
    options = attribute(PARAMETERS, kind + RATE.pack(0, 0, 0, 0, 0, 0) + struct.pack("=III", limit, 0, 0))
    options += attribute(BURST, struct.pack("=I", size))
    if speed > U32_MAX:
        options += attribute(RATE_64, struct.pack("=Q", speed))
    head = CONTROL.pack(socket.AF_UNSPEC, index, 0, ROOT, 0)
    _do(NEW_DISCIPLINE, head + text(CONTROL_KIND, "tbf") + attribute(CONTROL_OPTIONS, options))


def _lead_through(index: int, device: int) -> None:
    """Lead everything that an interface receives through another one."""
    head = CONTROL.pack(socket.AF_UNSPEC, index, CLSACT_HANDLE, CLSACT, 0)
    _do(NEW_DISCIPLINE, head + text(CONTROL_KIND, "clsact"))
    # One key without a mask fits every packet.
    selector = struct.pack("=BBBxHHhhI", TERMINAL, 0, 1, 0, 0, 0, 0, 0) + bytes(16)
    mirred = attribute(MIRRED_PARAMETERS, struct.pack("=IIiiiiI", 0, 0, STOLEN, 0, 0, REDIRECT, device))
    action = text(ACTION_KIND, "mirred") + attribute(ACTION_OPTIONS | NESTED, mirred)
    options = attribute(SELECTOR, selector) + attribute(ACTIONS, attribute(1, action))
    head = CONTROL.pack(socket.AF_UNSPEC, index, 0, INGRESS, 1 << 16 | ALL_PROTOCOLS)
    _do(NEW_FILTER, head + text(CONTROL_KIND, "u32") + attribute(CONTROL_OPTIONS, options))


def _remove(index: int, parent: int, handle: int) -> None:
    try:
        client.do(socket.NETLINK_ROUTE, DEL_DISCIPLINE, 0, CONTROL.pack(socket.AF_UNSPEC, index, handle, parent, 0))
    except OSError as error:
        # There is none.
        if error.errno not in (errno.ENOENT, errno.EINVAL):
            raise


def _do(kind: int, body: bytes) -> None:
    client.do(socket.NETLINK_ROUTE, kind, CREATE | EXCLUSIVE, body)
