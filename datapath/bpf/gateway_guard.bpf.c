// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Keeps each address on Docker's gateway bridge with the port to which Docker has assigned it.
//
// All projects share that bridge, and `enable_icc=false` filters only untagged IP packets. These programs add the rest:
//
//   - An IP or MAC address that belongs to one port, or to the bridge, may not be used or announced on another port.
//     Unassigned addresses stay free.
//   - A packet for such an IP address is delivered to no other port, even if the bridge floods it.
//   - Tagged and non-IP frames reach neither another port nor the host.
//   - Between two ports, only IPv4 passes, from the address of one to that of the other, so Docker's firewall decides.
//     ARP passes only between two ports whose packets that firewall has let through, such as those to a published port.
//
// A container can send before the agent has seen its port. So the rules are checked at the receivers too:
//
//   from_port   ingress of a port
//   to_port     egress of a port
//   to_bridge   ingress of the bridge: frames for the host
//
// The programs pass no state along with a frame, so if one of them is removed, the others still cut nobody off. Nor can
// a binding outlive its port, even without an agent: the kernel itself removes a deleted device from `devices`.
//
// `datapath/gateway_guard.py` writes the maps and attaches the programs. They run on Linux 5.10 and later.
#include <linux/bpf.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/in6.h>
#include <linux/ip.h>
#include <linux/pkt_cls.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

// A bridge has at most 1,024 ports, and each has a MAC, an IPv4 and an IPv6 address. The rest is for the bridge's own.
#define DEVICES_MAX 2048
#define BINDINGS_MAX 8192
#define PAIRS_MAX 4096
#define ICMP6_AT (ETH_HLEN + 40)
// Neighbour discovery is valid only with this hop limit, which no routed packet has. Source: RFC 4861.
#define ON_LINK 255
enum discovery { ROUTER_SOLICITATION = 133, ROUTER_ADVERTISEMENT, NEIGHBOUR_SOLICITATION, NEIGHBOUR_ADVERTISEMENT, REDIRECT };
enum option { SOURCE_LINK_ADDRESS = 1, TARGET_LINK_ADDRESS };

// In network byte order. An IPv4 address is mapped into ::ffff:0:0/96, and a MAC address is followed by ten bytes of 0xff.
struct address { __u64 high; __u64 low; };
// `mac` is the MAC address from which the owner has last used the address, followed by two zeros.
struct binding { __u64 mac; __u32 owner; __u32 is_bridge; };
// `claimed` is the IP address that the sender uses or announces, and `claimed_at` the MAC address that it gives for it.
// `is_on_link`: an IPv6 packet that no router can have forwarded.
struct frame { struct address claimed; struct address to; __u64 source; __u64 claimed_at; __u32 is_on_link; __u32 is_icmp; };
// The ifindexes of two ports, the lower one first.
struct pair { __u32 lower; __u32 higher; };

struct map { __u32 type; __u32 key_size; __u32 value_size; __u32 max_entries; __u32 flags; };
// The ifindexes of the bridge and of the ports that the agent knows, each as its own key.
struct map SEC("maps") devices = { BPF_MAP_TYPE_DEVMAP_HASH, sizeof(__u32), sizeof(__u32), DEVICES_MAX, 0 };
struct map SEC("maps") bindings = { BPF_MAP_TYPE_HASH, sizeof(struct address), sizeof(struct binding), BINDINGS_MAX, BPF_F_NO_PREALLOC };
// The ports between which an IPv4 packet has passed. The programs write it, and the value is unused.
struct map SEC("maps") pairs = { BPF_MAP_TYPE_LRU_HASH, sizeof(struct pair), sizeof(__u32), PAIRS_MAX, 0 };

static __always_inline struct address of_ipv4(__u32 ip)
{
	return (struct address){ 0, (__u64)ip << 32 | 0xffff0000 };
}

static __always_inline void *linear(const struct __sk_buff *skb, __u32 size)
{
	void *data = (void *)(long)skb->data;
	return data + size <= (void *)(long)skb->data_end ? data : 0;
}

// Nearly all frames take this path, so it avoids the helper calls.
static __always_inline int read_ipv4(struct __sk_buff *skb, struct frame *frame)
{
	const __u32 size = ETH_HLEN + sizeof(struct iphdr);
	if (!linear(skb, size))
		bpf_skb_pull_data(skb, size);
	struct ethhdr *ethernet = linear(skb, size);
	if (!ethernet)
		return 0;
	struct iphdr *ip = (void *)(ethernet + 1);
	__u16 *mac = (__u16 *)ethernet->h_source;
	frame->source = frame->claimed_at = mac[0] | (__u64)mac[1] << 16 | (__u64)mac[2] << 32;
	frame->claimed = of_ipv4(ip->saddr);
	frame->to = of_ipv4(ip->daddr);
	frame->is_icmp = ip->protocol == IPPROTO_ICMP;
	return 1;
}

