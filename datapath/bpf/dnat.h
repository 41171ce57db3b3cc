// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Steers the replies of connections that the host's IP stack translates (DNAT) back through that stack.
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
// A reply takes the reverse path of the last packet in the other direction. `caller` in `struct flow` is the end that
// sent that packet if it came through the stack, and otherwise NEITHER.
//
// Included by weave.bpf.c after host.h and fragments.h, whose types it uses.

static __always_inline void set_caller(const struct packet *packet, struct flow *flow, __u32 caller)
{
	if (flow->caller == caller)
		return;
	flow->caller = caller;
	update_copy(&packet->key, flow);
}

// Record that a packet from a local container came through the stack on its way to another container.
static __always_inline void follow(struct __sk_buff *skb)
{
	struct packet packet = {};
	struct home *host = my_home();
	if (!host || read_packet(skb, &packet) < 0 || packet.part == LATER_FRAGMENT || packet.part == QUOTED)
		return;
	struct flow *flow = find_flow(&packet.key);
	if (flow) {
		set_caller(&packet, flow, packet.sender);
		track(&packet, flow, seconds());
	} else {
		add_flow(&packet, packet.sender, 0, seconds());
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
	if (packet.part == LATER_FRAGMENT) {
		struct flow *record = find_first_fragment(&packet, ALL_INTERFACES);
		return record && record->caller == other_end(packet.sender);
	}
	struct flow *flow = find_flow(&packet.key);
	if (!flow)
		return 0;
	// If the client now uses the direct path, replies must take it as well.
	if (flow->caller == packet.sender && packet.part != QUOTED)
		set_caller(&packet, flow, NEITHER);
	if (flow->caller != other_end(packet.sender))
		return 0;
	track(&packet, flow, seconds());
	record_first_fragment(&packet, ALL_INTERFACES, flow->caller, flow->passed);
	return 1;
}

// Return whether a packet for a container has to pass through the stack, and if so, set its destination MAC to the
// host's.
static __always_inline int turn_to_host(struct __sk_buff *skb, const struct home *host, const struct talk *talk)
{
	return host->has_flows && talk->kind == PACKET && is_answer(skb)
	       && bpf_skb_store_bytes(skb, 0, host->mac, ETH_ALEN, 0) == 0;
}
