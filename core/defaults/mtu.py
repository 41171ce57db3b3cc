"""The default container MTU, and its limits.

Without `--mtu`, an agent derives its MTU by subtracting `MTU_OVERHEAD` from the MTU of the underlay, the network
between the hosts. `MTU_DEFAULT` is the result for standard Ethernet.
"""

ETHERNET_MTU = 1500
MTU_MIN = 576
"""Bytes that every IPv4 host accepts; see `--mtu`."""
MTU_MIN_IPV6 = 1280
"""Linux disables IPv6 on an interface with a smaller MTU (RFC 8200 §5)."""
MTU_OVERHEAD = 124
"""Bytes of an underlay packet that are reserved for headers: enough for VXLAN in ESP (87), and for the encrypted sleeve
(114) even with eight bytes of PPPoE. With Ethernet's 1500 bytes the MTU is 1376, as in Weave Net."""
MTU_DEFAULT = ETHERNET_MTU - MTU_OVERHEAD
