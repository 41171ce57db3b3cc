"""Pings hosts, so that `weave doctor` can tell a host that is down from one whose firewall rejects our connections.

In both cases, the agent's connection attempt fails with "no route to host". The doctor pings each peer that fails in
this way. If the peer replies, it is up, and the doctor advises opening weavenet's ports on it.

Only IPv4 hosts need this test. With IPv6, the error from connect(2) already distinguishes a firewall ("permission
denied") from a host that is down.

Source: RFC 792 (ICMP echo).
"""

import socket
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor

ECHO_REQUEST = bytes.fromhex("0800 8090 776e 0001")
"""Type and code, checksum, identifier, sequence number."""
ECHO_REPLY = b"\0"
TIMEOUT_S = 1.0
HOSTS_MAX = 16


def answering(hosts: Sequence[str]) -> list[str]:
    """Return those of the first `HOSTS_MAX` hosts that reply."""
    targets = hosts[:HOSTS_MAX]
    with ThreadPoolExecutor(HOSTS_MAX) as threads:
        return [host for host, has_replied in zip(targets, threads.map(_replies, targets), strict=True) if has_replied]


def _replies(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_ICMP) as icmp:
            icmp.connect((host, 0))
            icmp.send(ECHO_REQUEST)
            end_s = time.monotonic() + TIMEOUT_S
            while (left_s := end_s - time.monotonic()) > 0:
                icmp.settimeout(left_s)
                packet = icmp.recv(128)
                if packet.startswith(ECHO_REPLY, (packet[0] & 0xF) * 4):
                    return True
    except OSError:
        return False
    return False
