// SPDX-License-Identifier: Apache-2.0
// The transmit fast path: reads frames from the TAP device and sends them to neighbours. `frame_sender.py` handles all
// other frames.
//
// `send_frames` reads up to `FRAMES_MAX` frames. Small frames share datagrams, and consecutive TCP segments are
// coalesced into a super-frame that is then split into datagrams, which makes for fewer and larger system calls.

// The data for one neighbour that has been read from the TAP device but not sent yet.
struct outbox {
	struct lane *lane;
	__u32 size, spacing, count;       // encrypted datagrams of one size, the last one perhaps shorter
	__u32 used;                       // bytes of small frames for the next datagram
	__u32 turn;                       // the next joint to evict for another connection
	struct joint joints[JOINTS_MAX];  // one per connection; its packets are newer than its other frames here
};

// Return the lane that can carry a frame; 0 if Python has to send it.
static struct lane *lane_to(struct state *all, const __u8 *frame, size_t size)
{
	if (!has_tags(frame, size))
		return 0;
	__u32 number = get16(frame + TAGS_AT + 2) & 0xfff;
	for (__u32 i = 0; i < all->outs; i++) {
		struct lane *lane = &all->out[i];
		if (lane->number == number)
			return lane->end - lane->counter > 2 * FRAMES_MAX * 255 &&
				       (frame[1] & ~GSO_ECN ? super_head_of(frame, size) != 0 : size + 2 <= lane->room) ?
				       lane : 0;
	}
	return 0;
}

static int send_together(int fd, __u8 *from, __u32 size, __u16 spacing)
{
	__u64 control[3] = { 0 };
	struct cmsghdr *head = (void *)control;
	*head = (struct cmsghdr){ sizeof(*head) + 2, SOL_UDP, UDP_SEGMENT };
	*(__u16 *)(head + 1) = spacing;
	struct iovec part = { from, size };
	struct msghdr message = { 0, 0, &part, 1, control, sizeof(control), 0 };
	return sendmsg(fd, &message, MSG_DONTWAIT) < 0 ? *__errno_location() : 0;
}

// Send the encrypted datagrams.
static void send_sealed(struct state *all, struct outbox *out)
{
	struct lane *lane = out->lane;
	int error = out->count > 1 ? send_together(lane->fd, all->sealed, out->size, out->spacing) : 0;
	// These errors mean that the kernel or the path does not support UDP GSO.
	if (out->count == 1 || error == EINVAL || error == EIO || error == EOPNOTSUPP) {
		for (__u32 at = 0; at < out->size; at += out->spacing) {
			__u32 left = out->size - at;
			if (send(lane->fd, all->sealed + at, left < out->spacing ? left : out->spacing, MSG_DONTWAIT) < 0)
				lane->errors++;
		}
	} else if (error) {
		lane->errors++;
	}
	out->size = out->count = 0;
}

// Encrypt a datagram; `word` has the bits of its header that are not the lane's.
static void seal_datagram(struct state *all, struct outbox *out, __u64 word, const __u8 *body, __u32 size)
{
	struct lane *lane = out->lane;
	__u32 whole = HEADER + size + lane->tag_size;
	if (out->count && (whole > out->spacing || out->size < out->count * out->spacing || out->size + whole > SEND_MAX ||
			   out->count == SEGMENTS_MAX))
		send_sealed(all, out);
	if (!out->count)
		out->spacing = whole;
	__u8 *to = all->sealed + out->size;
	out->size += whole;
	out->count++;
	word |= lane->word;
	memcpy(to, &word, 8);
	memcpy(to + 8, &lane->counter, 8);
	lane->counter++;
	lane->count++;
	if (lane->code) {
		((seal *)lane->code)(to + HEADER, 0, body, size, to, lane->data_size, 0, to + lane->nonce_at, lane->key);
	} else {
		memcpy(to + HEADER, body, size);
		memcpy(to + HEADER + size, lane->key, lane->tag_size);
	}
}

