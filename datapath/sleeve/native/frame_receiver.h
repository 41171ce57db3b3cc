// SPDX-License-Identifier: Apache-2.0
// The receive fast path: decodes datagrams from neighbours and writes their frames to the TAP device.
// `frame_receiver.py` handles all other datagrams.
//
// `receive` drains a neighbour's socket. It reassembles the slices of a super-frame, and coalesces consecutive TCP
// segments.

static void write_frame(struct state *all, const __u8 *frame, __u32 size)
{
	if (write(all->tap, frame, size) < 0)
		all->refused++;
}

static void write_joint(struct state *all, struct joint *joint)
{
	if (joint->size) {
		finish(joint);
		write_frame(all, joint->frame, joint->size);
	}
	joint->size = 0;
}

static void set_neighbour(__u8 *frame, const struct lane *lane)
{
	frame[TAGS_AT + 2] = (frame[TAGS_AT + 2] & 0xf0) | lane->number >> 8;
	frame[TAGS_AT + 3] = lane->number;
}

// Deliver the small frames of a PACK datagram, and count the invalid ones.
static void take_small(struct state *all, struct lane *lane, struct joint *joint, size_t size)
{
	__u8 *body = all->body;
	for (size_t at = 0; at + 2 <= size;) {
		size_t length = get16_little(body + at);
		__u8 *frame = body + at + 2;
		if (!length)
			return;
		if (at + 2 + length > size) {
			lane->errors++;
			return;
		}
		at += 2 + length;
		if (!has_tags(frame, length)) {
			lane->errors++;
			continue;
		}
		set_neighbour(frame, lane);
		if (!join(joint, frame, length)) {
			write_joint(all, joint);
			if (!join(joint, frame, length))
				write_frame(all, frame, length);
		}
	}
}

// Add a slice of a super-frame; return 0 if Python has to handle it.
static int take_slice(struct state *all, struct lane *lane, struct joint *joint, __u64 word, size_t size)
{
	if (!has_tags(all->body, size))
		return 0;
	set_neighbour(all->body, lane);
	if (join_slice(joint, word, all->body, size))
		return 1;
	write_joint(all, joint);
	return join_slice(joint, word, all->body, size);
}

// Decrypt a datagram without its header, `size` bytes; return 0 if it is authentic.
static int open_body(struct lane *lane, __u8 *to, const __u8 *from, __u32 size)
{
	if (lane->code)
		return ((open *)lane->code)(to, 0, 0, from + HEADER, size, from, lane->data_size, from + lane->nonce_at, lane->key);
	__u8 differs = 0;
	size -= lane->tag_size;
	// Compare in constant time.
	for (__u32 i = 0; i < lane->tag_size; i++)
		differs |= from[HEADER + size + i] ^ lane->key[i];
	if (!differs)
		memcpy(to, from + HEADER, size);
	return differs;
}

static struct lane *lane_from(struct state *all, int fd, __u64 word)
{
	for (__u32 i = 0; i < all->ins; i++)
		if (all->in[i].word == (word & KEY) && all->in[i].fd == fd)
			return &all->in[i];
	return 0;
}

// Handle the datagrams in the inbox; return how many bytes of them were consumed.
static __u32 take_datagrams(struct state *all, struct joint *joint, int fd, __u32 size, __u32 spacing)
{
	struct lane *lane = 0;
	__u64 header[2], at_ms = now_ms();
	for (__u32 at = 0; at < size; at += spacing) {
		__u32 here = size - at < spacing ? size - at : spacing;
		const __u8 *from = all->inbox + at;
		if (here < HEADER)
			return at;
		memcpy(header, from, HEADER);
		if (!lane || lane->word != (header[0] & KEY))
			lane = lane_from(all, fd, header[0]);
		// Only the next counter in sequence is certain not to be a replay.
		if (!lane || lane->counter != header[1] || here < HEADER + (__u32)lane->tag_size)
			return at;
		int is_small = (header[0] & ~KEY) == (PACK | 1ull << 56);
		if ((!is_small && (header[0] & KIND) != SEG) || open_body(lane, all->body, from, here - HEADER))
			return at;
		__u32 body = here - HEADER - lane->tag_size;
		if (is_small)
			take_small(all, lane, joint, body);
		else if (!take_slice(all, lane, joint, header[0], body))
			return at;
		lane->counter++;
		lane->count++;
		lane->bytes += here;
		lane->at_ms = at_ms;
	}
	return size;
}

static __u32 spacing_of(struct msghdr *message, __u32 size)
{
	struct cmsghdr *head = message->control;
	if (message->control_size >= sizeof(*head) + 4 && head->level == SOL_UDP && head->type == UDP_GRO)
		return *(__u32 *)(head + 1);
	return size;
}

// Receive the pending datagrams on a neighbour's socket; return whether one of them needs Python.
static int receive(struct state *all, int fd)
{
	struct joint joint = { .frame = all->joined };
	int is_unusual = 0;
	for (int i = 0; !is_unusual && (i < RECEIVES_MAX || joint.run); i++) {
		__u64 control[8];
		struct iovec part = { all->inbox, all->inbox_size };
		struct msghdr message = { 0, 0, &part, 1, control, sizeof(control), 0 };
		long size = recvmsg(fd, &message, MSG_DONTWAIT);
		if (size <= 0) {
			all->refusals += size < 0 && *__errno_location() != EAGAIN;
			all->empty += size == 0;
			break;
		}
		__u32 spacing = spacing_of(&message, size), done = take_datagrams(all, &joint, fd, size, spacing);
		is_unusual = done < size;
		if (is_unusual) {
			all->size = size - done;
			all->spacing = spacing;
			all->at = done;
		} else if (!joint.size || !(joint.run || joint.is_open)) {
			break;
		}
	}
	write_joint(all, &joint);
	return is_unusual;
}

