"""Creates, reads and removes the eBPF map entries and nftables rules of network policy (`core.kernel.policy_objects`).

`datapath.driver` calls `ensure` and `remove` for each object, and `observe_port` for each veth pair. The policy tables
and per-interface state are in eBPF maps (`datapath.bpf.policy_maps`). The rules for egress traffic that leaves the
overlay are in nftables (`datapath.firewall.egress_policy`).

Where a packet is evaluated depends on its destination:

- A container on the same host: On leaving the sender, against the sender's and the receiver's policies.
- A container on another host: On leaving the sender against its policies, and on arriving at the other host against the
  receiver's.
- A service that forwards to a container: On leaving the host's IP stack, after NAT.
- An external address, or the container's own host unless that is a Kubernetes node: In the host's IP stack, by the
  `weave-policy` nftables table.
- Any, to or from a covered container on Docker's bridge: At the host end of its veth pair to that bridge.
- A published port, from a client that Docker's proxy or masquerading hides: Also by `weave-policy`.
"""

import contextlib
from collections.abc import Callable, Iterable, Iterator

from core.kernel.objects import ContainerVeth, KernelObject, LibnetworkVeth
from core.kernel.policy_objects import (
    UNCOVERED,
    EgressFirewall,
    PolicyChange,
    PolicyDrop,
    PolicyPort,
    PolicyTables,
    needs_egress_firewall,
)
from datapath.bpf.policy_maps import PolicyMaps, PortPolicy
from datapath.bpf.programs import Programs
from datapath.firewall import egress_policy
from datapath.kernel_errors import OPERATING_ERRORS, ObjectConflict
from datapath.netlink.interfaces import Interface, find, find_created

PolicyObject = PolicyPort | EgressFirewall | PolicyTables | PolicyChange


def observe_port(
    pair: tuple[KernelObject, ...], link: Interface, programs: Programs, all_pairs: Callable[[], Iterable[Interface]]
) -> Iterator[PolicyPort]:
    """Yield the policy state of a veth pair, if it has any, given its objects and its host end. Raises: OSError.

    `all_pairs` returns the host's veth pairs, and is called only for a container that is covered or has
    addresses on Docker's bridges.
    """
    policy, coverage = programs.policy.port(link.index), programs.secondaries.coverage(link.index)
    for item in pair[:1]:
        if policy is not None and isinstance(item, ContainerVeth | LibnetworkVeth):
            on_bridges = programs.bridge_sources.addresses(link.index)
            is_covered = not any(coverage) or programs.secondaries.is_intact(link, all_pairs())
            yield PolicyPort(
                *(item.container, item.ifname, item.host_ifname, policy.into, policy.out_of, policy.addresses),
                may_forward=policy.may_forward,
                covers_ingress=coverage.ingress,
                covers_egress=coverage.egress,
                is_intact=is_covered and (not on_bridges or programs.bridge_sources.is_intact(link, all_pairs())),
                bridge_addresses=on_bridges,
            )


def ensure(item: PolicyObject, bridge: str, programs: Programs) -> None:
    """Create or update an object. Raises: OSError, ObjectConflict."""
    maps = programs.policy
    match item:
        case PolicyPort():
            _ensure_port(item, bridge, programs)
        case EgressFirewall():
            # This may create the routing rule, which must be removed even if no interface ever gets an egress policy.
            maps.had_senders |= bool(item.sources)
            egress_policy.ensure(item, bridge)
            if not item.sources:
                _drop_routing_rule(maps)
        case PolicyChange():
            maps.change(item)
        case PolicyTables():
            raise ObjectConflict("the network policy tables can be changed only by PolicyChange")


def remove(item: PolicyObject, programs: Programs) -> bool:
    """Remove an object; return whether it existed. Raises: OSError."""
    maps, existed = programs.policy, False
    if isinstance(item, PolicyPort) and (link := find(item.host_ifname)):
        # This comes first, so that the secondary interfaces never lack policies while another interface has them.
        programs.secondaries.set(link.index, UNCOVERED)
        programs.bridge_sources.remove(link.index)
        existed = maps.remove_port(link.index)
    elif isinstance(item, EgressFirewall):
        existed = egress_policy.remove()
    _drop_routing_rule(maps)
    return existed


def drops(maps: PolicyMaps) -> tuple[PolicyDrop, ...]:
    """Return the recent policy drops, newest first. Raises: OSError."""
    recent = list(maps.drops())
    with contextlib.suppress(*OPERATING_ERRORS):
        # Without nftables, there is no such table.
        recent += egress_policy.drops()
    return tuple(sorted(recent, key=lambda drop: drop.age_ms))


def _ensure_port(item: PolicyPort, bridge: str, programs: Programs) -> None:
    if needs_egress_firewall(item.out_of):
        # Add the rule first, so that no packet bypasses the egress check.
        egress_policy.ensure_routing_rule(bridge)
    maps, link = programs.policy, find_created(item.host_ifname)
    maps.set_port(link.index, PortPolicy(item.into, item.out_of, item.addresses, item.may_forward))
    # A held port is released once it has its programs, so they come after the policies.
    programs.secondaries.set(link.index, item.coverage)
    has_new_sources = programs.bridge_sources.set(link, item.bridge_addresses)
    if any(item.coverage) or has_new_sources:
        maps.bump_epoch()
    if not needs_egress_firewall(item.out_of):
        _drop_routing_rule(maps)


def _drop_routing_rule(maps: PolicyMaps) -> None:
    """Remove the routing rule once no interface has an egress policy."""
    if maps.had_senders and not maps.has_senders():
        egress_policy.remove_routing_rule()
        maps.had_senders = False
