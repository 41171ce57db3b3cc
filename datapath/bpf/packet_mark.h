// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// The bits of the packet mark (fwmark) by which these programs and the firewall rules inform each other.
//
// `datapath/packet_mark.py` has the same table, and explains what keeps the two meanings of bits 27 and 28 apart. The
// Python files named below are in `datapath/firewall/`.

// A local container has sent the packet to the host's stack. Its tag is valid, and this host will see the replies.
// Set by `enter_stack`. Read by `tag_of` and masquerading.py.
#define FOLLOWED 0x01000000

// The table `weave-policy` has yet to allow the packet. A routing rule drops it if the bit is still set.
// Set by `may_send`. Read by egress_policy.py.
#define PENDING 0x02000000

// Network policy allows the packet, because it is a reply according to the host's conntrack, or the host's own.
// Set by egress_policy.py and `from_host`. Read by `leave_stack`, `may_receive` and `may_leave_by_plain_port`.
#define VOUCHED 0x04000000

// Until the hook `prerouting`, and only with PENDING: the policies deny the packet with its present addresses, which is
// final for a reply.
// Set by `defer`. Read by egress_policy.py.
#define DENIED 0x08000000

// The same bit within the hook `forward`: one of our nftables tables accepts the packet. No program uses this meaning.
// Set by nat.py and services.py. Read by iptables_accept.py.
#define ACCEPTED 0x08000000

// The same bit on the way to a container on Docker's bridge: the table `weave-policy` has let the packet pass.
// Set by published_clients.py. Read by `hidden_client`.
#define JUDGED 0x08000000

// These programs send the packet by VXLAN. The bit survives encapsulation, and unprivileged users cannot set it.
// Set by `leave` and `leave_direct`. Read by overlay_firewall.py and overlay_firewall_by_ipsec.py.
#define OURS 0x10000000

// The same bit between the hook `postrouting` and the bridge's egress: the host has routed the packet to the bridge from
// another device.
// Set by nat.py. Read by `is_from_stack`.
#define ROUTED_IN 0x10000000
