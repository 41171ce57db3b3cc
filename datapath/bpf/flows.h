// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Tracks connections between containers that the host's IP stack translates (DNAT), and steers their replies back
// through it.
//
// A client container connects to a service address. Its packets go to the host's stack, where kube-proxy, Docker or an
// administrator's rule rewrites the destination to another container. That server replies directly to the client, which
// expects replies from the service address. The replies must therefore pass through the same host's stack for the
// reverse translation.
//
//   client ── from_container ── stack ──┬── to_container ── local server            `follow` records the connection
//                                       └── vxlan_out ───── remote server
//   client ── to_container ──── stack ──┬── from_container ── local server          `is_answer` looks it up
//                                       └── vxlan_in, tap_in ── remote server
//
// A reply takes the reverse path of the last packet in the other direction. No TCP state is needed, and an evicted
// connection is relearned from the client's next packet.
//
// Included by weave.bpf.c, whose types it uses.

#define FLOWS_MAX 131072
// The tc_index of a frame that a local container has sent to the host's stack, until it leaves the stack again. The tag
// survives NAT, forwarding and bridging, and no other program uses it. It also survives the path to another host that
// shares the kernel, as in kind, so it is valid only together with `FOLLOWED`: the kernel clears marks on that path.
#define ROUTED 0x7767
// Containers with policies have tags of their own below this one.
#define TAGS_MAX 0x7000
// The mark bit of these packets, which means that the tag was set on this host. It also tells nftables rules that this
// host will see the replies; see `datapath/firewall/nat.py`.
#define FOLLOWED 0x01000000
#define IP_FRAGMENT 0x3fff
#define IP_OFFSET 0x1fff
#define IPPROTO_FRAGMENT 44
#define IPPROTO_ICMP6 58
// Set in the protocol of a key that identifies a fragmented datagram. Only the first fragment has ports.
#define IN_FRAGMENTS 0x100
// The fragments of a datagram arrive within this time, in units of `seconds`.
#define FRAGMENTS_AGE_MAX 2

// Per-host state. The agent writes the bridge's ifindex and MAC address, and `names`, the ifindex of the DNS server's
// port. `has_flows` is set once the host has translated a connection between containers; until then, packets skip the
// lookup in `flows`. `has_policy` and `epoch` are for policy.h. An upgraded agent reuses a map only if its size is
// unchanged.
struct home { __u32 bridge; __u32 has_flows; struct mac mac; __u32 has_policy; __u32 epoch; __u32 names; __u32 zero; };
// Both ends of a connection, the lower address first. `ports` are in the same order; or this is the id of a datagram.
struct flow_key { struct address a; struct address b; __u32 ports; __u32 protocol; };
// Which end sent the last packet that came through the stack, and when the flow was last used. `passed` is for policy.h.
enum end { NEITHER, END_A, END_B };
struct flow { __u32 caller; __u32 seen; __u32 passed; __u32 zero; };

MAP(home, BPF_MAP_TYPE_ARRAY, __u32, struct home, 1, 0);
MAP(flows, BPF_MAP_TYPE_LRU_HASH, struct flow_key, struct flow, FLOWS_MAX, 0);

enum part { WHOLE, FIRST_FRAGMENT, LATER_FRAGMENT, QUOTED };
// `end` is where the IP header ends.
struct packet { struct flow_key key; __u32 sender; __u32 part; __u32 id; __u32 end; };
struct header { struct address from; struct address to; __u32 end; __u32 protocol; __u32 part; __u32 id; };

// The time in units of 2^30 ns, a little more than a second.
static __always_inline __u32 seconds(void)
{
	return bpf_ktime_get_ns() >> 30;
}

// Return how long a connection has been idle. This is -1 if another CPU has just recorded a later second.
static __always_inline int idle_for(const struct flow *flow, __u32 now)
{
	return now - flow->seen;
}

static __always_inline struct home *my_home(void)
{
	__u32 zero = 0;
	return bpf_map_lookup_elem(&home, &zero);
}

