// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Subnet isolation, with the maps `ports`, `subnets` and `mac_subnets`.
//
// Subnets are isolated although they share one L2 segment. A container cannot send from, send to or receive from a
// subnet that it is not in. Packets between a container and the outside must have one address in a subnet of the
// container, and multicast must come from one. Packets with no address in any subnet, such as link-local or manually
// assigned ones, pass only in the default subnet, whose containers are `is_open`. Each host enforces this for its own
// containers, so it needs nothing on the wire.
//
// Frames other than IP and ARP, and those with a VLAN tag, belong to the subnets of the container that owns their source
// MAC address. If no container does, they belong to the default subnet.
//
// Included by weave.bpf.c, whose types and maps it uses.

// 169.254.0.0, and the mask of its prefix in the low half of a `struct address`.
#define IPV4_LINK_LOCAL 0xa9fe0000
#define IPV4_SLASH_16 ((__u64)bpf_htonl(0xffff0000) << 32 | 0xffffffff)

static __always_inline int is_member(const struct membership *port, const struct address *address)
{
	for (__u32 i = 0; i < MEMBERSHIPS_MAX; i++) {
		if (i >= port->count)
			break;
		const struct subnet *subnet = &port->subnets[i];
		if (!(((address->high ^ subnet->base.high) & subnet->mask.high)
		      | ((address->low ^ subnet->base.low) & subnet->mask.low)))
			return 1;
	}
	return 0;
}

static __always_inline int is_in_isolated_subnet(const struct address *address)
{
	struct prefix whole = { .bits = 128 };
	__builtin_memcpy(whole.words, address, sizeof(whole.words));
	return bpf_map_lookup_elem(&subnets, &whole) != 0;
}

// Return whether an interface may send from an address without being given it: a link-local one, or none.
static __always_inline int is_unconfigured(const struct address *address)
{
	if (address->high)
		return is_link_scope(address);
	int is_ipv4_link_local = (address->low & IPV4_SLASH_16) == of_ipv4(bpf_htonl(IPV4_LINK_LOCAL)).low;
	return !address->low || (is_ipv4_link_local && !is_in_isolated_subnet(address));
}

// Return whether an interface is in a subnet of the owner of a frame's source MAC address.
static __always_inline int shares_subnet_with_sender(struct __sk_buff *skb, const struct membership *port)
{
	struct mac_subnet key = { .bits = 8 * (sizeof(key.mac) + sizeof(key.subnet)) };
	if (bpf_skb_load_bytes(skb, ETH_ALEN, key.mac.octets, ETH_ALEN) < 0)
		return 0;
#pragma nounroll
	for (__u32 i = 0; i < MEMBERSHIPS_MAX; i++) {
		if (i >= port->count)
			break;
		__builtin_memcpy(key.subnet, &port->subnets[i], sizeof(key.subnet));
		__u32 *is_shared = bpf_map_lookup_elem(&mac_subnets, &key);
		if (!is_shared)
			return port->is_open;
		if (*is_shared)
			return 1;
	}
	return 0;
}

static __always_inline int subnets_allow_sending(__u32 ifindex, const struct mac *from, const struct addresses *addrs)
{
	struct membership *port = bpf_map_lookup_elem(&ports, &ifindex);
	if (!port)
		return 1;
	// With a MAC address that has no owner, the frame would reach the default subnet.
	if (addrs->kind == OTHER_FRAME)
		return port->is_open || is_own(ifindex, from);
	int is_from = is_member(port, &addrs->from), is_to = is_member(port, &addrs->to);
	if ((!is_from && is_in_isolated_subnet(&addrs->from)) || (!is_to && is_in_isolated_subnet(&addrs->to)))
		return 0;
	return is_from || is_to || port->is_open;
}

static __always_inline int subnets_allow_receiving(struct __sk_buff *skb, __u32 ifindex, const struct addresses *addrs,
						   int is_to_group)
{
	struct membership *port = bpf_map_lookup_elem(&ports, &ifindex);
	if (!port)
		return 1;
	if (addrs->kind == OTHER_FRAME)
		return shares_subnet_with_sender(skb, port);
	if (is_member(port, &addrs->from))
		return 1;
	// The source may be forged or unspecified, and the sender's host cannot tell who has the destination MAC address.
	int is_to = is_member(port, &addrs->to);
	if (!is_to && is_in_isolated_subnet(&addrs->to))
		return 0;
	// Be strict with multicast packets, because the sender's subnet may be so new that this host does not know it yet.
	if (is_to_group && addrs->kind == IP_PACKET)
		return port->is_open && is_unconfigured(&addrs->from);
	return !is_in_isolated_subnet(&addrs->from) && (port->is_open || is_to);
}
