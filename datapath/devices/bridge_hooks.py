"""Attaches the eBPF programs `from_host` and `to_host` to the bridge's own tc hooks.

`from_host` sends the host's frames for known MAC addresses straight to their port, which saves the CPU time
of flooding them. Such frames would also skip an administrator's qdisc or filters on the bridge, so with any of
those this bypass is disabled. `from_host` still runs, because it takes part in network policy.
Only a hook on which an administrator's filter came first is left alone.

Both programs also block the host's IPv6, as `datapath.devices.bridge_restrictions` asks.

`datapath.devices.bridge_and_vxlan` treats them as a part of the overlay port. They disappear with the bridge. Every
function raises OSError.
"""

from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.bpf.programs import Programs
from datapath.netlink.interfaces import Interface

PROGRAMS = ((tc_filters.EGRESS, "from_host"), (tc_filters.INGRESS, "to_host"))
DEFAULT_QDISCS = ("noqueue", "noop")
"""The root qdisc of a bridge that is up, and of one that has never been."""


def is_intact(bridge: Interface, programs: Programs) -> bool:
    """Return whether the programs are attached where they can be, and the bypass is enabled only if it may be."""
    are_attached = all(tc_filters.runs(bridge.index, hook, name, programs.fds[name]) for hook, name in _usable(bridge))
    return are_attached and programs.has_bridge_hooks() != _has_traffic_control(bridge)


def see_every_frame(bridge: Interface, programs: Programs) -> bool:
    """Return whether both programs are attached, with no other filter that could let a frame pass before them."""
    return all(
        tc_filters.runs(bridge.index, hook, name, programs.fds[name])
        and not tc_filters.has_other_filters(bridge.index, hook, name)
        for hook, name in PROGRAMS
    )


def ensure(bridge: Interface, programs: Programs) -> None:
    """Attach the programs where they can be, and enable or disable the bypass."""
    for hook, name in _usable(bridge):
        attach_program(bridge.index, hook, name, programs.fds[name])
    # This comes last: an empty `ingress` qdisc has only one hook, on which `to_host` has now replaced `from_host`.
    programs.set_bridge_hooks(is_on=not _has_traffic_control(bridge))


def _usable(bridge: Interface) -> list[tuple[int, str]]:
    """Return the hooks that have some version of their program, or no filter at all."""
    return [
        (hook, name)
        for hook, name in PROGRAMS
        if ((ours := tc_filters.attached(bridge.index, hook)) is not None and ours.name == name)
        or not tc_filters.has_other_filters(bridge.index, hook, name)
    ]


def _has_traffic_control(bridge: Interface) -> bool:
    has_filters = any(tc_filters.has_other_filters(bridge.index, hook, name) for hook, name in PROGRAMS)
    return has_filters or bridge.qdisc not in DEFAULT_QDISCS
