"""Creates the veth pair between our bridge and the bridge inside the migration gateway.

The gateway is an extra Weave Net router that forwards traffic between Weave Net and weavenet during a migration. The
pair disappears with the gateway's network namespace, so the agent calls `ensure` periodically. The pair has the same
interface alias as those of `datapath.devices.bridge_link`, so loop detection watches it and `weave reset` removes it.
"""

import errno
from collections.abc import Callable, Mapping

from datapath.bpf import tc_filters
from datapath.bpf.attach import attach_program
from datapath.devices import bridge_link, checksum_offload
from datapath.devices.bridge_and_vxlan import delete, find_bridge
from datapath.netlink import changes
from datapath.netlink.interfaces import find, find_created
from datapath.netns import opened, run_in

OUTER, INNER = "vethwe-gateway", "weavenet"
GATEWAY_BRIDGE = "weave"
PROGRAMS = ((tc_filters.INGRESS, "from_gateway"), (tc_filters.EGRESS, "to_gateway"))
"""Without them, a container's connections to services on the old side would evade its egress policies."""
MTU = 65_535
"""That of Weave Net's bridge without the fast datapath; the link must never be the narrowest."""


def ensure(programs: Callable[[], Mapping[str, int]], bridge: str, netns: str) -> bool:
    """Connect the bridge to the gateway in `netns`; return whether the link was missing.

    `programs` returns the descriptors of the gateway's eBPF programs, if they can be loaded yet. Raises: OSError.
    """
    master, link, fds = find_bridge(bridge), find(OUTER), programs()
    if not all(name in fds for _, name in PROGRAMS):
        raise OSError(errno.EAGAIN, "the eBPF programs are not loaded yet")
    if link is not None and link.is_up and link.master == master.index:
        inner = run_in(netns, lambda: find(INNER))
        if inner is not None and inner.peer == link.index:
            _attach(link.index, fds)
            return False
    if link is not None:
        delete(link.index)
    with opened(netns) as fd:
        changes.add_veth(OUTER, INNER, fd, mtu=MTU)
    checksum_offload.disable(OUTER)
    changes.set_link(find_created(OUTER).index, ifalias=bridge_link.ALIAS)
    _attach(find_created(OUTER).index, fds)
    run_in(netns, lambda: _plug(INNER, GATEWAY_BRIDGE))
    _plug(OUTER, bridge)
    return True


def _attach(index: int, fds: Mapping[str, int]) -> None:
    for hook, name in PROGRAMS:
        attach_program(index, hook, name, fds[name])


def _plug(ifname: str, bridge: str) -> None:
    index = find_created(ifname).index
    changes.set_link(index, master=find_bridge(bridge).index)
    changes.set_link(index, state="up")
