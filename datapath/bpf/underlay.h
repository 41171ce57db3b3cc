// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// VXLAN encapsulation in eBPF. It bypasses the VXLAN device, which would take each packet through the host's IP stack
// again.
//
//   from_container, vxlan_out, relay ── send_direct ── underlay device ── underlay_in ──┬── local container
//                                                                                       └── pass_on ── next hop
//
// The packets have the same format as the VXLAN device's, so each end may use either. All special cases use the device:
// broadcasts and ARP, packets that exceed the path MTU, and neighbours that are not in `direct`. The agent fills that
// map by the rules in `datapath/bpf/vxlan_bypass.py`. The next hop and the MTU come from the host's FIB.
//
// Included by weave.bpf.c, whose types it uses.

#define VXLAN_HAS_VNI 0x08000000
#define IPV4_WITHOUT_OPTIONS 0x45
#define IPV4_SIZE 20
#define AF_INET 2
#define AF_INET6 10
// Source ports of VXLAN begin here (RFC 7348, section 5).
#define PORTS_FROM 0xc000
// The ECN codepoints CE and ECT(0) (RFC 3168).
#define CONGESTED 3
#define CAN_TELL 2
#define PACKET_SIZE_MAX 0xffff
// If this many large TCP packets arrive uncoalesced, the NIC is not doing GRO for them, but the VXLAN device would.
#define SMALL_MAX 1024
#define ALONE_MAX 16
#define STREAMS 1024
#define ENDS_MAX 16384
// In jiffies, 1 to 10 ms each.
#define STREAM_AGE_MAX 2
#define END_AGE_MAX 1000
#define GROW (BPF_F_ADJ_ROOM_FIXED_GSO | BPF_F_ADJ_ROOM_ENCAP_L3_IPV4 | BPF_F_ADJ_ROOM_ENCAP_L4_UDP \
	      | BPF_F_ADJ_ROOM_ENCAP_L2_ETH | BPF_F_ADJ_ROOM_ENCAP_L2(ETH_HLEN))
// BPF_F_ADJ_ROOM_DECAP_L3_IPV6, since Linux 6.3.
#define SHRINK_TO_IPV6 (1ULL << 8)

// The headers between the outer Ethernet header and the inner packet: IPv4, UDP, VXLAN and the inner Ethernet header.
struct outer {
	__u8 version; __u8 tos; __be16 size; __be16 id; __be16 fragment; __u8 ttl; __u8 protocol; __u16 sum; __be32 from; __be32 to;
	__be16 from_port; __be16 to_port; __be16 udp_size; __u16 udp_sum;
	__be32 flags; __be32 vni;
	struct { __u8 to[ETH_ALEN]; __u8 from[ETH_ALEN]; __be16 protocol; } inner;
} __attribute__((packed));

// The egress device and local address for a neighbour, and the VXLAN port of both hosts.
struct direct { __u32 ifindex; __be32 local; __be16 port; __u16 zero; };

// The cached next hop and MTU of a flow, identified by its outer addresses and source port. Routes may change at any
// time, so an entry is valid only within one jiffy.
struct route { __u64 tick; __be32 from; __be32 to; __be32 next; __u32 ifindex; __be16 port; __u16 mtu; __u32 zero; };

MAP(direct, BPF_MAP_TYPE_HASH, __u32, struct direct, PEERS_MAX, BPF_F_NO_PREALLOC);
MAP(routes, BPF_MAP_TYPE_PERCPU_ARRAY, __u32, struct route, STREAMS, 0);
// By outer source address and port: when a packet last had to use the VXLAN device, and how many large ones have
// arrived uncoalesced. The device delivers packets slightly later, so others of the same flow must not overtake them.
struct stream { __u64 last; __u64 alone; };
MAP(streams, BPF_MAP_TYPE_ARRAY, __u32, struct stream, STREAMS, 0);
// The TCP connections with a socket on this host, in a container or not, and when each last sent. `a` is the local end.
MAP(ends, BPF_MAP_TYPE_LRU_HASH, struct flow_key, __u64, ENDS_MAX, 0);

static __always_inline __be16 source_port(__u32 hash)
{
	return bpf_htons(PORTS_FROM + hash % SOURCE_PORTS);
}

