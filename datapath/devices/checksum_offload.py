"""Turns off an interface's transmit checksum and segmentation offloads, as a migration from Weave Net requires.

Weave Net, the overlay that weavenet replaces, can capture frames with pcap and forward them unchanged. Their checksums
must then be complete, and they must fit the MTU. This matters in two places during a migration: on the link to Weave
Net (`gateway_link.py`), and in a container whose host is reverted to Weave Net. For such a container, the module runs
as a program: `python -m datapath.devices.checksum_offload IFNAME`.
"""

import array
import fcntl
import socket
import struct
import sys

SIOCETHTOOL, ETHTOOL_STXCSUM = 0x8946, 0x17
"""Source: linux/sockios.h, linux/ethtool.h."""
IFREQ_SIZE = 40


def disable(ifname: str) -> None:
    """Do what `ethtool -K IFNAME tx off` does. Raises: OSError."""
    value = array.array("I", (ETHTOOL_STXCSUM, 0))
    request = struct.pack("16sP", ifname.encode(), value.buffer_info()[0]).ljust(IFREQ_SIZE, b"\0")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, SIOCETHTOOL, request)


if __name__ == "__main__":
    disable(sys.argv[1])
