"""Closes all that leads into this host's containers, because no agent will manage it again.

Whatever restricts packets stays until the next boot. Without the policies, for example, Docker's published ports would
open. The bridge stays too, so local containers still reach each other.
"""

from contextlib import closing

from datapath.devices import bridge_and_vxlan, bridge_link, exposed_addresses
from datapath.firewall import forwarding, published_ports, services
from datapath.firewall.nftables_cache import NftablesCache
from datapath.firewall.stale_udp_flows import StaleUdpFlows
from datapath.ipsec.esp import Esp
from datapath.netlink import interfaces


def disconnect_host(bridge_name: str, vxlan_port: int) -> None:
    """Remove the tunnel and its keys, the forwarded ports, and the host's own ways in. Raises: OSError."""
    if (bridge := interfaces.find(bridge_name)) is not None:
        tunnel = interfaces.find(f"vxlan-{vxlan_port}")
        # Weave Net's device has the same name and mode, but is a port of Open vSwitch.
        if tunnel is not None and tunnel.master == bridge.index and bridge_and_vxlan.is_overlay(tunnel):
            bridge_and_vxlan.delete(tunnel.index)
        # This also ends the connections that are already translated, and the routing of an exposed host.
        for address in tuple(exposed_addresses.observe(bridge)):
            exposed_addresses.remove(address)
    forwarding.end()
    bridge_link.remove_all()
    # The tunnel goes first, so that it never runs without its IPsec policies.
    Esp(vxlan_port, secret_of=lambda _: None).remove_all()
    # The services keep loopback routed to the bridge while there are published ports.
    published_ports.remove()
    with closing(NftablesCache()) as rules:
        services.remove(bridge_name, rules, StaleUdpFlows())
