"""Probes what this machine supports, for tests that skip or expect another result without a feature.

Nothing here may use the product. Otherwise a bug that makes it report a missing feature would skip the very test that
should fail. The probes also run in guests, and change nothing outside a network namespace of their own.
"""

import errno
import os
import re
import socket
import sqlite3
import struct
import subprocess
import sys
from contextlib import closing
from pathlib import Path

BRIDGE_NF_CALL_IPTABLES = Path("/proc/sys/net/bridge/bridge-nf-call-iptables")
NEW_NAMESPACE = ("unshare", "--net")
NEW_USER_NAMESPACE = (*NEW_NAMESPACE, "--map-root-user")
KERNEL_REFUSAL = re.compile(r"Could not process rule|netlink", re.IGNORECASE)
"""How nft reports an error of the kernel, as opposed to a mistake in its input."""
NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY, DUMP_REQUEST = 4, 20, 0x301


def kernel_version(release: str = os.uname().release) -> tuple[int, int]:
    """Return the major and minor version. Use it only for behaviour that no probe can detect."""
    major, minor = re.findall(r"\d+", release)[:2]
    return int(major), int(minor)


def has_ipv6() -> bool:
    return Path("/proc/sys/net/ipv6").exists()


def has_br_netfilter() -> bool:
    return BRIDGE_NF_CALL_IPTABLES.exists()


def has_autogroups() -> bool:
    return Path("/proc/self/autogroup").exists()


def has_user_namespaces() -> bool:
    return _run(*NEW_USER_NAMESPACE, "true").returncode == 0


def has_udp_diag() -> bool:
    """Request the UDP sockets in no state, so that the only response is the result. Source: sock_diag(7)."""
    request = struct.pack("=BB54x", socket.AF_INET, socket.IPPROTO_UDP)
    header = struct.Struct("=IHH8x")
    with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_SOCK_DIAG) as sock:
        sock.send(header.pack(header.size + len(request), SOCK_DIAG_BY_FAMILY, DUMP_REQUEST) + request)
        (result,) = struct.unpack_from("=i", sock.recv(4096), header.size)
    return result != -errno.ENOENT


def has_esp(ip_version: int) -> bool:
    """Return whether the kernel accepts an ESP association with AES-GCM. Requires root."""
    source, destination = {4: ("192.0.2.1", "192.0.2.2"), 6: ("2001:db8::1", "2001:db8::2")}[ip_version]
    association = ("src", source, "dst", destination, "proto", "esp", "spi", "0x100", "mode", "transport")
    cipher = ("aead", "rfc4106(gcm(aes))", f"0x{os.urandom(20).hex()}", "128")
    return _run(*NEW_NAMESPACE, "ip", "xfrm", "state", "add", *association, *cipher).returncode == 0


def has_nftables_family(family: str) -> bool:
    """Requires root."""
    return _accepts_rule("", family=family)


def nftables_can_match_ipsec() -> bool:
    """Requires root."""
    return _accepts_rule("ipsec in reqid 1")


def nftables_can_rewrite_packets(*, in_user_namespace: bool = False) -> bool:
    """Newer kernels forbid this in a user namespace. Requires root."""
    return _accepts_rule("udp dport set 1", unshare=NEW_USER_NAMESPACE if in_user_namespace else NEW_NAMESPACE)


def sqlite_has_strict_tables() -> bool:
    with closing(sqlite3.connect(":memory:")) as database:
        try:
            database.execute("CREATE TABLE probe (value INTEGER) STRICT")
        except sqlite3.OperationalError:
            return False
    return True


def can_reach_python_package_index() -> bool:
    return _run(sys.executable, "-m", "pip", "index", "versions", "--no-cache-dir", "pip").returncode == 0


def _accepts_rule(rule: str, *, family: str = "inet", unshare: tuple[str, ...] = NEW_NAMESPACE) -> bool:
    ruleset = f"table {family} probe {{ chain input {{ type filter hook input priority 0; {rule}\n}}\n}}"
    result = _run(*unshare, "nft", ruleset)
    assert result.returncode == 0 or KERNEL_REFUSAL.search(result.stderr), f"the probe is broken: {result.stderr}"
    return result.returncode == 0


def _run(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(args, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
