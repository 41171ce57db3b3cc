// SPDX-License-Identifier: Apache-2.0
// Userspace GRO: coalesces consecutive TCP segments of one connection into a super-frame, which costs the kernel hardly
// more than a single packet.
//
// Segmenting the super-frame yields the same packets again: all but the last have the same size, and their headers
// differ only in sequence number, length, checksums and the FIN and PSH flags.
//
// Frames have the format that `frame.py` describes: virtio-net header, Ethernet, three VLAN tags, IP.
#define VNET_SIZE 10
#define L3_AT 36
#define FRAME_MAX (L3_AT + 65535)
#define JOINED_MAX 59700 // like containers' own super-frames: with the usual MTU, one call sends all their datagrams
#define HEAD_MAX 255
#define NEEDS_CSUM 1
#define DATA_VALID 2
#define GSO_TCPV4 1
#define GSO_TCPV6 4
#define GSO_ECN 0x80
#define TCP 6
#define TCP_CHECKSUM_AT 16
#define FIN 0x01
#define PSH 0x08
#define ACK 0x10
#define ECE 0x40
#define CWR 0x80
#define DONT_FRAGMENT 0x4000
#define NEXT_IN_RUN (1ull << 48)

// A super-frame that is being coalesced.
struct joint {
	__u8 *frame;     // memory for `FRAME_MAX` bytes
	__u32 size;      // 0 if there is no frame
	__u32 l4;        // offset of the TCP header
	__u32 head;      // size of all headers
	__u32 segment;   // payload of each packet, but perhaps the last
	__u32 next;      // sequence number of the next packet
	__u32 slice;     // payload of each datagram, if it arrives in a run of them
	__u64 run;       // first word of the run's next datagram; 0 if there is none
	__u8 is_plain;   // whether the flags allow more packets
	__u8 is_open;    // whether more packets can follow
	__u8 is_changed; // whether the headers have to be rewritten
};

static __u32 get16(const __u8 *at) { return at[0] << 8 | at[1]; }
static __u32 get32(const __u8 *at) { return get16(at) << 16 | get16(at + 2); }
static __u32 get16_little(const __u8 *at) { return at[1] << 8 | at[0]; }
static void put16(__u8 *at, __u32 value) { at[0] = value >> 8, at[1] = value; }
static void put32(__u8 *at, __u32 value) { put16(at, value >> 16), put16(at + 2, value); }
static void put16_little(__u8 *at, __u32 value) { at[0] = value, at[1] = value >> 8; }

static __u32 fold(__u64 total)
{
	while (total >> 16)
		total = (total & 0xffff) + (total >> 16);
	return total;
}

// Return the ones' complement sum of `other` and the 16-bit words at `at` (RFC 1071).
static __u32 sum(const __u8 *at, __u32 size, __u32 other)
{
	__u64 total = 0;
	__u32 word;
	for (; size >= 4; at += 4, size -= 4) {
		memcpy(&word, at, 4);
		total += word;
	}
	for (__u32 i = 0; i < size; i++)
		total += i & 1 ? at[i] << 8 : at[i];
	// The machine is little-endian: the sum of words with swapped bytes is the sum with swapped bytes.
	total = fold(total);
	return fold(((total & 0xff) << 8 | total >> 8) + other);
}

// Return the sum of TCP's pseudo header (RFC 9293 §3.1, RFC 8200 §8.1).
static __u32 sum_pseudo(const __u8 *frame, __u32 size, __u32 l4)
{
	__u32 addresses = l4 == L3_AT + 20 ? 8 : 32;
	return sum(frame + l4 - addresses, addresses, TCP + size - l4);
}

// Return the offset of the TCP header; 0 if this is not TCP, or the IP header has options.
static __u32 tcp_at(const __u8 *frame, __u32 size)
{
	const __u8 *ip = frame + L3_AT;
	if (size >= L3_AT + 20 + 20 && get16(ip - 2) == 0x0800 && ip[0] == 0x45 && ip[9] == TCP)
		return L3_AT + 20;
	if (size >= L3_AT + 40 + 20 && get16(ip - 2) == 0x86dd && ip[0] >> 4 == 6 && ip[6] == TCP)
		return L3_AT + 40;
	return 0;
}

