"""The veth pair between our bridge and the bridge inside the migration gateway, a router of Weave Net.

The pair disappears with the gateway's network namespace, so the agent calls `ensure` again and again. It has the alias
of `datapath.devices.bridge_link`: loop detection watches it, and `weave reset` removes it.
"""

from __future__ import annotations

from datapath.devices import bridge_link, checksum_offload
from datapath.devices.host_devices import delete, find_bridge, find_created
from datapath.devices.interfaces import find
from datapath.netlink import changes
from datapath.netns import opened, run_in

OUTER, INNER = "vethwe-gateway", "weavenet"
GATEWAY_BRIDGE = "weave"
MTU = 65_535
"""That of Weave Net's bridge without the fast datapath; the link must never be the narrowest."""


def ensure(bridge: str, netns: str) -> bool:
    """Connect the bridge to the gateway in `netns`; return whether the link was missing. Raises: OSError."""
    master, link = find_bridge(bridge), find(OUTER)
    if link is not None and link.is_up and link.master == master.index:
        inner = run_in(netns, lambda: find(INNER))
        if inner is not None and inner.peer == link.index:
            return False
    if link is not None:
        delete(link.index)
    with opened(netns) as fd:
        changes.add_veth(OUTER, INNER, fd, mtu=MTU)
    checksum_offload.disable(OUTER)
    changes.set_link(find_created(OUTER).index, ifalias=bridge_link.ALIAS)
    run_in(netns, lambda: _plug(INNER, GATEWAY_BRIDGE))
    _plug(OUTER, bridge)
    return True


def _plug(ifname: str, bridge: str) -> None:
    index = find_created(ifname).index
    changes.set_link(index, master=find_bridge(bridge).index)
    changes.set_link(index, state="up")
