// SPDX-License-Identifier: Apache-2.0
// Measures the kernel's CPU time per packet. One pinned thread sends and receives, so all work is charged to it.
//
//   cost NETNS_FROM NETNS_TO ADDRESS udp|pingpong|tcp|connect COUNT [SERVICE]
//
// Prints nanoseconds of thread CPU time per datagram, round trip, KiB or short connection. COUNT is datagrams, round trips,
// MiB or connections. The client connects to SERVICE if that is given, which its host must translate to ADDRESS.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#define PORT 5400
#define SMALL 64
#define BATCH 32
#define CHUNK (256 << 10)
#define WINDOW (1 << 20)

static void fail(const char *what)
{
	perror(what);
	exit(1);
}

static int socket_in(const char *netns, int type)
{
	int ns = open(netns, O_RDONLY);
	if (ns < 0 || setns(ns, CLONE_NEWNET) < 0)
		fail(netns);
	close(ns);
	int made = socket(AF_INET, type, 0);
	if (made < 0)
		fail("socket");
	return made;
}

static double now(void)
{
	struct timespec t;
	clock_gettime(CLOCK_THREAD_CPUTIME_ID, &t);
	return t.tv_sec * 1e9 + t.tv_nsec;
}

static void receive(int from)
{
	char data[SMALL];
	struct timespec pause = { 0, 50000 };
	for (int tries = 0; recv(from, data, sizeof(data), MSG_DONTWAIT) < 0; tries++) {
		if (errno != EAGAIN || tries > 20000)
			fail("recv");
		nanosleep(&pause, 0);
	}
}

static double datagrams(int from, int to, long count, int answer)
{
	char data[SMALL] = { 0 };
	double begin = now();
	if (answer) {
		for (long i = 0; i < count; i++) {
			if (send(from, data, SMALL, 0) < 0)
				fail("send");
			receive(to);
			if (send(to, data, SMALL, 0) < 0)
				fail("send back");
			receive(from);
		}
		return (now() - begin) / count;
	}
	for (long i = 0; i < count; i += BATCH) {
		for (int j = 0; j < BATCH; j++)
			if (send(from, data, SMALL, 0) < 0)
				fail("send");
		for (int j = 0; j < BATCH; j++)
			receive(to);
	}
	return (now() - begin) / count;
}

// The sender always has more data queued than the receiver reads, as in any bulk transfer. Otherwise each `send` would
// end in a small segment with its own ACK.
static double stream(int from, int to, long mib)
{
	static char data[CHUNK];
	long got = 0, total = mib << 20;
	double begin = now();
	while (got < total) {
		while (send(from, data, CHUNK, MSG_DONTWAIT) > 0)
			;
		if (errno != EAGAIN)
			fail("send");
		ssize_t n = recv(to, data, CHUNK, MSG_DONTWAIT);
		if (n > 0)
			got += n;
		else if (n == 0 || errno != EAGAIN)
			fail("recv");
	}
	return (now() - begin) / (total >> 10);
}

// Each connection carries one request and its response, and the server closes it. This thread is in the client's namespace.
static double connections(int listener, const struct sockaddr_in *at, long count)
{
	char data[SMALL] = { 0 };
	double begin = now();
	for (long i = 0; i < count; i++) {
		int client = socket(AF_INET, SOCK_STREAM, 0);
		if (client < 0 || connect(client, (const void *)at, sizeof(*at)) < 0)
			fail("connect");
		int server = accept(listener, 0, 0);
		if (server < 0 || send(client, data, SMALL, 0) < 0)
			fail("request");
		receive(server);
		if (send(server, data, SMALL, 0) < 0)
			fail("response");
		close(server);
		receive(client);
		close(client);
	}
	return (now() - begin) / count;
}

int main(int argc, char **argv)
{
	if (argc != 6 && argc != 7)
		return 2;
	cpu_set_t one;
	CPU_ZERO(&one);
	CPU_SET(sysconf(_SC_NPROCESSORS_ONLN) - 1, &one);
	if (sched_setaffinity(0, sizeof(one), &one) < 0)
		fail("sched_setaffinity");
	int is_short = !strcmp(argv[4], "connect"), is_tcp = is_short || !strcmp(argv[4], "tcp");
	struct sockaddr_in at = { .sin_family = AF_INET, .sin_port = htons(PORT) }, back;
	socklen_t size = sizeof(back);
	inet_pton(AF_INET, argv[3], &at.sin_addr);
	int to = socket_in(argv[2], is_tcp ? SOCK_STREAM : SOCK_DGRAM), yes = 1, window = WINDOW;
	setsockopt(to, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof(yes));
	// TCP window autotuning would make the results vary more.
	if (is_tcp)
		setsockopt(to, SOL_SOCKET, SO_RCVBUFFORCE, &window, sizeof(window));
	if (bind(to, (void *)&at, sizeof(at)) < 0 || (is_tcp && listen(to, 1) < 0))
		fail("bind");
	int from = socket_in(argv[1], is_tcp ? SOCK_STREAM : SOCK_DGRAM);
	if (argc == 7)
		inet_pton(AF_INET, argv[6], &at.sin_addr);
	if (is_short) {
		printf("%.1f\n", connections(to, &at, atol(argv[5])));
		return 0;
	}
	if (is_tcp)
		setsockopt(from, IPPROTO_TCP, 13 /* TCP_CONGESTION */, "cubic", 5);
	if (connect(from, (void *)&at, sizeof(at)) < 0)
		fail("connect");
	if (is_tcp) {
		to = accept(to, 0, 0);
		printf("%.1f\n", stream(from, to, atol(argv[5])));
		return 0;
	}
	if (getsockname(from, (void *)&back, &size) < 0 || connect(to, (void *)&back, size) < 0)
		fail("answer");
	datagrams(from, to, BATCH, 1);
	printf("%.1f\n", datagrams(from, to, atol(argv[5]), !strcmp(argv[4], "pingpong")));
	return 0;
}
