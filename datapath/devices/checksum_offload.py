"""Turns off transmit checksum offload, and with it segmentation offload, on one interface.

Weave Net's userspace router captures frames with pcap and forwards them as they are. So every interface that sends to
it must compute checksums and segment in software. `python -m datapath.devices.checksum_offload IFNAME` does that for a
container that goes back to Weave Net.
"""

from __future__ import annotations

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
