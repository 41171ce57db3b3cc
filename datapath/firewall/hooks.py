"""The hook and priority of every base chain of ours, in the order in which a packet meets them.

For comparison, conntrack has the priority -200, the DNAT of Docker and kube-proxy -100, most filters 0, and their
source NAT 100. The priority of a `nat` chain only orders it among the other `nat` chains: all of them run at -100 or
at 100, and the first one that translates a connection decides.

`tests/kernel/firewall/ruleset.nft` shows the rules of a host with every feature.
"""

from typing import Literal, NamedTuple


class Hook(NamedTuple):
    """Where a base chain runs. Its policy is always `accept`."""

    kind: Literal["filter", "nat", "route"]
    name: Literal["prerouting", "input", "forward", "output", "postrouting"]
    priority: int


# The host: prerouting.

EDGE_STRANGERS = Hook("filter", "prerouting", -160)
"""After conntrack, and before any DNAT."""
NAMES_DNAT = Hook("nat", "prerouting", -120)
SERVICES_IMPORTS = Hook("nat", "prerouting", -119)
EDGE_GUARD_EXPORTS = Hook("nat", "prerouting", -117)
"""Sees only the connections that no import has translated."""
PORTS_DNAT = Hook("nat", "prerouting", -115)
"""Before the chains of services and of netavark."""
SERVICES_EXPORTS = Hook("nat", "prerouting", -110)
EDGE_GUARD = Hook("nat", "prerouting", -105)
"""Sees only the connections that no service has translated, before Docker does."""
POLICY_JUDGE = Hook("filter", "prerouting", -90)
"""After all DNAT."""

# The host: input.

IMPORT_ROUTER = Hook("filter", "input", -30)
AGENT_PORTS_INPUT = Hook("filter", "input", -20)
"""After DNAT, so that a service or a published port cannot bypass it."""
PORTS_INPUT = Hook("filter", "input", -15)
EDGE_INPUT = Hook("filter", "input", -10)
SERVICES_INPUT = Hook("filter", "input", -10)
GUARD_INPUT = Hook("filter", "input", 300)
"""After all chains that can change a packet's addresses or route."""
NAMES_INPUT = Hook("filter", "input", 1000)
"""After the rules of all other programs, so that they see port 53."""
POLICY_TO_PROXY = Hook("filter", "input", 1100)
"""Sees the port of the receiving socket, so a container that publishes port 53 does not close our DNS server."""

# The host: forward.

AGENT_PORTS_FORWARD = Hook("filter", "forward", -20)
FORWARDING = Hook("filter", "forward", -10)
MARK = Hook("filter", "forward", -10)
"""`weave-edge` and `weave-services` decide here, and mark what iptables must accept."""
GATEWAY_FORWARD = Hook("filter", "forward", -5)
UNMARK = Hook("filter", "forward", 10)
"""After iptables, both tables clear that mark."""

# The host: output.

POLICY_FROM_PROXY = Hook("filter", "output", -1100)
"""Likewise sees the port of the sending socket."""
NAMES_OUTPUT = Hook("filter", "output", -1000)
"""Before the rules of all other programs, so that they see port 53."""
AGENT_PORTS_OUTPUT = Hook("filter", "output", -350)
"""Before any other firewall can clear the packet mark."""
PORTS_OUTPUT = Hook("nat", "output", -115)
SERVICES_OUTPUT = Hook("nat", "output", -110)
EDGE_OUTPUT = Hook("filter", "output", -10)
GUARD_OUTPUT = Hook("filter", "output", 300)
POLICY_FROM_HOST = Hook("filter", "output", 2**31 - 2)
"""After the chains of all other programs, which may route by the whole mark."""

# The host: postrouting.

POLICY_ANSWERS = Hook("filter", "postrouting", 80)
POLICY_LEAVING = Hook("filter", "postrouting", 85)
"""Before all source NAT."""
PORTS_SNAT = Hook("nat", "postrouting", 85)
SERVICES_KEEP_SOURCE = Hook("nat", "postrouting", 85)
EDGE_SNAT = Hook("nat", "postrouting", 90)
SERVICES_SNAT = Hook("nat", "postrouting", 95)
GATEWAY_SNAT = Hook("nat", "postrouting", 95)
GUARD_POSTROUTING = Hook("filter", "postrouting", 300)
"""After all source NAT."""
EDGE_ROUTED = Hook("filter", "postrouting", 2**31 - 2)
"""After the chains of all other programs, which may compare or save the whole mark. Only conntrack comes later."""
POLICY_MASQUERADED = Hook("filter", "postrouting", 2**31 - 2)

# The host's families `arp` and `bridge`. br_netfilter has the priority 0.

EDGE_ARP = Hook("filter", "output", -300)
EDGE_BRIDGE = Hook("filter", "prerouting", -300)
HOLD_FROM_PORT = Hook("filter", "prerouting", -300)
HOLD_TO_PORT = Hook("filter", "postrouting", -300)

# A container's namespace.

RETURN_MARK = Hook("filter", "prerouting", -140)
GWBRIDGE_DNAT = Hook("nat", "prerouting", 50)
"""The chains of `weave-gwbridge` run after the container's own rules."""
GWBRIDGE_INPUT = Hook("filter", "input", 50)
RETURN_CLIENTS = Hook("filter", "input", 200)
"""After the container's own firewall, so that banned clients take no room."""
RETURN_REPLIES = Hook("route", "output", -300)
"""Before conntrack."""
DNS_REWRITE = Hook("route", "output", -300)
DNS_REFUSALS = Hook("filter", "output", -300)
DNS_DNAT = Hook("nat", "output", -101)
"""Before the DNAT of Docker's embedded DNS server."""
GWBRIDGE_SNAT = Hook("nat", "postrouting", 150)
