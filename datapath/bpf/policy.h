// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Network policy enforcement: which connections this host's containers may open and accept.
//
// Each packet is checked where both of its addresses are final, so never before the host's stack has translated it:
//
//   container ── from_container ──┬── local or remote container      checked here
//                                 └── the host's stack               deferred: tagged, and marked if it has an egress policy
//   stack ──┬── to_container, vxlan_out                              checked here, using the tag
//           └── outside the overlay                                  table `weave-policy`, see `datapath/firewall/egress_policy.py`
//   remote container ── vxlan_in, tap_in                             checked here
//
// `judge` evaluates the policies of every local container whose address is in the packet, so its verdict is the same at
// each of these points. It records the initiator of the connection in `flows`. Replies are allowed, and so is every
// packet of a connection that was allowed since the last policy change (`epoch`). A TCP SYN is always evaluated, so no
// TCP state is needed.
//
// The agent writes all maps except `flows` and `refusals`. `core/kernel/policy_objects.py` defines sets and classes.
// While `has_policy` is 0, the only cost per packet is reading that flag.
//
// Included by weave.bpf.c after flows.h, whose types it uses.

#define DOORS_MAX 16384
#define OWNERS_MAX 16384
#define CLASSES_MAX 131072
#define BLOCKS_MAX 16384
#define RULES_MAX 262144
#define REFUSALS_MAX 4096
#define ANY_CLASS 0
// Bits of the packet mark. PENDING: the table `weave-policy` has yet to allow this packet, and a routing rule drops it
// if the bit is still set. VOUCHED: the host's conntrack has identified this packet as a reply.
#define PENDING 0x02000000
#define VOUCHED 0x04000000
// In units of `seconds`. A connection that has been idle for longer expires.
#define TCP_IDLE_MAX 86400
#define IDLE_MAX 180
#define TCP_FLAGS_AT 13
#define TCP_SYN_ACK 0x12
#define TCP_SYN 0x02
// `passed` in `struct flow`: the epoch in which the connection was allowed, with its initiator in the lowest bits.
#define END_BITS 2
#define END_MASK 3
// A value of `is_alone` in `judge`: the packet is for a container that forwards it, and may be a reply.
#define UNLESS_REPLY 2

// A container's interface, by host-side ifindex, with its ingress and egress policy sets.
struct side { __u32 ifindex; __u32 into; __u32 out_of; __u32 tag; };
// One address of each family, which represents the container if the host has masqueraded its packets.
struct door { struct side side; struct address ip4; struct address ip6; };
// Protocol and port are the last part of the prefix, so that one rule may cover several ports, or all protocols.
struct rule_key { __u32 bits; __u32 set; __u32 class; __u8 protocol; __u8 zero; __be16 port; };
// Why a packet was dropped, as `DropReason` in `core/kernel/policy_objects.py`.
enum why { BY_EGRESS, BY_INGRESS, FOREIGN_ADDRESS, HOSTS_MAC, NOT_IP, UNREADABLE, NO_CONNECTION };
// `set` is the policy set for the first two reasons, and otherwise the ifindex of the container's interface, or 0.
struct refusal { struct address caller; struct address called; __u32 set; __be16 port; __u8 protocol; __u8 why; };
struct refused { __u64 packets; __u64 last_ns; };

MAP(doors, BPF_MAP_TYPE_HASH, __u32, struct door, DOORS_MAX, BPF_F_NO_PREALLOC);
// The interface that a tag stands for.
MAP(tags, BPF_MAP_TYPE_HASH, __u32, __u32, DOORS_MAX, BPF_F_NO_PREALLOC);
// The interfaces that may forward packets for addresses that no container has.
MAP(forwarders, BPF_MAP_TYPE_HASH, __u32, __u32, DOORS_MAX, BPF_F_NO_PREALLOC);
// The local container that owns each address.
MAP(owners, BPF_MAP_TYPE_HASH, struct address, struct side, OWNERS_MAX, BPF_F_NO_PREALLOC);
MAP(classes, BPF_MAP_TYPE_HASH, struct address, __u32, CLASSES_MAX, BPF_F_NO_PREALLOC);
MAP(blocks, BPF_MAP_TYPE_LPM_TRIE, struct prefix, __u32, BLOCKS_MAX, BPF_F_NO_PREALLOC);
MAP(rules, BPF_MAP_TYPE_LPM_TRIE, struct rule_key, __u32, RULES_MAX, BPF_F_NO_PREALLOC);
// The log of recent drops.
MAP(refusals, BPF_MAP_TYPE_LRU_HASH, struct refusal, struct refused, REFUSALS_MAX, 0);

