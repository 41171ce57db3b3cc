// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// MAC learning. A host has two tables of MAC addresses, and this file keeps them from contradicting each other.
//
//   table           learns from                                   forwards
//   `macs`          frames from containers and from other hosts   their known unicast, and the host's
//   the bridge's    frames that pass the bridge                   all other frames
//
// A plain switch follows a moved address from its first frame, which here may pass only one of the tables:
//
//   the frame bypasses the bridge       `learn` also sends the bridge a learning frame
//   it comes from a port without        `unlearn` deletes the entry in `macs` when the frame reaches one of our programs,
//   programs, such as a link to a LAN   so the bridge decides
//
// The bridge may still forget an address that is in use. It then floods, and `is_elsewhere` finds the needless copies.
//
// Included by weave.bpf.c, whose types it uses.

// Ethernet's loopback test.
#define ETH_P_LEARNING 0x9000

static __always_inline int has_moved(const struct mac *mac, __u32 peer, __u32 ifindex)
{
	struct place *known = bpf_map_lookup_elem(&macs, mac);
	return !is_group(mac) && !(known && known->peer == peer && known->ifindex == ifindex);
}

// A learning frame is addressed to its own sender, so the bridge learns from it and then discards it.
static __always_inline int is_learning_frame(struct __sk_buff *skb, const struct mac *to, const struct mac *from)
{
	return skb->protocol == bpf_htons(ETH_P_LEARNING) && number_of(to) == number_of(from);
}

// Learn the new place of a frame's sender. Unless the frame is multicast, which the bridge sees anyway, let a learning frame
// arrive on the bridge's `port`.
static __always_inline void learn(struct __sk_buff *skb, const struct mac *from, __u32 peer, __u32 port)
{
	struct place place = { .peer = peer, .ifindex = peer ? 0 : port };
	struct ethhdr original, learning = { .h_proto = bpf_htons(ETH_P_LEARNING) };
	bpf_map_update_elem(&macs, from, &place, BPF_ANY);
	__builtin_memcpy(learning.h_dest, from->octets, ETH_ALEN);
	__builtin_memcpy(learning.h_source, from->octets, ETH_ALEN);
	if (bpf_skb_load_bytes(skb, 0, &original, ETH_HLEN) < 0 || original.h_dest[0] & 1
	    || bpf_skb_store_bytes(skb, 0, &learning, ETH_HLEN, 0) < 0)
		return;
	skb->tc_index = HANDED_IN;
	bpf_clone_redirect(skb, port, BPF_F_INGRESS);
	skb->tc_index = 0;
	bpf_skb_store_bytes(skb, 0, &original, ETH_HLEN, 0);
}

// br_netfilter reassembles IPv6 datagrams, and the fragments that it makes of them again may have no ingress port.
static __always_inline int has_lost_its_port(struct __sk_buff *skb)
{
	__u8 next;
	return !skb->ingress_ifindex && skb->protocol == bpf_htons(ETH_P_IPV6)
	       && bpf_skb_load_bytes(skb, ETH_HLEN + 6, &next, 1) == 0 && next == IPPROTO_FRAGMENT;
}

// A frame has arrived on a local port of the bridge, so its sender is on no other host and behind no other port. The
// address with which a container was attached stays, because the agent sends announcements from it.
static __always_inline void unlearn(struct __sk_buff *skb, const struct mac *from)
{
	struct place *known = bpf_map_lookup_elem(&macs, from);
	if (!known || (!known->peer && (known->ifindex == skb->ingress_ifindex || is_own(known->ifindex, from))))
		return;
	if (!has_lost_its_port(skb))
		bpf_map_delete_elem(&macs, from);
}

// Return whether a MAC address was last seen behind a local interface.
static __always_inline int is_behind(__u32 ifindex, const struct mac *mac)
{
	struct place *place = bpf_map_lookup_elem(&macs, mac);
	return place && !place->peer && place->ifindex == ifindex;
}

// Return whether a unicast address is known not to be behind a container's interface.
static __always_inline int is_elsewhere(__u32 ifindex, const struct mac *to)
{
	if (is_own(ifindex, to))
		return 0;
	struct place *place = bpf_map_lookup_elem(&macs, to);
	return (place && (place->peer || place->ifindex != ifindex)) || is_reserved_for_another(ifindex, to);
}