// Return the index of an outer flow in `routes` or `streams`.
static __always_inline __u32 flow_index(__be32 neighbour, __be16 port)
{
	return ((bpf_ntohl(neighbour) * GOLDEN_RATIO >> 16) + bpf_ntohs(port)) % STREAMS;
}

static __always_inline __u16 sum_of(const struct outer *outer)
{
	const __u16 *words = (const void *)outer;
	__u32 sum = 0;
#pragma unroll
	for (int i = 0; i < IPV4_SIZE / 2; i++)
		sum += words[i];
	sum = (sum & 0xffff) + (sum >> 16);
	return ~(sum + (sum >> 16));
}

// Return the size of a frame's largest segment on the wire, from its IP header on; 0 if it is unknown.
static __always_inline __u32 wire_size(struct __sk_buff *skb)
{
	struct { __u8 version; __u8 skipped[5]; __u8 next; __u8 more[2]; __u8 protocol; } ip;
	__u8 offset;
	if (!skb->gso_size)
		return skb->len - ETH_HLEN;
	if (bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)) < 0)
		return 0;
	__u32 is_ipv4 = skb->protocol == bpf_htons(ETH_P_IP), end = ETH_HLEN + (is_ipv4 ? (ip.version & 0xf) * 4 : 40);
	if ((is_ipv4 ? ip.protocol : ip.next) != IPPROTO_TCP || bpf_skb_load_bytes(skb, end + 12, &offset, 1) < 0)
		return 0;
	return skb->gso_size + end + (offset >> 4) * 4 - ETH_HLEN;
}

// Look up the next hop of a packet of this size to a neighbour. Returns less than 0 if it has to take the VXLAN device.
static __always_inline int find_route(struct __sk_buff *skb, struct self *me, const struct outer *outer, __u32 size,
				      struct route *found)
{
	struct bpf_fib_lookup route;
	// Verifiers of Linux before 6.3 demand that all bytes are set, also those of IPv6 addresses.
	__builtin_memset(&route, 0, sizeof(route));
	route.family = AF_INET;
	route.l4_protocol = IPPROTO_UDP;
	route.sport = outer->from_port;
	route.dport = outer->to_port;
	route.tot_len = size;
	route.ifindex = me->vxlan;
	route.ipv4_src = outer->from;
	route.ipv4_dst = outer->to;
	if (bpf_fib_lookup(skb, &route, sizeof(route), 0) != BPF_FIB_LKUP_RET_SUCCESS || route.family != AF_INET)
		return -1;
	found->from = outer->from;
	found->to = outer->to;
	found->port = outer->from_port;
	found->next = route.ipv4_dst;
	found->ifindex = route.ifindex;
	found->mtu = route.mtu_result;
	found->tick = bpf_jiffies64();
	return 0;
}

// Route a packet of this size to a neighbour. Return the egress ifindex, or a negative value if it must use the VXLAN
// device.
static __always_inline int find_way(struct __sk_buff *skb, struct self *me, const struct direct *way, const struct outer *outer,
				    struct bpf_redir_neigh *next, __u32 size)
{
	__u32 number = flow_index(outer->to, outer->from_port), ifindex = way->ifindex;
	struct route *route = bpf_map_lookup_elem(&routes, &number);
	if (!route || !size || size > PACKET_SIZE_MAX)
		return -1;
	int is_known = route->tick == bpf_jiffies64() && route->to == outer->to && route->from == outer->from
		       && route->port == outer->from_port && size <= route->mtu;
	if ((!is_known && find_route(skb, me, outer, size, route) < 0) || route->ifindex != ifindex)
		return -1;
	__builtin_memset(next, 0, sizeof(*next));
	next->nh_family = AF_INET;
	next->ipv4_nh = route->next;
	return ifindex;
}

static __always_inline int leave_direct(struct __sk_buff *skb, int ifindex, struct bpf_redir_neigh *next)
{
	skb->tc_index = 0;
	skb->mark |= OURS;
	return bpf_redirect_neigh(ifindex, next, sizeof(*next), 0);
}

static __always_inline struct address of_words(__u64 first, __u64 second, __u64 third, __u64 fourth)
{
	return (struct address){ first | second << 32, third | fourth << 32 };
}