// Return the size of all headers of a TCP packet; 0 if there is no payload behind them.
static __u32 head_of(const __u8 *frame, __u32 size, __u32 l4)
{
	__u32 head = l4 ? l4 + (frame[l4 + 12] >> 4) * 4 : 0;
	return head >= l4 + 20 && head < size ? head : 0;
}

// Return the size of all headers of a super-frame of TCP; 0 if it is none.
static __u32 super_head_of(const __u8 *frame, __u32 size)
{
	__u32 l4 = tcp_at(frame, size), kind = frame[1] & ~GSO_ECN;
	if (!l4 || !(frame[0] & NEEDS_CSUM) || (kind != GSO_TCPV4 && kind != GSO_TCPV6) || !get16_little(frame + 4) ||
	    get16_little(frame + 6) + VNET_SIZE != l4 || get16_little(frame + 8) != TCP_CHECKSUM_AT)
		return 0;
	return head_of(frame, size, l4);
}

// Return whether the TCP and IP flags allow a packet to be coalesced.
static int has_plain_flags(const __u8 *frame, __u32 l4)
{
	// The IPv4 identification is meaningless in packets with DF set (RFC 6864).
	return !(frame[l4 + 12] & 0xf) && (frame[l4 + 13] & ~(FIN | PSH | ECE)) == ACK &&
	       (l4 != L3_AT + 20 || get16(frame + L3_AT + 6) == DONT_FRAGMENT);
}

// Return whether a packet's length and checksums are valid, so that they may be rewritten.
static int is_correct(const __u8 *frame, __u32 size, __u32 l4)
{
	const __u8 *ip = frame + L3_AT;
	if (l4 == L3_AT + 20 ? get16(ip + 2) != size - L3_AT || sum(ip, 20, 0) != 0xffff : get16(ip + 4) != size - l4)
		return 0;
	if (frame[0] & NEEDS_CSUM)
		return get16_little(frame + 6) + VNET_SIZE == l4 && get16_little(frame + 8) == TCP_CHECKSUM_AT;
	return frame[0] & DATA_VALID || sum(frame + l4, size - l4, sum_pseudo(frame, size, l4)) == 0xffff;
}

static int is_same(const __u8 *one, const __u8 *other, __u32 from, __u32 to)
{
	return !memcmp(one + from, other + from, to - from);
}

static int is_same_connection(const struct joint *joint, const __u8 *frame, __u32 l4)
{
	return l4 == joint->l4 && is_same(joint->frame, frame, l4 - (l4 == L3_AT + 20 ? 8 : 32), l4 + 4);
}

// Return whether a packet is the next segment of the frame.
static int follows(const struct joint *joint, const __u8 *frame, __u32 size, __u32 l4, __u32 head)
{
	const __u8 *first = joint->frame;
	__u32 length_at = L3_AT + (l4 == L3_AT + 20 ? 2 : 4), after = L3_AT + 6, flags = l4 + 13;
	if (!joint->size || !joint->is_open || head != joint->head || l4 != joint->l4 ||
	    get32(frame + l4 + 4) != joint->next || joint->size + size - head > JOINED_MAX)
		return 0;
	if (l4 == L3_AT + 20 ? !is_same(first, frame, after, L3_AT + 10) || !is_same(first, frame, L3_AT + 12, l4) :
			       !is_same(first, frame, after, l4))
		return 0;
	return is_same(first, frame, VNET_SIZE, length_at) && is_same(first, frame, l4, l4 + 4) &&
	       is_same(first, frame, l4 + 8, flags) && !((first[flags] ^ frame[flags]) & ~(FIN | PSH)) &&
	       is_same(first, frame, l4 + 14, l4 + 16) && is_same(first, frame, l4 + 18, head);
}

// Begin a frame. `segment` is the payload of each packet, but perhaps the last.
static void begin(struct joint *joint, const __u8 *frame, __u32 size, __u32 l4, __u32 head, __u32 segment)
{
	memcpy(joint->frame, frame, size);
	joint->size = size;
	joint->l4 = l4;
	joint->head = head;
	joint->segment = segment;
	joint->next = get32(frame + l4 + 4) + size - head;
	joint->run = 0;
	joint->is_plain = joint->is_open = has_plain_flags(frame, l4);
	joint->is_changed = 0;
}