static void seal_small(struct state *all, struct outbox *out)
{
	if (out->used)
		seal_datagram(all, out, PACK | 1ull << 56, all->body, out->used);
	out->used = 0;
}

static void add_small(struct state *all, struct outbox *out, const __u8 *frame, __u32 size)
{
	if (out->used + 2 + size > out->lane->room)
		seal_small(all, out);
	put16_little(all->body + out->used, size);
	memcpy(all->body + out->used + 2, frame, size);
	out->used += 2 + size;
}

// Split a super-frame into datagrams, each with a copy of the headers. The copies overwrite data that is already
// encrypted.
static void seal_super(struct state *all, struct outbox *out, __u8 *frame, __u32 size, __u32 head)
{
	__u32 slice = out->lane->room - head, count = (size - head + slice - 1) / slice;
	__u64 word = SEG | head << 8 | (__u64)count << 56;
	__u8 copy[HEAD_MAX];
	seal_small(all, out);
	put16_little(frame + 2, slice);
	memcpy(copy, frame, head);
	for (__u32 at = 0; at + head < size; at += slice, word += NEXT_IN_RUN) {
		memcpy(frame + at, copy, head);
		seal_datagram(all, out, word, frame + at, size - at < head + slice ? size - at : head + slice);
	}
}

static void seal_joint(struct state *all, struct outbox *out, struct joint *joint)
{
	if (joint->is_changed) {
		finish(joint);
		seal_super(all, out, joint->frame, joint->size, joint->head);
	} else if (joint->size) {
		add_small(all, out, joint->frame, joint->size);
	}
	joint->size = joint->is_changed = 0;
}

static void send_all(struct state *all, struct outbox *out)
{
	for (int i = 0; i < JOINTS_MAX; i++)
		seal_joint(all, out, &out->joints[i]);
	seal_small(all, out);
	send_sealed(all, out);
}

// Return the joint of a TCP packet's connection, or an empty one if there is none.
static struct joint *joint_of(struct state *all, struct outbox *out, const __u8 *frame, __u32 l4)
{
	struct joint *empty = 0;
	for (int i = 0; i < JOINTS_MAX; i++) {
		struct joint *joint = &out->joints[i];
		if (!joint->size)
			empty = joint;
		else if (is_same_connection(joint, frame, l4))
			return joint;
	}
	if (!empty) {
		empty = &out->joints[out->turn++ % JOINTS_MAX];
		seal_joint(all, out, empty);
	}
	return empty;
}

static void send_frame(struct state *all, struct outbox *out, __u8 *frame, __u32 size)
{
	__u32 l4 = tcp_at(frame, size);
	struct joint *joint = l4 ? joint_of(all, out, frame, l4) : 0;
	if (joint && join(joint, frame, size))
		return;
	if (joint)
		seal_joint(all, out, joint);
	if (frame[1] & ~GSO_ECN)
		seal_super(all, out, frame, size, super_head_of(frame, size));
	else if (!joint || !join(joint, frame, size))
		add_small(all, out, frame, size);
}

// Send the pending frames; return the size of one that Python has to send, 0 if there is none, or -1 if the TAP fails.
static long send_frames(struct state *all)
{
	struct outbox out = { 0 };
	long size = 0;
	for (int i = 0; i < JOINTS_MAX; i++)
		out.joints[i].frame = all->joined + i * FRAME_MAX;
	for (int i = 0; i < FRAMES_MAX; i++) {
		size = read(all->tap, all->frame, all->frame_size);
		if (size <= 0) {
			size = i ? 0 : -1;
			break;
		}
		struct lane *lane = lane_to(all, all->frame, size);
		if (lane != out.lane) {
			send_all(all, &out);
			out.lane = lane;
		}
		if (!lane)
			break;
		send_frame(all, &out, all->frame, size);
		size = 0;
	}
	send_all(all, &out);
	return size;
}

