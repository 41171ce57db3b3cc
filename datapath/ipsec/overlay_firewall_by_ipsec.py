"""The overlay firewall for kernels whose nftables has no tables for IPv4 and IPv6: IPsec policies that drop packets.

`datapath.firewall.overlay_firewall` calls this module in place of its own table. The effect is the same, with three
differences:

- VXLAN does not pass inside ESP, so encrypted frames take the sleeve. Otherwise, flushing all IPsec policies would
  remove the encryption and the firewall at once.
- VXLAN packets that this host only routes, for hosts behind it, are dropped as well.
- Dropped packets are not counted.

Our policies are recognised by their priorities. Source: ip-xfrm(8); `__xfrm_policy_check` and `xfrm_lookup` of the
kernel, which check every UDP packet, also those of the VXLAN device.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Iterable, Iterator
from pathlib import Path

from datapath.ipsec import xfrm
from datapath.ipsec.xfrm import IN, OUT, FilterPolicy, Selector, family_of

OPEN, CLOSED = 0x7765_0001, 0x7765_0002
"""Priorities, made of the letters `we` and a number. The lowest number counts first, so an exception precedes the rule
that drops everything. Policies of others mostly have lower numbers still."""
MARK = 1 << 28
"""Bit that our eBPF programs set in the mark of each packet they send; `OURS` in `bpf/weave.bpf.c`. Others use these
bits: Kubernetes 14 and 15, Tailscale 16 to 23, Cilium 0 to 15."""
IPV6_FILE = Path("/proc/self/net/if_inet6")
"""Exists exactly when the kernel has IPv6."""


def observe() -> tuple[int, bool, tuple[str, ...]] | None:
    """Return the UDP port, whether all policies exist, and the addresses with an exception; None without policies.

    Raises: OSError.
    """
    ours = tuple(_ours())
    if not ours:
        return None
    port = max(policy.selector.port for policy in ours)
    admitted = {policy.selector.source: None for policy in ours if policy.is_open and policy.direction == IN}
    trusted = (
        address for address in admitted if address and all(policy in ours for policy in _exceptions(port, address))
    )
    return port, all(policy in ours for policy in _rules(port)), tuple(sorted(trusted))


def ensure(port: int, trusted: tuple[str, ...] = ()) -> None:
    """Drop all packets to a UDP port, in both directions, except for the exceptions. Raises: OSError."""
    _add(*(policy for address in trusted for policy in _exceptions(port, address)), *_rules(port))


def allow(address: str) -> None:
    """Add an exception for an address. Raises: OSError; EAGAIN while there is no overlay firewall."""
    found = observe()
    if found is None:
        raise BlockingIOError(errno.EAGAIN, "the overlay firewall is not installed yet")
    _add(*_exceptions(found[0], address))


def disallow(address: str) -> bool:
    """Remove the exception for an address; say whether there was one."""
    return _remove(policy for policy in _ours() if address in (policy.selector.source, policy.selector.destination))


def remove() -> bool:
    """Remove all policies; say whether there were any. Raises: OSError."""
    # Exceptions go first, so that a half removed firewall is closed.
    return _remove(sorted(_ours(), key=lambda policy: policy.priority))


def check_support(port: int) -> None:
    """Check that this kernel supports such policies; changes nothing. Raises: OSError; EPROTONOSUPPORT if it does
    not."""
    trial = FilterPolicy(Selector(None, None, port), IN, CLOSED, is_open=False)
    xfrm.add_filter_policy(trial)
    xfrm.remove_filter_policy(trial)


def _rules(port: int) -> Iterator[FilterPolicy]:
    families = (socket.AF_INET, socket.AF_INET6) if IPV6_FILE.exists() else (socket.AF_INET,)
    for family in families:
        for direction in (IN, OUT):
            yield FilterPolicy(Selector(None, None, port), direction, CLOSED, is_open=False, family=family)


def _exceptions(port: int, address: str) -> tuple[FilterPolicy, FilterPolicy]:
    return (
        FilterPolicy(Selector(address, None, port), IN, OPEN, is_open=True, family=family_of(address)),
        # Only packets with our mark may leave. What others send in this host's name meets the rule that drops it.
        FilterPolicy(Selector(None, address, port), OUT, OPEN, is_open=True, family=family_of(address), mark=MARK),
    )


def _ours() -> Iterator[FilterPolicy]:
    try:
        found = xfrm.filter_policies()
    except OSError as error:
        if error.errno == errno.EPROTONOSUPPORT:
            return
        raise
    yield from (policy for policy in found if policy.priority == (OPEN if policy.is_open else CLOSED))


def _add(*policies: FilterPolicy) -> None:
    there = tuple(_ours())
    for policy in policies:
        if policy not in there:
            xfrm.add_filter_policy(policy)


def _remove(policies: Iterable[FilterPolicy]) -> bool:
    removed = [xfrm.remove_filter_policy(policy) for policy in policies]
    return any(removed)
