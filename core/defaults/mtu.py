"""The default container MTU, and its limits.

Without `--mtu`, an agent derives its MTU by subtracting `MTU_OVERHEAD` from the MTU of the underlay, the network
between the hosts. `MTU_DEFAULT` is the result for standard Ethernet.

The transports add the following overhead. The last column is the largest packet over a link of 1500 bytes:

    fastdp                 50 (IP 20, UDP 8, VXLAN 8, Ethernet 14)    1450
    fastdp with ESP        84 to 87                                   1413
    sleeve                 90                                         1410
    sleeve with ChaCha20   98                                         1402
    sleeve with AEGIS      114                                        1386

IPv6 between hosts adds 20 bytes. An MTU of 1450 would reduce the CPU cost of TCP by only a few per cent.

So that hosts can connect across an MTU black hole, control connections and the `stream` transport use TCP segments of
at most 1,220 bytes.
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