// Add payload; `flags` are those of TCP that come with it.
static void add(struct joint *joint, const __u8 *payload, __u32 size, __u8 flags)
{
	memcpy(joint->frame + joint->size, payload, size);
	joint->size += size;
	joint->next += size;
	joint->frame[joint->l4 + 13] |= flags & (FIN | PSH);
	joint->is_open = joint->is_plain && !(flags & (FIN | PSH)) && (joint->size - joint->head) % joint->segment == 0;
	joint->is_changed = 1;
}

// Append a packet, or start a frame with it. Return 0 if it is not the next segment, or if none can follow it.
static int join(struct joint *joint, const __u8 *frame, __u32 size)
{
	__u32 l4 = frame[1] ? 0 : tcp_at(frame, size), head = head_of(frame, size, l4);
	// PSH means that the sender has nothing more for now, so such a packet must not wait for another.
	if (!head || (!joint->size && frame[l4 + 13] & (FIN | PSH)) || !has_plain_flags(frame, l4) ||
	    (joint->size && (size - head > joint->segment || !follows(joint, frame, size, l4, head))) ||
	    !is_correct(frame, size, l4))
		return 0;
	if (joint->size)
		add(joint, frame + head, size - head, frame[l4 + 13]);
	else
		begin(joint, frame, size, l4, head, size - head);
	return 1;
}

// Like `join`, for the headers and slice in a SEG datagram (`datagram.py`). `word` is the first word of the datagram's
// header. Also return 0 if a correct sender would not have produced it.
static int join_slice(struct joint *joint, __u64 word, const __u8 *frame, __u32 size)
{
	__u32 head = word >> 8 & 0xff, position = word >> 48 & 0xff, total = word >> 56, payload = size - head;
	int is_last = position + 1 == total, is_next = joint->size && joint->run == word;
	if (!head || size <= head || position >= total)
		return 0;
	__u32 slice = is_next ? joint->slice : get16_little(frame + 2), segment = get16_little(frame + 4);
	if (payload > slice || (!is_last && payload < slice))
		return 0;
	if (is_next && joint->size + payload <= FRAME_MAX) {
		add(joint, frame + head, payload, is_last ? frame[joint->l4 + 13] : 0);
	} else {
		__u32 l4 = tcp_at(frame, size), skipped = position * slice;
		if (super_head_of(frame, size) != head)
			return 0;
		if (joint->size) {
			if (position || segment != joint->segment || !follows(joint, frame, size, l4, head))
				return 0;
			add(joint, frame + head, payload, is_last ? frame[l4 + 13] : 0);
		} else {
			begin(joint, frame, size, l4, head, segment);
			__u8 *first = joint->frame;
			joint->next += skipped;
			put32(first + l4 + 4, joint->next - payload);
			first[l4 + 13] &= ~((is_last ? 0 : FIN | PSH) | (position ? CWR : 0));
			if (l4 == L3_AT + 20)
				put16(first + L3_AT + 4, get16(first + L3_AT + 4) + skipped / segment);
			joint->is_open = joint->is_plain && payload % segment == 0 && !(first[l4 + 13] & (FIN | PSH));
			joint->is_changed = 1;
		}
		joint->slice = slice;
	}
	joint->run = is_last ? 0 : word + NEXT_IN_RUN;
	return 1;
}

// Write the headers of the whole frame.
static void finish(struct joint *joint)
{
	__u8 *frame = joint->frame, *ip = frame + L3_AT;
	__u32 l4 = joint->l4, is_super = joint->size - joint->head > joint->segment;
	if (!joint->is_changed)
		return;
	frame[0] = NEEDS_CSUM;
	frame[1] = is_super ? (frame[1] & GSO_ECN) | (l4 == L3_AT + 20 ? GSO_TCPV4 : GSO_TCPV6) : 0;
	put16_little(frame + 2, joint->head - VNET_SIZE);
	put16_little(frame + 4, is_super ? joint->segment : 0);
	put16_little(frame + 6, l4 - VNET_SIZE);
	put16_little(frame + 8, TCP_CHECKSUM_AT);
	if (l4 == L3_AT + 20) {
		put16(ip + 2, joint->size - L3_AT);
		put16(ip + 10, 0);
		put16(ip + 10, ~sum(ip, 20, 0));
	} else {
		put16(ip + 4, joint->size - l4);
	}
	put16(frame + l4 + TCP_CHECKSUM_AT, sum_pseudo(frame, joint->size, l4));
}
