"""Gives the migration gateway on a Kubernetes node access to the other nodes, through a masqueraded veth pair.

During a migration from Weave Net, the gateway is an extra Weave Net daemon that forwards traffic between migrated and
unmigrated nodes. Its pod cannot use the pod network, whose MTU is too small for the gateway's tunnels, so the pod
starts with an empty network namespace. This module connects that namespace to the host. The gateway can open
connections through the veth pair, but the host forwards no new connections to the gateway.
"""

from datapath.devices.bridge_and_vxlan import delete
from datapath.devices.routes import underlay_mtu
from datapath.firewall import hooks, iptables_accept, writer
from datapath.firewall.table import Chain, Table
from datapath.netlink import changes
from datapath.netlink.interfaces import find, find_created
from datapath.netns import opened, run_in

OUTER, INNER = "vethwe-uplink", "uplink"
HOST, GATEWAY, PREFIX = "169.254.67.81", "169.254.67.82", 30
TABLE = "weave-gateway"
CHAINS = (
    Chain("forward", (f'oifname "{OUTER}" ct state new drop',), hooks.GATEWAY_FORWARD),
    Chain("postrouting", (f"ip saddr {GATEWAY} masquerade",), hooks.GATEWAY_SNAT),
)
RULES = (
    iptables_accept.Rule(("-i", OUTER), "weave: from the migration gateway"),
    iptables_accept.Rule(("-o", OUTER), "weave: to the migration gateway"),
)


def ensure(netns: str, bridge: str) -> None:
    """Connect the gateway in `netns`, unless it is connected. Raises: OSError."""
    link = find(OUTER)
    if link is not None and link.is_up and run_in(netns, lambda: find(INNER)) is not None:
        return
    if link is not None:
        delete(link.index)
    writer.apply(Table(TABLE, CHAINS))
    iptables_accept.ensure((4,), *RULES)
    with opened(netns) as fd:
        changes.add_veth(OUTER, INNER, fd, mtu=underlay_mtu((), ignore_device=bridge))
    run_in(netns, _configure_inner_end)
    index = find_created(OUTER).index
    changes.add_address(index, f"{HOST}/{PREFIX}")
    changes.set_link(index, state="up")


def remove() -> None:
    """Remove the link and its rules. Raises: OSError."""
    if (link := find(OUTER)) is not None:
        delete(link.index)
    if writer.exists("inet", TABLE):
        iptables_accept.remove(*RULES)
        writer.remove("inet", TABLE)


def _configure_inner_end() -> None:
    # The agent connects to the gateway over it.
    changes.set_link(find_created("lo").index, state="up")
    index = find_created(INNER).index
    changes.add_address(index, f"{GATEWAY}/{PREFIX}")
    changes.set_link(index, state="up")
    changes.add_gateway_route(index, "0.0.0.0/0", HOST)
