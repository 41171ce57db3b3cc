"""Drops unencrypted VXLAN with XFRM block policies, on kernels without the nftables `inet` family.

The overlay firewall (`datapath.firewall.overlay_firewall`) normally does this with an nftables table, and falls back to
this module if it cannot create that table. The fallback differs from the table in three ways:

* It does not accept VXLAN inside ESP either, so encrypted traffic uses the sleeve (the userspace transport). With ESP,
  flushing the XFRM policies would remove the encryption and the firewall at the same time.
* It also drops VXLAN packets that this host forwards for other hosts.
* It does not count drops.

Our policies are identified by their priorities. Source: ip-xfrm(8); `__xfrm_policy_check` and `xfrm_lookup` in the
kernel, which check every UDP packet, including those of the VXLAN device.
"""

import errno
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path

from datapath.netlink import xfrm
from datapath.netlink.xfrm import IN, OUT, FilterPolicy, Selector, family_of
from datapath.packet_mark import OURS

ALLOW_PRIORITY, BLOCK_PRIORITY = 0x7765_0001, 0x7765_0002
"""The policy priorities: the ASCII letters `we` and a number. The lowest value wins, so an exception overrides the
block policy. Other programs' policies usually have lower values still."""
IPV6_FILE = Path("/proc/self/net/if_inet6")
"""Exists if and only if the kernel has IPv6."""


def observe() -> tuple[int, bool, tuple[str, ...]] | None:
    """Return the UDP port, whether all policies exist, and the addresses with an exception; None without policies.

    Raises: OSError.
    """
    installed = tuple(_own_policies())
    if not installed:
        return None
    port = max(policy.selector.port for policy in installed)
    allowed = {policy.selector.source: None for policy in installed if policy.is_open and policy.direction == IN}
    trusted = (
        address for address in allowed if address and all(policy in installed for policy in _exceptions(port, address))
    )
    return port, all(policy in installed for policy in _block_policies(port)), tuple(sorted(trusted))


def ensure(port: int, trusted: tuple[str, ...] = ()) -> None:
    """Block a UDP port in both directions, except for the `trusted` addresses. Raises: OSError."""
    _add(*(policy for address in trusted for policy in _exceptions(port, address)), *_block_policies(port))


def allow(address: str) -> None:
    """Add an exception for an address. Raises: OSError; EAGAIN while there is no overlay firewall."""
    firewall = observe()
    if firewall is None:
        raise BlockingIOError(errno.EAGAIN, "the overlay firewall is not installed yet")
    _add(*_exceptions(firewall[0], address))


def disallow(address: str) -> bool:
    """Remove the exception for an address; return whether there was one."""
    return _remove(
        policy for policy in _own_policies() if address in (policy.selector.source, policy.selector.destination)
    )


def remove() -> bool:
    """Remove all policies; return whether there were any. Raises: OSError."""
    # Remove the exceptions first, so that a partly removed firewall fails closed.
    return _remove(sorted(_own_policies(), key=lambda policy: policy.priority))


def check_support(port: int) -> None:
    """Check that the kernel supports these policies. Raises: OSError; EPROTONOSUPPORT if it does not."""
    trial = FilterPolicy(Selector(None, None, port), IN, BLOCK_PRIORITY, is_open=False)
    xfrm.add_filter_policy(trial)
    xfrm.remove_filter_policy(trial)


def _block_policies(port: int) -> Iterator[FilterPolicy]:
    families = (socket.AF_INET, socket.AF_INET6) if IPV6_FILE.exists() else (socket.AF_INET,)
    for family in families:
        for direction in (IN, OUT):
            yield FilterPolicy(Selector(None, None, port), direction, BLOCK_PRIORITY, is_open=False, family=family)


def _exceptions(port: int, address: str) -> tuple[FilterPolicy, FilterPolicy]:
    return (
        FilterPolicy(Selector(address, None, port), IN, ALLOW_PRIORITY, is_open=True, family=family_of(address)),
        # Only packets with our mark may be sent. Packets from other local senders match the block policy.
        FilterPolicy(
            Selector(None, address, port), OUT, ALLOW_PRIORITY, is_open=True, family=family_of(address), mark=OURS
        ),
    )


def _own_policies() -> Iterator[FilterPolicy]:
    try:
        policies = xfrm.filter_policies()
    except OSError as error:
        if error.errno == errno.EPROTONOSUPPORT:
            return
        raise
    yield from (
        policy for policy in policies if policy.priority == (ALLOW_PRIORITY if policy.is_open else BLOCK_PRIORITY)
    )


def _add(*policies: FilterPolicy) -> None:
    installed = tuple(_own_policies())
    for policy in policies:
        if policy not in installed:
            xfrm.add_filter_policy(policy)


def _remove(policies: Iterable[FilterPolicy]) -> bool:
    removed = [xfrm.remove_filter_policy(policy) for policy in policies]
    return any(removed)
