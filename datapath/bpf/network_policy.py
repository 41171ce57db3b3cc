"""Creates, reads and removes the objects of network policy (`core.kernel.policy_objects`).

The driver calls `ensure` and `remove` for each of them, and `observe_port` for each pair that it has observed. Tables
and interfaces are in the maps of the eBPF programs (`datapath.bpf.policy_maps`), the rules for the outside in nftables
(`datapath.firewall.policy_gate`).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

from core.kernel.objects import Endpoint, KernelObject, LibnetworkVeth
from core.kernel.policy_objects import (
    NO_SET,
    EgressFirewall,
    PolicyChange,
    PolicyDrop,
    PolicyPort,
    PolicyTables,
)
from datapath.bpf.policy_maps import PolicyMaps, PortPolicy
from datapath.devices.host_devices import ObjectConflict, find_created
from datapath.devices.interfaces import find
from datapath.firewall import policy_gate
from datapath.kernel_errors import OPERATING_ERRORS

PolicyObject = PolicyPort | EgressFirewall | PolicyTables | PolicyChange


def observe_port(pair: tuple[KernelObject, ...], ifindex: int, maps: PolicyMaps) -> Iterator[PolicyPort]:
    """Yield the policies of a pair, given its objects and the index of its outer end; nothing if it has none."""
    policy = maps.port(ifindex)
    for item in pair[:1]:
        if policy is not None and isinstance(item, Endpoint | LibnetworkVeth):
            sets = (policy.into, policy.out_of)
            yield PolicyPort(item.container, item.ifname, item.host_ifname, *sets, policy.addresses)


def ensure(item: PolicyObject, bridge: str, maps: PolicyMaps) -> None:
    """Create or change an object. Raises: OSError, ObjectConflict."""
    match item:
        case PolicyPort():
            if item.out_of != NO_SET:
                # First, so that no packet that needs leave goes on without it.
                policy_gate.ensure_routing_rule(bridge)
            maps.set_port(find_created(item.host_ifname).index, PortPolicy(item.into, item.out_of, item.addresses))
            if item.out_of == NO_SET:
                _drop_routing_rule(maps)
        case EgressFirewall():
            # It creates the routing rule, too, which must go even if no sender ever comes.
            maps.had_senders = True
            policy_gate.ensure(item, bridge)
        case PolicyChange():
            maps.change(item)
        case PolicyTables():
            raise ObjectConflict("the network policy tables can be changed only by PolicyChange")


def remove(item: PolicyObject, maps: PolicyMaps) -> bool:
    """Remove an object; say whether it was there. Raises: OSError."""
    had = False
    if isinstance(item, PolicyPort):
        link = find(item.host_ifname)
        had = link is not None and maps.remove_port(link.index)
    elif isinstance(item, EgressFirewall):
        had = policy_gate.remove()
    _drop_routing_rule(maps)
    return had


def drops(maps: PolicyMaps) -> tuple[PolicyDrop, ...]:
    """Return what policies have dropped lately, the latest first. Raises: OSError."""
    found = list(maps.drops())
    with contextlib.suppress(*OPERATING_ERRORS):
        # Without nftables, there is no such table.
        found += policy_gate.drops()
    return tuple(sorted(found, key=lambda drop: drop.age_ms))


def _drop_routing_rule(maps: PolicyMaps) -> None:
    """Remove the routing rule once no packet can need it."""
    if maps.had_senders and not maps.has_senders():
        policy_gate.remove_routing_rule()
        maps.had_senders = False