// Linux ignores ARP with other address lengths.
static __always_inline int read_arp(struct __sk_buff *skb, struct frame *frame)
{
	struct __attribute__((packed)) { __u8 sender_mac[ETH_ALEN]; __u32 sender; __u8 target_mac[ETH_ALEN]; __u32 target; } arp;
	if (bpf_skb_load_bytes(skb, ETH_HLEN + 8, &arp, sizeof(arp)) < 0)
		return 0;
	__builtin_memcpy(&frame->claimed_at, arp.sender_mac, ETH_ALEN);
	frame->claimed = of_ipv4(arp.sender);
	frame->to = of_ipv4(arp.target);
	return 1;
}

// Read what a neighbour discovery message of `size` bytes announces. Linux sends at most one option, and a second one
// could hide another MAC address.
static __always_inline int read_discovery(struct __sk_buff *skb, __u32 size, struct frame *frame)
{
	__u8 type;
	struct { __u8 type; __u8 length; __u8 mac[ETH_ALEN]; } option;
	if (bpf_skb_load_bytes(skb, ICMP6_AT, &type, sizeof(type)) < 0 || type == ROUTER_ADVERTISEMENT || type == REDIRECT)
		return 0;
	if (type < ROUTER_SOLICITATION || type > REDIRECT)
		return 1;
	if (type == NEIGHBOUR_ADVERTISEMENT && bpf_skb_load_bytes(skb, ICMP6_AT + 8, &frame->claimed, sizeof(frame->claimed)) < 0)
		return 0;
	__u32 options_at = type == ROUTER_SOLICITATION ? 8 : 24;
	if (size == options_at)
		return 1;
	if (size != options_at + sizeof(option) || bpf_skb_load_bytes(skb, ICMP6_AT + options_at, &option, sizeof(option)) < 0)
		return 0;
	if (option.type == SOURCE_LINK_ADDRESS || option.type == TARGET_LINK_ADDRESS)
		__builtin_memcpy(&frame->claimed_at, option.mac, ETH_ALEN);
	return 1;
}

static __always_inline int read_ipv6(struct __sk_buff *skb, struct frame *frame)
{
	struct { __u32 flow; __be16 size; __u8 next; __u8 hop_limit; struct address from; struct address to; } ip;
	if (bpf_skb_load_bytes(skb, ETH_HLEN, &ip, sizeof(ip)) < 0)
		return 0;
	frame->claimed = ip.from;
	frame->to = ip.to;
	int is_from_link_local = ((__be16)ip.from.high & bpf_htons(0xffc0)) == bpf_htons(0xfe80);
	int is_to_link_group = ((__be16)ip.to.high & bpf_htons(0xff0f)) == bpf_htons(0xff02);
	frame->is_on_link = ip.hop_limit == ON_LINK || is_from_link_local || is_to_link_group;
	if (ip.hop_limit != ON_LINK)
		return 1;
	if (ip.next == IPPROTO_ICMPV6)
		return read_discovery(skb, bpf_ntohs(ip.size), frame);
	// These headers could hide neighbour discovery. Linux ignores it in fragments (RFC 6980).
	return ip.next != IPPROTO_HOPOPTS && ip.next != IPPROTO_ROUTING && ip.next != IPPROTO_DSTOPTS;
}

// Return whether a frame is of a kind that a port may send. `frame` must be zeroed.
static __always_inline int read_frame(struct __sk_buff *skb, struct frame *frame)
{
	// The host would accept VLAN 0 as untagged, and br_netfilter does not filter it.
	if (skb->vlan_present)
		return 0;
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return read_ipv4(skb, frame);
	if (bpf_skb_load_bytes(skb, ETH_ALEN, &frame->source, ETH_ALEN) < 0)
		return 0;
	frame->claimed_at = frame->source;
	if (skb->protocol == bpf_htons(ETH_P_ARP))
		return read_arp(skb, frame);
	return skb->protocol == bpf_htons(ETH_P_IPV6) && read_ipv6(skb, frame);
}

static __always_inline int is_known(__u32 ifindex)
{
	return bpf_map_lookup_elem(&devices, &ifindex) != 0;
}

