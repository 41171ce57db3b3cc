"""The bits of the packet mark (fwmark) by which the eBPF programs and the firewall rules inform each other.

`bpf/packet_mark.h` has the same table for the programs. Installed rules and attached programs outlive the agent, so a
value never changes.

    Bit  Name       Set by                          Read by                         Cleared by
    24   FOLLOWED   eBPF `enter_stack`              eBPF `tag_of`; `masquerading`   eBPF `leave_stack`; `nat`
    25   PENDING    eBPF `may_send`                 `egress_policy`                 `egress_policy`
    26   VOUCHED    `egress_policy`;                eBPF `leave_stack`,             eBPF `leave_stack`; `nat`
                    eBPF `from_host`                `may_receive`,
                                                    `may_leave_by_plain_port`
    27   DENIED     eBPF `defer`                    `egress_policy`                 `egress_policy`
    27   ACCEPTED   `nat`, `services`               `iptables_accept`               `nat`, `services`
    27   JUDGED     `published_clients`             eBPF `hidden_client`
    28   OURS       eBPF `leave`, `leave_direct`;   `overlay_firewall`,
                    `vxlan_bypass`, on its probes   `overlay_firewall_by_ipsec`
    28   ROUTED_IN  `nat`                           eBPF `is_from_stack`

The names without "eBPF" are modules in `datapath.firewall`, except for `datapath.bpf.vxlan_bypass`.

The three meanings of bit 27 belong to different netfilter hooks:

- `DENIED` is set only together with `PENDING`, on a packet that enters the host's stack. In the hook `prerouting`, the
  chain `judge` clears both bits or drops the packet. If that chain is missing, the routing rule for `PENDING` drops
  the packet before it is forwarded.
- `ACCEPTED` is set, read and cleared within the hook `forward`, which comes later.
- `JUDGED` is set later still, or on the host's own packets, which pass neither hook. The kernel clears it when the
  packet enters the container.

Bit 28 is never cleared. Instead, each meaning is set only after the other one has been read:

- `ROUTED_IN` is set at the end of the hook `postrouting`, after the overlay firewall has checked the packet. If the
  packet then leaves by VXLAN, it gets `OURS` anyway.
- `OURS` is set on a frame that has already passed the bridge's egress, where `is_from_stack` runs, or bypasses it. If
  the outer packet is routed to the bridge, it does come from the host's stack.

This order holds for one pass through the host. A packet keeps bit 28 on a second pass in the same network namespace:
when it crosses a linked bridge (`weave attach-bridge`), or when the VXLAN device turns it into a "too big" error.

Kubernetes uses bits 14 and 15, and Tailscale 16 to 23. Cilium and Calico may set any of the upper 16, including ours.

When weavenet masquerades a connection, it clears kube-proxy's bit `0x4000`, as kube-proxy's own rule would. The
tunnel's packets inherit the mark of the packet inside, apart from that bit and Tailscale's `0x40000`, which both
request masquerading.
"""

FOLLOWED = 1 << 24
"""A local container has sent the packet to the host's stack. Its tag is valid, and this host will see the replies."""
PENDING = 1 << 25
"""The table `weave-policy` has yet to allow the packet. A routing rule drops it if the bit is still set."""
VOUCHED = 1 << 26
"""Network policy allows the packet, because it is a reply according to the host's conntrack, or the host's own."""
DENIED = 1 << 27
"""The policies deny the packet with its present addresses, which is final for a reply."""
ACCEPTED = 1 << 27
"""One of our nftables tables accepts the packet, so our rules in the iptables FORWARD chain accept it too."""
JUDGED = 1 << 27
"""The table `weave-policy` has let the packet pass to a published port of a container on Docker's bridge."""
OURS = 1 << 28
"""Our eBPF programs send the packet by VXLAN. The bit survives encapsulation, and unprivileged users cannot set it."""
ROUTED_IN = 1 << 28
"""The host has routed the packet to the bridge from another device. Packets that br_netfilter has translated between
two ports of the bridge pass the bridge's egress too, but without this bit."""
