"""Opens the TAP device through which the sleeve (the userspace transport) exchanges frames with the kernel.

It also enables checksum and segmentation offloads. The device must already exist: the agent creates it
(`datapath.devices.tap`).

Source: Documentation/networking/tuntap.rst, linux/if_tun.h.
"""

import contextlib
import errno
import fcntl
import os
import socket
import struct

from datapath.sleeve.frame import VNET_SIZE

_TUNSETIFF, _TUNSETOWNER, _TUNSETOFFLOAD = 0x4004_54CA, 0x4004_54CC, 0x4004_54D0
_TUNSETVNETHDRSZ, _TUNSETVNETLE = 0x4004_54D8, 0x4004_54DC
_IFF_TAP, _IFF_NO_PI, _IFF_VNET_HDR = 0x0002, 0x1000, 0x4000
_CSUM, _TSO4, _TSO6, _TSO_ECN, _USO4, _USO6 = 1, 2, 4, 8, 0x20, 0x40


def open_tap(name: str) -> int:
    """Return a descriptor of an existing TAP device, non-blocking. Raises: OSError."""
    # If there were no such device, TUNSETIFF would create one.
    socket.if_nametoindex(name)
    fd = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
    try:
        flags = _IFF_TAP | _IFF_NO_PI | _IFF_VNET_HDR
        fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", name.encode(), flags))
        fcntl.ioctl(fd, _TUNSETVNETHDRSZ, struct.pack("i", VNET_SIZE))
        fcntl.ioctl(fd, _TUNSETVNETLE, struct.pack("i", 1))
        restrict_to_root(fd)
        _offload(fd)
    except OSError:
        os.close(fd)
        raise
    return fd


def restrict_to_root(fd: int) -> None:
    """Allow only root to attach to the device, even while no process has it open. Raises: OSError.

    Many kernels let any user attach to a device that has neither an owner nor a group. No group is set, because some
    kernels would then admit its members as well.
    """
    fcntl.ioctl(fd, _TUNSETOWNER, 0)


def _offload(fd: int) -> None:
    """Enable all GSO types that the kernel supports. UDP segmentation requires Linux 6.2."""
    tcp = _CSUM | _TSO4 | _TSO6 | _TSO_ECN
    with contextlib.suppress(OSError):
        fcntl.ioctl(fd, _TUNSETOFFLOAD, tcp | _USO4 | _USO6)
        return
    fcntl.ioctl(fd, _TUNSETOFFLOAD, tcp)


def is_gone(error: OSError) -> bool:
    """Return whether an error means that the device was deleted while in use."""
    return error.errno in (errno.EBADFD, errno.ENODEV)
