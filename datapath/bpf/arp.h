// Directed ARP: in a large network, an ARP request goes only to the host where its target address was last seen.
//
// The programs learn locations from the sender field of every ARP frame. There is no proxy ARP, and frames are not
// modified. A request consumes its entry and the reply recreates it, so if an address has moved silently, the
// retransmitted request is flooded a second later.
//
// These are always flooded: gratuitous ARP, duplicate address probes (RFC 5227), and requests from an address that is
// new on this host, because other hosts may need them to update their caches.

#define EVERYBODY PEERS_MAX
#define HOLDERS_MAX 65536
#define ARP_REQUEST 1

// For each IPv4 address, in network byte order: the short id of its host, or 0 for this one.
MAP(arp_holders, BPF_MAP_TYPE_LRU_HASH, __be32, __u32, HOLDERS_MAX, 0);
// The agent writes 1 here in a large network.
MAP(arp_directed, BPF_MAP_TYPE_ARRAY, __u32, __u32, 1, 0);

// An ARP packet, starting at its operation field.
struct arp { __be16 operation; __u8 from_mac[ETH_ALEN]; __be32 from; __u8 to_mac[ETH_ALEN]; __be32 to; } __attribute__((packed));

// Parse a frame; return whether it is ARP with a sender address. VLAN-tagged ARP does not concern the overlay's
// addresses.
static __always_inline int read_arp(struct __sk_buff *skb, struct arp *arp)
{
	return skb->protocol == bpf_htons(ETH_P_ARP) && !skb->vlan_present
	       && bpf_skb_load_bytes(skb, ETH_HLEN + 6, arp, sizeof(*arp)) == 0 && arp->from;
}

// Record the location of an address; return whether it has changed.
static __always_inline int set_holder(__be32 ip, __u32 peer)
{
	__u32 *known = bpf_map_lookup_elem(&arp_holders, &ip);
	if (known && *known == peer)
		return 0;
	bpf_map_update_elem(&arp_holders, &ip, &peer, BPF_ANY);
	return 1;
}

static __always_inline void learn_holder(struct __sk_buff *skb, __u32 peer)
{
	struct arp arp;
	if (read_arp(skb, &arp))
		set_holder(arp.from, peer);
}

// Return where a broadcast of this host must go: to one short id, to EVERYBODY, or with 0 to no other host.
static __always_inline __u32 arp_target_peer(struct __sk_buff *skb)
{
	struct arp arp;
	if (!read_arp(skb, &arp) || set_holder(arp.from, 0) || arp.operation != bpf_htons(ARP_REQUEST) || arp.from == arp.to)
		return EVERYBODY;
	__u32 zero = 0;
	__be32 wanted = arp.to;
	__u32 *is_on = bpf_map_lookup_elem(&arp_directed, &zero), *holder = bpf_map_lookup_elem(&arp_holders, &wanted);
	if (!is_on || !*is_on || !holder)
		return EVERYBODY;
	__u32 peer = *holder;
	bpf_map_delete_elem(&arp_holders, &wanted);
	return peer;
}
