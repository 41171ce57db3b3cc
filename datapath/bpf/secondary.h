// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Network policy on a container's secondary interfaces: its veth pairs to Docker's bridges.
//
// The programs on the host side of such a pair apply the policies of the container's interface on the overlay, its
// primary one. The pair identifies the container, so its address on that bridge is never needed. Both directions pass
// this point untranslated, so nothing is deferred to the host's stack, and the host is an address like any other.
//
// Selectors match the other local containers by their addresses on the bridge (`neighbour_class`). Behind the bridge's own
// address may be anyone (`hidden_client`).
//
// These frames pass without a verdict of the rules:
//
//   all, if the map has no entry or the primary interface has no policies
//   connections in a direction that is not covered (`covers_ingress`, `covers_egress`)
//   ARP, neighbour discovery, and queries to the host's DNS servers if the egress rules allow some external address
//
// `secondary_interfaces.py` writes the map and attaches the programs.
//
// Included by weave.bpf.c after policy.h, whose types it uses.

#define RESOLVERS_MAX 6
#define BRIDGE_SOURCES_MAX 65536
#define DNS_PORT 53
// What `bpf_get_socket_uid` returns for a segment of a socket that is closed.
#define OVERFLOW_UID 65534
// A connection's key has the container's tag at this bit of `scoped_protocol`. Otherwise the verdict at the sender would
// also count at the receiver, and on the overlay.
#define TAG_SHIFT 16

// `primary` is an ifindex. Unused addresses are 0.
struct secondary {
	__u32 primary; __u16 covers_ingress; __u16 covers_egress;
	struct address bridge_ipv4; struct address bridge_ipv6; struct address resolvers[RESOLVERS_MAX];
};

// By host-side ifindex. A covered primary interface has an entry too, which only the agent reads.
MAP(secondaries, BPF_MAP_TYPE_HASH, __u32, struct secondary, POLICY_PORTS_MAX, BPF_F_NO_PREALLOC);

// The classes of local containers' addresses on Docker's bridges.
MAP(bridge_classes, BPF_MAP_TYPE_HASH, struct address, __u32, OWNERS_MAX, BPF_F_NO_PREALLOC);
// The secondary interfaces from which such an address may come. The value, which only the agent reads, is the primary one.
struct bridge_source { struct address address; __u32 ifindex; __u32 zero; };
MAP(bridge_sources, BPF_MAP_TYPE_HASH, struct bridge_source, __u32, BRIDGE_SOURCES_MAX, BPF_F_NO_PREALLOC);

static __always_inline int is_same_address(const struct address *one, const struct address *other)
{
	return (one->high | one->low) && !((one->high ^ other->high) | (one->low ^ other->low));
}

// Return whether the remote end of a packet is one of the host's DNS servers. Docker's embedded server forwards queries
// to them from inside the container.
static __always_inline int is_resolver(const struct secondary *secondary, const struct packet *packet, __u32 remote)
{
	const struct address *address = remote == END_A ? &packet->key.a : &packet->key.b;
	if ((packet->key.protocol != IPPROTO_UDP && packet->key.protocol != IPPROTO_TCP)
	    || port_of(&packet->key, remote) != bpf_htons(DNS_PORT))
		return 0;
#pragma unroll
	for (int i = 0; i < RESOLVERS_MAX; i++)
		if (is_same_address(&secondary->resolvers[i], address))
			return 1;
	return 0;
}

// Nothing checks source addresses on Docker's bridges, so no client there may count as a container of the overlay.
static __always_inline int claims_overlay_address(const struct packet *packet, const struct addresses *addrs)
{
	return bpf_map_lookup_elem(&classes, &addrs->from) && (packet->is_opening || !find_flow(&packet->key));
}

// Return the class of the local container at the remote end; 0 if there is none. A bridged frame keeps the ifindex of the
// port on which it has arrived, so a neighbour that forges or inherits the address does not get the class.
static __always_inline __u32 neighbour_class(const struct __sk_buff *skb, const struct address *remote, int is_sending)
{
	struct bridge_source source = { .address = *remote, .ifindex = skb->ingress_ifindex };
	__u32 *class = bpf_map_lookup_elem(&bridge_classes, &source.address);
	return class && (is_sending || bpf_map_lookup_elem(&bridge_sources, &source)) ? *class : 0;
}

// Return whether Docker's userland proxy, which runs as root, may have sent a packet of the host.
static __always_inline int may_be_from_proxy(struct __sk_buff *skb, const struct packet *packet)
{
	__u32 uid = bpf_get_socket_uid(skb);
	return !uid || (uid == OVERFLOW_UID && packet->tcp_flags && !packet->is_opening);
}