// Record that a packet's connection has its socket on this host. A forwarded packet has no socket.
static __always_inline void note_end(struct __sk_buff *skb)
{
	struct flow_key end = { .scoped_protocol = IPPROTO_TCP };
	struct bpf_sock *sock = skb->sk;
	// Packets from a TAP device have a socket as well, which belongs to no family.
	if (!sock || (sock->family != AF_INET && sock->family != AF_INET6))
		return;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		end.a = of_ipv4(sock->src_ip4);
		end.b = of_ipv4(sock->dst_ip4);
	} else {
		end.a = of_words(sock->src_ip6[0], sock->src_ip6[1], sock->src_ip6[2], sock->src_ip6[3]);
		end.b = of_words(sock->dst_ip6[0], sock->dst_ip6[1], sock->dst_ip6[2], sock->dst_ip6[3]);
	}
	end.ports = sock->dst_port | (__u32)bpf_htons(sock->src_port) << 16;
	__u64 *seen = bpf_map_lookup_elem(&ends, &end), now = bpf_jiffies64();
	if (!seen)
		bpf_map_update_elem(&ends, &end, &now, BPF_ANY);
	else if (*seen != now)
		*seen = now;
}

// Send a frame to a neighbour. Returns less than 0 if it has to take the VXLAN device.
static __always_inline int send_direct(struct __sk_buff *skb, struct self *me, __u32 vni, __u32 ip, __u32 ttl)
{
	struct direct *way = bpf_map_lookup_elem(&direct, &ip);
	if (!way || skb->vlan_present || (skb->protocol != bpf_htons(ETH_P_IP) && skb->protocol != bpf_htons(ETH_P_IPV6)))
		return -1;
	__u32 size = wire_size(skb), all = skb->len - ETH_HLEN + sizeof(struct outer);
	if (!size || all > PACKET_SIZE_MAX)
		return -1;
	struct outer outer = {
		.version = IPV4_WITHOUT_OPTIONS, .size = bpf_htons(all), .ttl = ttl, .protocol = IPPROTO_UDP,
		.from = way->local, .to = bpf_htonl(ip), .to_port = way->port, .udp_size = bpf_htons(all - IPV4_SIZE),
		.from_port = source_port(bpf_get_hash_recalc(skb)),
		.flags = bpf_htonl(VXLAN_HAS_VNI), .vni = bpf_htonl(vni << 8),
	};
	struct bpf_redir_neigh next;
	int ifindex = find_way(skb, me, way, &outer, &next, size + sizeof(outer));
	struct { __u8 version; __u8 tos; __be16 size; __be16 id; union { __be16 fragment; __u8 next; }; __u8 ttl; __u8 protocol; } inner;
	if (ifindex < 0 || load(skb, ETH_HLEN, &inner, sizeof(inner)) < 0)
		return -1;
	__u32 is_ipv4 = skb->protocol == bpf_htons(ETH_P_IP), congestion = (is_ipv4 ? inner.tos : inner.tos >> 4) & CONGESTED;
	outer.tos = congestion == CONGESTED ? CAN_TELL : congestion;
	if (is_ipv4 && !(inner.fragment & bpf_htons(IP_DF)))
		outer.id = bpf_get_prandom_u32();
	else
		outer.fragment = bpf_htons(IP_DF);
	outer.sum = sum_of(&outer);
	if ((is_ipv4 ? inner.protocol : inner.next) == IPPROTO_TCP)
		note_end(skb);
	if (load(skb, 0, &outer.inner, ETH_HLEN) < 0
	    || bpf_skb_adjust_room(skb, sizeof(outer), BPF_ADJ_ROOM_MAC, GROW) < 0)
		return -1;
	if (bpf_skb_store_bytes(skb, ETH_HLEN, &outer, sizeof(outer), 0) < 0)
		return drop(DROP_KEY);
	return leave_direct(skb, ifindex, &next);
}

