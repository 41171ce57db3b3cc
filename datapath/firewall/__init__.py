"""Netfilter: nftables tables, iptables rules, NAT and conntrack.

Each feature builds a `table.Table`, and `writer` applies it. `hooks` lists where the chains run.

The tables drop the following traffic:

- `weave-agent-ports`: Traffic to the agents' ports from containers, and without a password from users other than root.
  Also traffic from `0.0.0.0` to a host without an overlay address.
- `weave-guard`: Unencrypted VXLAN between hosts.
- `weave-edge`: Traffic that an exposed host must not forward. In the families `arp` and `bridge`, the host's ARP
  replies for overlay addresses on a linked bridge.
- `weave-forwarding`: Routed traffic that is not the overlay's, while only weavenet has turned forwarding on.
- `weave-services` and `weave-ports`: Container traffic with loopback addresses, and outside clients with an overlay
  address if an export keeps the client's address.
- `weave-policy`: Denied traffic to external addresses, and denied clients of published ports.
- `weave-hold`: The traffic of new ports of bridges, briefly.
- `weave-names`: Some queries from unattached containers.
- `weave-dns-PORT`: Nothing.
- `weave-gwbridge`: Datagrams to a container's published ports that no server receives.
- `weave-return-ADDRESS-PEER`: Datagrams of new UDP clients while its set is full.
- `weave-import` and `weave-gateway`: The control traffic of Weave Net's router during the switch, and connections to
  the migration gateway.
"""