static __always_inline struct door *door_at(__u32 ifindex)
{
	return bpf_map_lookup_elem(&doors, &ifindex);
}

static __always_inline struct side *owner_of(const struct address *address)
{
	return bpf_map_lookup_elem(&owners, address);
}

// Return the container that has sent a packet to the host's stack, from which it comes now.
static __always_inline struct door *door_of_tag(__u32 tag)
{
	__u32 *ifindex = tag && tag < TAGS_MAX ? bpf_map_lookup_elem(&tags, &tag) : 0;
	return ifindex ? door_at(*ifindex) : 0;
}

static __always_inline int is_owned_by(__u32 ifindex, const struct address *address)
{
	struct side *owner = owner_of(address);
	return owner && owner->ifindex == ifindex;
}

static __always_inline int is_forwarder(__u32 ifindex)
{
	return bpf_map_lookup_elem(&forwarders, &ifindex) != 0;
}

static __always_inline void note_refusal(const struct refusal *refusal)
{
	struct refused *before = bpf_map_lookup_elem(&refusals, refusal);
	struct refused first = { 1, bpf_ktime_get_ns() };
	if (before) {
		__sync_fetch_and_add(&before->packets, 1);
		before->last_ns = first.last_ns;
	} else {
		bpf_map_update_elem(&refusals, refusal, &first, BPF_ANY);
	}
}

// Log a drop that no policy rule has decided.
static __always_inline void note_drop(const struct talk *talk, __u32 ifindex, __u8 why)
{
	struct refusal refusal = { .caller = talk->from, .called = talk->to, .set = ifindex, .why = why };
	note_refusal(&refusal);
}

static __always_inline int has_foreign_source(__u32 ifindex, const struct talk *talk)
{
	if (talk->kind == SILENT)
		return 0;
	struct side *owner = owner_of(&talk->from);
	if (owner)
		return owner->ifindex != ifindex;
	if (!(talk->from.high | talk->from.low) || is_link_scope(&talk->from) || !door_at(ifindex))
		return 0;
	// `classes` has the addresses of the containers on all hosts.
	return !is_forwarder(ifindex) || bpf_map_lookup_elem(&classes, &talk->from);
}

// Anti-spoofing: a container may send only from its own addresses, or address-based policies would be meaningless.
static __always_inline int is_forged(struct __sk_buff *skb, const struct home *host, const struct mac *from,
				     const struct talk *talk)
{
	int has_hosts_mac = is_for_host(host, from);
	if (!has_hosts_mac && !has_foreign_source(skb->ifindex, talk))
		return 0;
	note_drop(talk, skb->ifindex, has_hosts_mac ? HOSTS_MAC : FOREIGN_ADDRESS);
	return 1;
}

// Policies cannot evaluate VLAN-tagged frames or frames other than IP and ARP, so interfaces with a policy drop them.
static __always_inline int evades_policy(const struct home *host, __u32 ifindex, const struct talk *talk)
{
	struct door *door = talk->kind == SILENT && host && host->has_policy ? door_at(ifindex) : 0;
	if (!door || !(door->side.into | door->side.out_of))
		return 0;
	note_drop(talk, ifindex, NOT_IP);
	return 1;
}

static __always_inline __u32 class_of(const struct address *address)
{
	__u32 *class = bpf_map_lookup_elem(&classes, address);
	if (!class) {
		struct prefix whole = { .bits = 128 };
		__builtin_memcpy(whole.words, address, sizeof(whole.words));
		class = bpf_map_lookup_elem(&blocks, &whole);
	}
	return class ? *class : ANY_CLASS;
}

static __always_inline int is_allowed(__u32 set, const struct address *other, __u8 protocol, __be16 port)
{
	if (!set)
		return 1;
	struct rule_key key = { 96, set, class_of(other), protocol, 0, port };
	__u32 *verdict = bpf_map_lookup_elem(&rules, &key);
	if (!verdict && key.class) {
		key.class = ANY_CLASS;
		verdict = bpf_map_lookup_elem(&rules, &key);
	}
	return verdict && *verdict;
}