// Relay a VXLAN packet that is not coalesced to the next hop. The result is that of `underlay_in`.
static __always_inline int pass_on(struct __sk_buff *skb, struct self *me, struct outer *outer, const struct arrival *arrival)
{
	__u32 target = arrival->target;
	struct neighbour *hop = bpf_map_lookup_elem(&hops, &target);
	if (!hop || hop->by == BY_SLEEVE || hop->ip == arrival->ip || arrival->ttl <= 1)
		return TC_ACT_UNSPEC;
	__u32 ip = hop->ip;
	struct direct *way = bpf_map_lookup_elem(&direct, &ip);
	if (!way)
		return TC_ACT_UNSPEC;
	outer->from = way->local;
	outer->to = bpf_htonl(ip);
	outer->from_port = source_port(bpf_ntohs(outer->from_port));
	struct bpf_redir_neigh next;
	int ifindex = find_way(skb, me, way, outer, &next, skb->len - ETH_HLEN);
	if (ifindex < 0)
		return TC_ACT_UNSPEC;
	outer->ttl--;
	outer->sum = 0;
	outer->sum = sum_of(outer);
	if (bpf_skb_store_bytes(skb, ETH_HLEN, outer, IPV4_SIZE + sizeof(outer->from_port), 0) < 0)
		return TC_ACT_UNSPEC;
	count_received(skb, arrival->source);
	count_sent(skb, target, hop->id);
	return leave_direct(skb, ifindex, &next);
}

// Return whether a packet is for a socket on this host. A GRO packet keeps its tunnel GSO type after a program has
// decapsulated it. That does not matter to a socket, but if a container forwarded the packet, the NIC would segment it
// incorrectly.
static __always_inline int ends_here(struct __sk_buff *skb, const struct outer *outer, __u64 now)
{
	struct header header = {};
	struct flow_key end = { .scoped_protocol = IPPROTO_TCP };
	if (read_header(skb, outer->inner.protocol, ETH_HLEN + sizeof(*outer), &header) < 0 || header.protocol != IPPROTO_TCP
	    || header.part != WHOLE || read_ports(skb, &header, &end.ports) < 0)
		return 0;
	end.a = header.to;
	end.b = header.from;
	__u64 *seen = bpf_map_lookup_elem(&ends, &end);
	return seen && (__s64)(now - *seen) < END_AGE_MAX;
}

// Return whether a packet has to use the VXLAN device, or closely follows one that had to. That includes every coalesced
// packet that this host relays: GRO has left its transport offset at the inner header, so a NIC could not segment it.
static __always_inline int needs_device(struct __sk_buff *skb, const struct outer *outer, int is_relayed)
{
	__u32 number = flow_index(outer->from, outer->from_port), is_needed = 0;
	struct stream *stream = bpf_map_lookup_elem(&streams, &number);
	__u32 at = ETH_HLEN + sizeof(*outer) + (outer->inner.protocol == bpf_htons(ETH_P_IP) ? 9 : 6);
	__u64 now = bpf_jiffies64();
	__u8 protocol;
	if (!stream)
		return 1;
	if (skb->gso_size) {
		stream->alone = 0;
		is_needed = is_relayed || !ends_here(skb, outer, now);
	} else if (!is_relayed && skb->len > SMALL_MAX && bpf_skb_load_bytes(skb, at, &protocol, 1) == 0
		   && protocol == IPPROTO_TCP) {
		stream->alone++;
		is_needed = stream->alone > ALONE_MAX;
	}
	if (is_needed)
		stream->last = now;
	return (__s64)(now - stream->last) < STREAM_AGE_MAX;
}

// Return whether a packet is well-formed VXLAN from a neighbour in `direct`.
static __always_inline int is_from_direct(struct __sk_buff *skb, const struct outer *outer)
{
	__u32 ip = bpf_ntohl(outer->from);
	struct direct *way = bpf_map_lookup_elem(&direct, &ip);
	return way && way->ifindex == skb->ifindex && way->local == outer->to && way->port == outer->to_port
	       && outer->version == IPV4_WITHOUT_OPTIONS && (outer->tos & CONGESTED) != CONGESTED
	       && !(outer->fragment & bpf_htons(IP_FRAGMENT)) && bpf_ntohs(outer->size) == skb->len - ETH_HLEN && !sum_of(outer)
	       && bpf_ntohs(outer->udp_size) == skb->len - ETH_HLEN - IPV4_SIZE && !outer->udp_sum
	       && outer->flags == bpf_htonl(VXLAN_HAS_VNI);
}
