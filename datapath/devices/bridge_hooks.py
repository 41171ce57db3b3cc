"""Attaches the eBPF programs `from_host` and `to_host` to the bridge's own tc hooks.

They send the host's frames for known remote MAC addresses straight to the overlay port, which saves the CPU time of
flooding them. Nothing else depends on them, because `to_container` drops the flooded copies. Such frames would also
skip an administrator's qdisc or filters on the bridge, so with any of those the programs are disabled.

`datapath.devices.bridge_and_vxlan` treats them as a part of the overlay port. They disappear with the bridge. Every
function raises OSError.
"""

from __future__ import annotations

from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.netlink.interfaces import Interface

PROGRAMS = ((tc_filters.EGRESS, "from_host"), (tc_filters.INGRESS, "to_host"))
DEFAULT_QDISCS = ("noqueue", "noop")
"""The root qdisc of a bridge that is up, and of one that has never been."""


def is_intact(bridge: Interface, programs: Programs) -> bool:
    """Return whether the programs are attached and enabled, or disabled if they have to be."""
    if _has_traffic_control(bridge):
        return not programs.has_bridge_hooks()
    are_attached = all(tc_filters.runs(bridge.index, hook, name, programs.fds[name]) for hook, name in PROGRAMS)
    return are_attached and programs.has_bridge_hooks()


def ensure(bridge: Interface, programs: Programs) -> None:
    """Attach and enable the programs, or disable them if they have to be."""
    if not _has_traffic_control(bridge):
        for hook, name in PROGRAMS:
            attach_program(bridge.index, hook, name, programs.fds[name])
    # Check again: an empty `ingress` qdisc has only one hook, on which `to_host` has now replaced `from_host`.
    programs.set_bridge_hooks(is_on=not _has_traffic_control(bridge))


def _has_traffic_control(bridge: Interface) -> bool:
    has_filters = any(tc_filters.has_other_filters(bridge.index, hook, name) for hook, name in PROGRAMS)
    return has_filters or bridge.qdisc not in DEFAULT_QDISCS