// Return whether a packet certainly opens a connection: a TCP SYN or an echo request. A fragment that ends before the
// TCP flags counts as one, because they may follow in the next fragment (RFC 1858, section 3).
static __always_inline int is_opening(struct __sk_buff *skb, const struct packet *packet)
{
	__u8 byte = 0;
	if (packet->key.protocol == IPPROTO_TCP)
		return bpf_skb_load_bytes(skb, packet->end + TCP_FLAGS_AT, &byte, 1) < 0 || (byte & TCP_SYN_ACK) == TCP_SYN;
	if (!is_icmp(packet->key.protocol) || bpf_skb_load_bytes(skb, packet->end, &byte, 1) < 0)
		return 0;
	return byte == (packet->key.protocol == IPPROTO_ICMP ? 8 : 128);
}

// The local containers whose policies apply to a packet, by its addresses. `from` is the source address, or the
// original one if the host has masqueraded the packet.
struct parties { struct side sender; struct side receiver; struct address from; __u32 out_of; };

static __always_inline void find_side(const struct address *address, struct side *side)
{
	struct side *owner = owner_of(address);
	if (owner)
		*side = *owner;
}

// Attribute a packet to the container that sent it to the host's stack, if the stack has masqueraded it.
static __always_inline void set_caller(struct __sk_buff *skb, struct parties *of, const struct door *by)
{
	of->out_of = of->sender.out_of;
	if (!by || of->sender.ifindex == by->side.ifindex)
		return;
	of->out_of = by->side.out_of;
	of->from = skb->protocol == bpf_htons(ETH_P_IP) ? by->ip4 : by->ip6;
}

// Return the verdict of `judge` for a packet that it cannot evaluate.
static __always_inline int refuse(const struct talk *talk, __u8 why, int is_only_noted)
{
	if (!is_only_noted)
		note_drop(talk, 0, why);
	return 0;
}

// Every IPv6 interface sends router solicitations (to ff02::2) and listener reports (to ff02::16) by itself. Their drops
// would fill the log.
static __always_inline int is_autoconfiguration(const struct talk *talk)
{
	return talk->to.high == bpf_htonl(0xff020000)
	       && (talk->to.low == (__u64)bpf_htonl(0x02) << 32 || talk->to.low == (__u64)bpf_htonl(0x16) << 32);
}

// Return whether a packet is allowed. `is_alone` is for packets that get no replies and belong to no connection. With
// `is_only_noted`, a drop is not logged: the packet is checked again later, or is a flooded copy for another container.
static __always_inline int judge(struct __sk_buff *skb, const struct home *host, const struct talk *talk,
				 const struct parties *of, int is_alone, int is_only_noted)
{
	struct packet packet = {};
	if (!(of->sender.ifindex | of->receiver.ifindex | of->out_of))
		return 1;
	if (read_packet(skb, &packet) < 0)
		return refuse(talk, UNREADABLE, is_only_noted);
	__u32 now = seconds(), first = NEITHER, is_later = packet.part == LATER_FRAGMENT;
	struct flow *flow = is_alone && is_alone != UNLESS_REPLY ? 0 : bpf_map_lookup_elem(&flows, &packet.key);
	if (is_later && !is_alone)
		return (flow && flow->passed && idle_for(flow, now) <= FRAGMENTS_AGE_MAX) || refuse(talk, NO_CONNECTION, is_only_noted);
	if (flow && idle_for(flow, now) <= (packet.key.protocol == IPPROTO_TCP ? TCP_IDLE_MAX : IDLE_MAX))
		first = flow->passed & END_MASK;
	if (packet.part == QUOTED)
		return first != NEITHER || refuse(talk, NO_CONNECTION, is_only_noted);
	if (is_alone && first != NEITHER && first != packet.sender && !is_opening(skb, &packet))
		return 1;
	__be16 from_port = packet.sender == END_A ? packet.key.ports : packet.key.ports >> 16;
	__be16 port = packet.sender == END_A ? packet.key.ports >> 16 : packet.key.ports;
	int is_first = is_alone || is_opening(skb, &packet);
	if (is_first)
		first = packet.sender;
	else if (!first)
		// The connection predates the first policy on this host. Assume that the server has the lower port.
		first = packet.key.protocol == IPPROTO_TCP && bpf_ntohs(from_port) < bpf_ntohs(port) ? END_A + END_B - packet.sender
												     : packet.sender;
	__u32 passed = host->epoch << END_BITS | first;
	if (is_first || !flow || flow->passed != passed) {
		int is_answer = first != packet.sender;
		__u32 out_of = is_answer ? of->receiver.out_of : of->out_of;
		__u32 into = is_answer ? of->sender.into : of->receiver.into;
		struct refusal refusal = { .protocol = packet.key.protocol };
		refusal.caller = is_answer ? talk->to : of->from;
		refusal.called = is_answer ? talk->from : talk->to;
		refusal.port = is_icmp(packet.key.protocol) || is_later ? 0 : is_answer ? from_port : port;
		if (!is_allowed(out_of, &refusal.called, refusal.protocol, refusal.port)) {
			refusal.set = out_of;
		} else if (!is_allowed(into, &refusal.caller, refusal.protocol, refusal.port)) {
			refusal.set = into;
			refusal.why = BY_INGRESS;
		}
		if (refusal.set) {
			if (!is_only_noted)
				note_refusal(&refusal);
			return 0;
		}
		if (is_alone)
			return 1;
	}
	struct flow made = { .seen = now, .passed = passed };
	if (!flow) {
		bpf_map_update_elem(&flows, &packet.key, &made, BPF_ANY);
	} else if (flow->passed != passed || flow->seen != now) {
		flow->passed = passed;
		flow->seen = now;
	}
	if (packet.part == FIRST_FRAGMENT) {
		packet.key.ports = packet.id;
		packet.key.protocol |= IN_FRAGMENTS;
		bpf_map_update_elem(&flows, &packet.key, &made, BPF_ANY);
	}
	return 1;
}

