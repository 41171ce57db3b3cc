"""Finds out whether the kernel clears the mark of a packet that an eBPF program redirects to the host's stack.

Egress policies recognise a container's packets in the stack by that mark, so such a kernel does not enforce them there.
The fix, "dev_forward_skb: do not scrub skb mark within the same name space", is in Linux 5.14, and in later updates of
5.10. A veth pair passes its frames through the same function, so the probe needs no eBPF program.
"""

import os
import socket
from concurrent.futures import ThreadPoolExecutor

from datapath.bpf.syscall import is_release_before
from datapath.netlink import changes
from datapath.netlink.interfaces import index_of
from datapath.socket_filter import attach_filter

KEPT_SINCE = (5, 14)
SENDER, RECEIVER, MTU = "sender", "receiver", 1_500
ETHERTYPE_EXPERIMENTAL = 0x88B5
HEADER = b"\xff" * 6 + bytes(6) + ETHERTYPE_EXPERIMENTAL.to_bytes(2)
MARK = 1
SKF_AD_MARK = 0xFFFF_F014
HEADER_AND_MARK_BYTES = ((0x20, 0, 0, SKF_AD_MARK), (0x04, 0, 0, len(HEADER)), (0x16, 0, 0, 0))
"""A socket filter that adds the mark to the size of the header, and returns that many bytes. Before Linux 5.19, a
socket cannot report the mark itself."""
TIMEOUT_S = 5.0


def clears_redirected_marks() -> bool:
    """Return whether this kernel clears the mark. An old one that cannot be probed counts as doing so."""
    if not is_release_before(os.uname().release, KEPT_SINCE):
        return False
    try:
        return mark_after_veth(MARK) != MARK
    except OSError:
        return True


def mark_after_veth(mark: int) -> int:
    """Return the mark with which a frame arrives through a veth pair within one namespace. Raises: OSError."""
    # The namespace and its devices end with the thread.
    with ThreadPoolExecutor(1, "mark-probe") as thread:
        return thread.submit(_send_in_new_namespace, mark).result()


def _send_in_new_namespace(mark: int) -> int:
    os.unshare(os.CLONE_NEWNET)
    changes.add_veth(SENDER, RECEIVER, mtu=MTU)
    # Only the end that comes up last can send at once.
    for name in (RECEIVER, SENDER):
        changes.set_link(index_of(name), state="up")
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0) as sock:
        attach_filter(sock, HEADER_AND_MARK_BYTES)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_MARK, mark)
        sock.bind((RECEIVER, ETHERTYPE_EXPERIMENTAL))
        sock.settimeout(TIMEOUT_S)
        sock.sendto(HEADER + bytes(MTU), (SENDER, ETHERTYPE_EXPERIMENTAL))
        return len(sock.recv(len(HEADER) + MTU)) - len(HEADER)
