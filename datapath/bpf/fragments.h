// SPDX-License-Identifier: Apache-2.0 OR GPL-2.0-only
// Lets the later fragments of a datagram, which have no ports, share what was decided about its first fragment.
//
// The record is an entry in `flows`, with the datagram's id in place of the ports. Nothing is reassembled or queued, so a
// fragment that overtakes the first one finds no record.
//
// Included by weave.bpf.c after conntrack.h, whose types it uses.

// Replaces the protocol in a record's key, because a later fragment of IPv6 may name an extension header instead. The bits
// above it hold the scope.
#define IN_FRAGMENTS 0x100
#define SCOPE_SHIFT 9
// The scope of a record that holds on the whole host. Any other scope is an ifindex: each receiver of a multicast datagram
// has its own verdict.
#define ALL_INTERFACES 0
// The fragments of a datagram arrive within this time, in units of `seconds`.
#define FRAGMENTS_AGE_MAX 2

static __always_inline void set_fragments_key(struct flow_key *key, const struct packet *packet, __u32 scope)
{
	*key = packet->key;
	key->ports = packet->id;
	key->protocol = 0;
	key->scoped_protocol |= IN_FRAGMENTS | scope << SCOPE_SHIFT;
}

// If a packet is a first fragment, record `dnat_client` and `verdict_stamp` of `struct flow` for the later ones.
static __always_inline void record_first_fragment(const struct packet *packet, __u32 scope, __u32 dnat_client, __u32 verdict_stamp)
{
	if (packet->part != FIRST_FRAGMENT)
		return;
	struct flow_key key;
	set_fragments_key(&key, packet, scope);
	struct flow record = { .dnat_client = dnat_client, .seen = seconds(), .verdict_stamp = verdict_stamp };
	bpf_map_update_elem(&flows, &key, &record, BPF_ANY);
}

// Return the record for a later fragment, or 0 if there is no recent one.
static __always_inline struct flow *find_first_fragment(const struct packet *packet, __u32 scope)
{
	struct flow_key key;
	set_fragments_key(&key, packet, scope);
	struct flow *record = bpf_map_lookup_elem(&flows, &key);
	return record && idle_for(record, seconds()) <= FRAGMENTS_AGE_MAX ? record : 0;
}