// Return whether a local container may send a packet. One for the host's stack is allowed, and marked if it needs an
// egress check there.
static __always_inline int may_send(struct __sk_buff *skb, const struct home *host, const struct mac *to, const struct talk *talk)
{
	struct door *door = door_at(skb->ifindex);
	int is_to_host = is_for_host(host, to), is_alone = is_group(to) || is_link_scope(&talk->to);
	if (is_to_host && door && door->side.out_of) {
		skb->mark |= PENDING;
		return 1;
	}
	struct parties of = { .from = talk->from };
	if (door)
		of.sender = door->side;
	of.out_of = of.sender.out_of;
	if (!is_alone)
		find_side(&talk->to, &of.receiver);
	return judge(skb, host, talk, &of, is_alone, is_to_host || is_autoconfiguration(talk)) || is_to_host;
}

// Return whether a packet may pass from the host's stack to a remote container, or from a remote container to a local
// one.
static __always_inline int may_go_on(struct __sk_buff *skb, const struct home *host, const struct talk *talk,
				     const struct door *by)
{
	struct parties of = { .from = talk->from };
	find_side(&talk->from, &of.sender);
	find_side(&talk->to, &of.receiver);
	set_caller(skb, &of, by);
	return judge(skb, host, talk, &of, 0, 0);
}

// Return whether a local container may receive a packet from the bridge, which is either from the host's stack or
// flooded.
static __always_inline int may_receive(struct __sk_buff *skb, const struct home *host, const struct talk *talk)
{
	struct door *door = door_at(skb->ifindex), *by = door_of_tag(tag_of(skb));
	struct mac to = {}, from = {};
	if (!door || (skb->mark & VOUCHED) || (by && by->side.ifindex == skb->ifindex))
		return 1;
	if (read_macs(skb, &to, &from) < 0)
		return 0;
	// A packet that the host itself originates has a socket and no tag. A bridged packet may also have a socket, but has a
 // different source MAC address.
	if (!skb->tc_index && skb->sk && is_for_host(host, &from))
		return 1;
	int is_alone = !is_owned_by(skb->ifindex, &talk->to);
	struct parties of = { .from = talk->from, .receiver = door->side };
	if (!is_alone) {
		find_side(&talk->from, &of.sender);
		set_caller(skb, &of, by);
	}
	int is_quiet = is_autoconfiguration(talk);
	if (is_alone && !is_group(&to)) {
		struct place *place = bpf_map_lookup_elem(&macs, &to);
		is_quiet = !place || place->peer || place->ifindex != skb->ifindex;
		if (!is_quiet && is_forwarder(skb->ifindex))
			is_alone = UNLESS_REPLY;
	}
	return judge(skb, host, talk, &of, is_alone, is_quiet);
}
