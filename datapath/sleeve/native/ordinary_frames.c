// SPDX-License-Identifier: Apache-2.0
// The sleeve's fast path: forwards frames between the TAP device and neighbours several times as fast as the Python
// code.
//
// `ordinary_frames.py` lends this code a neighbour's keys and counters in a `lane`, calls `carry`, and takes them back
// before any Python code uses them. `carry` returns as soon as it reads a frame or datagram that it does not handle,
// and leaves that in the buffer for Python. All exceptional cases are therefore handled only in Python: control
// messages, fragments, UDP super-frames, lost, replayed and forged datagrams, rekeying and address changes.
//
// There is no memory allocation, no global state, and no dependency but the process's libc.
#include <linux/eventpoll.h>
#include <linux/types.h>

#define FRAMES_MAX 64 // frames read from the TAP before the sockets are served
#define RECEIVES_MAX 64 // the same for datagrams of a neighbour; a super-frame is received to its end
#define LANES_MAX 64
#define JOINTS_MAX 8 // connections that are coalesced at a time, since the packets of several senders interleave
#define HEADER 16
#define TAGS_AT 22
#define EVENTS_MAX 1 // so that all descriptors are served in turn
#define SEG 1
#define PACK 2
#define KIND 7
#define KEY 0x0000ffffffff00f8ull // bits of a datagram's first word that name its key and its receiver
#define SEND_MAX 65507 // bytes that the kernel accepts in one call
#define SEGMENTS_MAX 64 // datagrams that it accepts in one call before 6.9
#define MSG_DONTWAIT 0x40
#define SOL_UDP 17
#define UDP_SEGMENT 103
#define UDP_GRO 104
#define CLOCK_MONOTONIC 1
#define EIO 5
#define EAGAIN 11
#define EINVAL 22
#define EOPNOTSUPP 95
#define memcpy __builtin_memcpy
#define memcmp __builtin_memcmp

typedef unsigned long size_t;
struct iovec { void *base; size_t size; };
struct msghdr { void *name; __u32 name_size; struct iovec *parts; size_t count; void *control; size_t control_size; int flags; };
struct cmsghdr { size_t size; int level, type; };
struct timespec { long s, ns; };

long read(int, void *, size_t);
long write(int, const void *, size_t);
long send(int, const void *, size_t, int);
long sendmsg(int, const struct msghdr *, int);
long recvmsg(int, struct msghdr *, int);
int epoll_wait(int, struct epoll_event *, int, int);
int clock_gettime(int, struct timespec *);
int *__errno_location(void);

#include "joined_packets.h"

// `crypto_aead_…_encrypt` and `…_decrypt` of libsodium.
typedef int seal(__u8 *, unsigned long long *, const __u8 *, unsigned long long, const __u8 *, unsigned long long, const __u8 *,
		 const __u8 *, const __u8 *);
typedef int open(__u8 *, unsigned long long *, __u8 *, const __u8 *, unsigned long long, const __u8 *, unsigned long long,
		 const __u8 *, const __u8 *);

// One direction of a tunnel. Python has checked that all of this is valid until it takes the lane back.
struct lane {
	__u64 word;       // the bits `KEY` of the first half of each header
	__u64 counter;    // of the next datagram
	__u64 end;        // sending: the first counter that must not be used
	__u64 bytes;      // receiving: of authentic datagrams
	__u64 at_ms;      // receiving: when the last one came
	__u64 count;      // datagrams carried
	__u64 errors;     // sending: calls that the kernel refused; receiving: invalid frames
	const void *code; // `seal` or `open`; 0 if there is no cipher
	const __u8 *key;  // without a cipher the token behind the body
	__u32 number;     // the neighbour's short id
	__u32 room;       // sending: bytes of the largest body
	__s32 fd;         // the neighbour's UDP socket
	__u16 tag_size;
	__u8 data_size;   // bytes of the header that are authenticated as additional data
	__u8 nonce_at;    // offset of the nonce in the header
};

struct state {
	// Output: what Python has to handle.
	__s32 fd;         // the descriptor that is ready; -1 for none
	__u32 size;       // bytes that were read from it; 0 if nothing was
	__u32 spacing;    // bytes of each datagram but the last
	__u32 at;         // offset in the inbox
	// Input, set by Python.
	__u32 outs, ins;  // number of lanes
	__s32 poll, tap;  // descriptors
	__u8 *frame;      // memory for a frame from the TAP
	__u64 frame_size;
	__u8 *inbox;      // memory for datagrams
	__u64 inbox_size;
	__u8 *body;       // memory for the content of one datagram
	__u8 *joined;     // memory for `JOINTS_MAX` super-frames
	__u8 *sealed;     // memory for datagrams, `SEND_MAX` bytes
	// Drop counters.
	__u64 refused;    // frames that the TAP device rejected
	__u32 refusals;   // socket errors, which report ICMP errors for datagrams that were sent earlier
	__u32 empty;      // datagrams without content
	struct lane out[LANES_MAX], in[LANES_MAX];
};

static __u64 now_ms(void)
{
	struct timespec now;
	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.s * 1000 + now.ns / 1000000;
}

static int is_tag(const __u8 *at)
{
	return (at[0] == 0x88 && at[1] == 0xa8) || (at[0] == 0x81 && at[1] == 0x00);
}

static int has_tags(const __u8 *frame, size_t size)
{
	return size >= L3_AT && is_tag(frame + TAGS_AT) && is_tag(frame + TAGS_AT + 4) && is_tag(frame + TAGS_AT + 8);
}

#include "frame_sender.h"
#include "frame_receiver.h"

// Forward frames until something needs Python, or until `until_ms`.
void carry(struct state *all, __u64 until_ms)
{
	struct epoll_event event;
	all->fd = -1;
	all->size = all->spacing = all->at = 0;
	for (;;) {
		__u64 now = now_ms();
		if (epoll_wait(all->poll, &event, EVENTS_MAX, now < until_ms ? until_ms - now : 0) <= 0 || now >= until_ms)
			return;
		int fd = (int)event.data;
		if (fd == all->tap) {
			long size = send_frames(all);
			if (!size)
				continue;
			all->fd = fd;
			all->size = size > 0 ? size : 0;
			return;
		}
		__u32 i = 0;
		while (i < all->ins && all->in[i].fd != fd)
			i++;
		if (i == all->ins || receive(all, fd)) {
			all->fd = fd;
			return;
		}
	}
}