static __always_inline int is_own(const struct binding *binding, __u32 ifindex)
{
	return binding && binding->owner == ifindex;
}

static __always_inline int belongs_to_another(const struct binding *binding, __u32 ifindex)
{
	return binding && binding->owner != ifindex && is_known(binding->owner);
}

static __always_inline int is_mac_of_another(__u64 mac, __u32 ifindex)
{
	struct address key = { mac | 0xffffULL << 48, ~0ULL };
	return belongs_to_another(bpf_map_lookup_elem(&bindings, &key), ifindex);
}

static __always_inline int may_send(const struct frame *frame, __u32 port)
{
	struct binding *binding = bpf_map_lookup_elem(&bindings, &frame->claimed);
	if (is_own(binding, port) && binding->mac == frame->source && binding->mac == frame->claimed_at)
		return 1;
	if (is_mac_of_another(frame->source, port))
		return 0;
	if (frame->claimed_at != frame->source && is_mac_of_another(frame->claimed_at, port))
		return 0;
	if (is_own(binding, port)) {
		// The container may have changed its MAC address.
		binding->mac = frame->claimed_at;
		return 1;
	}
	// With a foreign source address, a packet to another container could pass for one of an established connection.
	struct binding *receiver = bpf_map_lookup_elem(&bindings, &frame->to);
	return !belongs_to_another(binding, port) && (!belongs_to_another(receiver, port) || receiver->is_bridge);
}

// Return whether a frame that has entered the host on the device `from` may leave through another one.
static __always_inline int may_pass_on(const struct __sk_buff *skb, const struct frame *frame, __u32 from,
				       const struct binding *receiver)
{
	__u32 port = skb->ifindex, unused = 0;
	struct pair pair = { from < port ? from : port, from < port ? port : from };
	if (skb->protocol == bpf_htons(ETH_P_ARP))
		return bpf_map_lookup_elem(&pairs, &pair) && is_own(receiver, port);
	if (!is_known(from))
		return !frame->is_on_link;
	// Before version 27, Docker has no firewall rules for IPv6.
	if (skb->protocol != bpf_htons(ETH_P_IP) || !is_own(receiver, port))
		return 0;
	// The firewall accepts an ICMP error about any connection.
	if (!frame->is_icmp && !bpf_map_lookup_elem(&pairs, &pair))
		bpf_map_update_elem(&pairs, &pair, &unused, BPF_ANY);
	return 1;
}

SEC("tc/from_port") int from_port(struct __sk_buff *skb)
{
	struct frame frame = {};
	return read_frame(skb, &frame) && may_send(&frame, skb->ifindex) ? TC_ACT_UNSPEC : TC_ACT_SHOT;
}

SEC("tc/to_port") int to_port(struct __sk_buff *skb)
{
	struct frame frame = {};
	__u32 from = skb->ingress_ifindex, port = skb->ifindex;
	int is_valid = read_frame(skb, &frame);
	struct binding *receiver = bpf_map_lookup_elem(&bindings, &frame.to);
	if (!from) {
		// The host may send anything, and its announcements are for everybody.
		if (!is_valid || (frame.claimed.high == frame.to.high && frame.claimed.low == frame.to.low))
			return TC_ACT_UNSPEC;
	} else if (!is_valid || (from != port && !may_pass_on(skb, &frame, from, receiver))) {
		return TC_ACT_SHOT;
	}
	return belongs_to_another(receiver, port) ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}

// The kernel no longer knows a frame's port here. But `from_port` has recorded the MAC address if the owner has sent it.
SEC("tc/to_bridge") int to_bridge(struct __sk_buff *skb)
{
	struct frame frame = {};
	// The host's copy of its own multicast or broadcast has no Ethernet header.
	if (skb->pkt_type == PACKET_LOOPBACK)
		return TC_ACT_UNSPEC;
	// An IPv4 packet changes no neighbour entry.
	if (skb->protocol == bpf_htons(ETH_P_IP))
		return skb->vlan_present ? TC_ACT_SHOT : TC_ACT_UNSPEC;
	if (!read_frame(skb, &frame))
		return TC_ACT_SHOT;
	struct binding *binding = bpf_map_lookup_elem(&bindings, &frame.claimed);
	int is_forged = binding && (binding->is_bridge || binding->mac != frame.claimed_at) && is_known(binding->owner);
	return is_forged ? TC_ACT_SHOT : TC_ACT_UNSPEC;
}