static __always_inline int is_for_host(const struct home *host, const struct mac *to)
{
	int differs = 0;
	for (int i = 0; i < ETH_ALEN; i++)
		differs |= host->mac.octets[i] ^ to->octets[i];
	return host->bridge && !differs;
}

// Return the tag of a frame that comes from a local container through the host's stack; 0 for all others.
static __always_inline __u32 tag_of(const struct __sk_buff *skb)
{
	__u32 tag = skb->mark & FOLLOWED ? skb->tc_index : 0;
	return tag == ROUTED || tag < TAGS_MAX ? tag : 0;
}

// Redirect a frame for the host to its stack, bypassing the bridge. With `bridge-nf-call-iptables`, the bridge would
// forward translated packets itself, and would not send them back out of the port on which they arrived.
static __always_inline int enter_stack(struct __sk_buff *skb, const struct home *host, __u32 tag)
{
	if (tag)
		skb->mark |= FOLLOWED;
	skb->tc_index = tag;
	return bpf_redirect(host->bridge, BPF_F_INGRESS);
}

// Parse the IP header of family `protocol` at an offset; return a negative value if there is none. The only IPv6
// extension header that is parsed is the fragment header, which Linux puts first. Packets with others are treated as
// having no ports.
static __always_inline int read_header(struct __sk_buff *skb, __be16 protocol, __u32 at, struct header *header)
{
	if (protocol == bpf_htons(ETH_P_IP)) {
		struct iphdr ip;
		if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) < 0)
			return -1;
		header->from = of_ipv4(ip.saddr);
		header->to = of_ipv4(ip.daddr);
		header->end = at + ip.ihl * 4;
		header->protocol = ip.protocol;
		header->id = ip.id;
		if (ip.frag_off & bpf_htons(IP_FRAGMENT))
			header->part = ip.frag_off & bpf_htons(IP_OFFSET) ? LATER_FRAGMENT : FIRST_FRAGMENT;
		return 0;
	}
	struct { __u8 before[6]; __u8 next; __u8 limit; struct address from; struct address to; } ip;
	struct { __u8 next; __u8 zero; __be16 offset; __u32 id; } fragment;
	if (bpf_skb_load_bytes(skb, at, &ip, sizeof(ip)) < 0)
		return -1;
	header->from = ip.from;
	header->to = ip.to;
	header->end = at + sizeof(ip);
	header->protocol = ip.next;
	if (ip.next != IPPROTO_FRAGMENT)
		return 0;
	if (bpf_skb_load_bytes(skb, header->end, &fragment, sizeof(fragment)) < 0)
		return -1;
	header->end += sizeof(fragment);
	header->protocol = fragment.next;
	header->id = fragment.id;
	header->part = fragment.offset & bpf_htons(0xfff8) ? LATER_FRAGMENT : FIRST_FRAGMENT;
	return 0;
}

static __always_inline int is_icmp(__u32 protocol)
{
	return protocol == IPPROTO_ICMP || protocol == IPPROTO_ICMP6;
}

static __always_inline int is_icmp_error(__u32 protocol, __u8 type)
{
	return protocol == IPPROTO_ICMP6 ? type < 128 : type == 3 || type == 11 || type == 12;
}

// Read the ports, the sender's in the lower half. An ICMP echo has its identifier in place of both; other protocols have 0.
static __always_inline int read_ports(struct __sk_buff *skb, const struct header *header, __u32 *ports)
{
	__u16 id;
	if (is_icmp(header->protocol)) {
		if (bpf_skb_load_bytes(skb, header->end + 4, &id, sizeof(id)) < 0)
			return -1;
		*ports = id | (__u32)id << 16;
	} else if (header->protocol == IPPROTO_TCP || header->protocol == IPPROTO_UDP || header->protocol == IPPROTO_SCTP) {
		return bpf_skb_load_bytes(skb, header->end, ports, sizeof(*ports));
	}
	return 0;
}