// Return who is behind the bridge's address: a program of the host, a client of Docker's userland proxy, or one that the host
// has forwarded and masqueraded. The table `weave-policy` judges the last two at RELAYED_PORTS. Without its mark, as after
// `nft flush ruleset`, they are anonymous. The container's own packets there tell nothing about the client, so they pass.
static __always_inline __u16 hidden_client(struct __sk_buff *skb, const struct packet *packet, __u32 ingress, int is_sending)
{
	__u8 protocol = packet->key.protocol;
	__be16 port = port_of(&packet->key, is_sending ? packet->sender : other_end(packet->sender));
	int is_forwarded = !is_sending && skb->ingress_ifindex;
	if (!has_rule(ingress, RELAYED_PORTS, protocol, port))
		return is_forwarded || has_rule(ingress, UNKNOWN_PORTS, protocol, port) ? ANONYMOUS_CLIENT : HOSTS_PROGRAM;
	if (is_sending)
		return ADMITTED_CLIENT;
	if (!(skb->mark & JUDGED))
		return ANONYMOUS_CLIENT;
	return is_forwarded || may_be_from_proxy(skb, packet) ? ADMITTED_CLIENT : HOSTS_PROGRAM;
}

// Return whether the policies allow an IP packet. If not, `denial` says why.
static __always_inline int allows_on_secondary(struct __sk_buff *skb, const struct secondary *secondary, const struct policy_port *primary,
					       const struct addresses *addrs, int is_sending, struct denial *denial)
{
	struct host_state *host = this_host();
	struct packet packet;
	struct mac to = {};
	parse_packet(skb, &packet);
	if (!host || packet.part == UNREAD || load(skb, 0, to.octets, ETH_ALEN) < 0)
		return deny(addrs, UNREADABLE, denial);
	packet.key.scoped_protocol |= primary->sets.tag << TAG_SHIFT;

	struct parties parties = { .from = addrs->from };
	struct policy_sets *own = is_sending ? &parties.sender : &parties.receiver;
	const struct address *remote = is_sending ? &addrs->to : &addrs->from;
	if (secondary->covers_ingress)
		own->ingress = primary->sets.ingress;
	int is_exempt_query = is_resolver(secondary, &packet, is_sending ? other_end(packet.sender) : packet.sender)
			      && has_rule(primary->sets.egress, HOST_RESOLVERS, packet.key.protocol, 0);
	if (secondary->covers_egress && !is_exempt_query)
		own->egress = primary->sets.egress;
	parties.egress = parties.sender.egress;
	if (own->ingress && (is_same_address(&secondary->bridge_ipv4, remote) || is_same_address(&secondary->bridge_ipv6, remote)))
		parties.hidden = hidden_client(skb, &packet, own->ingress, is_sending);
	if (parties.hidden == ADMITTED_CLIENT)
		own->ingress = 0;
	parties.neighbour_class = neighbour_class(skb, remote, is_sending);
	forget_contents(skb, &parties, sizeof(parties));

	if (parties.receiver.ingress && claims_overlay_address(&packet, addrs))
		return deny(addrs, OVERLAY_ADDRESS, denial);
	return is_group(&to) ? allows_untracked(skb, &packet, addrs, &parties, denial)
			     : allows_in_connection(host, &packet, addrs, &parties, PUBLISHED_PORTS, denial);
}

// Return whether a frame may pass a secondary interface, and log it if not.
static __always_inline int may_use_secondary(struct __sk_buff *skb, int is_sending)
{
	__u32 ifindex = skb->ifindex;
	struct secondary *secondary = bpf_map_lookup_elem(&secondaries, &ifindex);
	struct policy_port *primary = secondary ? policy_port_at(secondary->primary) : 0;
	if (!primary)
		return 1;
	struct addresses addrs = {};
	if (read_addresses(skb, &addrs) < 0 || evades_policy(this_host(), secondary->primary, &addrs))
		return 0;
	if (addrs.kind != IP_PACKET)
		return 1;
	forget_addresses(skb, &addrs);

	struct denial denial;
	if (allows_on_secondary(skb, secondary, primary, &addrs, is_sending, &denial))
		return 1;
	// The log names containers by their addresses on the overlay.
	if (denial.reason == BY_EGRESS || (denial.reason != BY_INGRESS && is_sending))
		denial.client = primary->ip4;
	else
		denial.server = primary->ip4;
	if (!is_autoconfiguration(&addrs))
		log_denial(&denial);
	return 0;
}

SEC("tc/from_secondary") int from_secondary(struct __sk_buff *skb)
{
	return may_use_secondary(skb, 1) ? TC_ACT_UNSPEC : drop(DROP_POLICY);
}

SEC("tc/to_secondary") int to_secondary(struct __sk_buff *skb)
{
	return may_use_secondary(skb, 0) ? TC_ACT_UNSPEC : drop(DROP_POLICY);
}