// Determine a packet's connection and which end sent it; return a negative value if that is unknown. An ICMP error
// belongs to the connection of the packet that it quotes, and counts as sent by that packet's destination.
static __always_inline int read_packet(struct __sk_buff *skb, struct packet *packet)
{
	struct header header = {};
	__u32 ports = 0;
	__u8 type;
	if (read_header(skb, skb->protocol, ETH_HLEN, &header) < 0)
		return -1;
	if (is_icmp(header.protocol) && header.part != LATER_FRAGMENT) {
		if (bpf_skb_load_bytes(skb, header.end, &type, sizeof(type)) < 0)
			return -1;
		if (is_icmp_error(header.protocol, type)) {
			if (read_header(skb, skb->protocol, header.end + 8, &header) < 0)
				return -1;
			header.part = QUOTED;
		}
	}
	if (header.part != LATER_FRAGMENT && read_ports(skb, &header, &ports) < 0)
		return -1;
	int is_b = header.from.high > header.to.high || (header.from.high == header.to.high && header.from.low > header.to.low);
	packet->key.a = is_b ? header.to : header.from;
	packet->key.b = is_b ? header.from : header.to;
	packet->key.ports = is_b ? ports >> 16 | ports << 16 : ports;
	packet->key.protocol = header.protocol;
	packet->sender = is_b != (header.part == QUOTED) ? END_B : END_A;
	packet->part = header.part;
	packet->id = header.id;
	packet->end = header.end;
	if (header.part == LATER_FRAGMENT) {
		packet->key.ports = header.id;
		packet->key.protocol |= IN_FRAGMENTS;
	}
	return 0;
}

// Record that a packet from a local container came through the stack on its way to another container.
static __always_inline void follow(struct __sk_buff *skb)
{
	struct packet packet = {};
	struct home *host = my_home();
	if (!host || read_packet(skb, &packet) < 0 || packet.part == LATER_FRAGMENT || packet.part == QUOTED)
		return;
	struct flow *flow = bpf_map_lookup_elem(&flows, &packet.key);
	struct flow made = { .caller = packet.sender, .seen = seconds() };
	if (!flow) {
		bpf_map_update_elem(&flows, &packet.key, &made, BPF_ANY);
	} else if (flow->caller != made.caller || flow->seen != made.seen) {
		flow->caller = made.caller;
		flow->seen = made.seen;
	}
	if (!host->has_flows)
		host->has_flows = 1;
}

// Return whether a packet on the direct path to a container is a reply to one that came through the stack.
static __always_inline int is_answer(struct __sk_buff *skb)
{
	struct packet packet = {};
	if (read_packet(skb, &packet) < 0)
		return 0;
	struct flow *flow = bpf_map_lookup_elem(&flows, &packet.key);
	if (!flow || !flow->caller)
		return 0;
	__u32 now = seconds();
	if (packet.part == LATER_FRAGMENT && idle_for(flow, now) > FRAGMENTS_AGE_MAX)
		return 0;
	if (flow->caller == packet.sender) {
		// The client now uses the direct path, so replies must take it as well.
		if (packet.part != QUOTED)
			flow->caller = NEITHER;
		return 0;
	}
	if (flow->seen != now)
		flow->seen = now;
	if (packet.part == FIRST_FRAGMENT) {
		struct flow made = { .caller = flow->caller, .seen = now, .passed = flow->passed };
		packet.key.ports = packet.id;
		packet.key.protocol |= IN_FRAGMENTS;
		bpf_map_update_elem(&flows, &packet.key, &made, BPF_ANY);
	}
	return 1;
}

// Return whether a packet for a container has to pass through the stack, and if so, set its destination MAC to the
// host's.
static __always_inline int turn_to_host(struct __sk_buff *skb, const struct home *host, const struct talk *talk)
{
	return host->has_flows && talk->kind == PACKET && is_answer(skb)
	       && bpf_skb_store_bytes(skb, 0, host->mac.octets, ETH_ALEN, 0) == 0;
}
