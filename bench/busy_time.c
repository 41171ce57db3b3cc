// SPDX-License-Identifier: Apache-2.0
// Measures the cost of traffic as the time in which the only CPU is not idle. Unlike cost.c, this includes kernel workers
// and other processes, so it needs an otherwise idle machine with one CPU.
//
//   busy_time NETNS_FROM NETNS_TO ADDRESS udp|pingpong|tcp COUNT ROUNDS
//
// Prints the nanoseconds per datagram, round trip or byte, one line per round. COUNT is in the same unit.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define SMALL 64
#define BATCH 32
#define CHUNK (128 << 10)
// Less than the 256 packets of a veth's ring, so that none is lost.
#define WINDOW (256 << 10)
#define TIMEOUT_S 10

static char data[CHUNK];

static long check(long result, const char *what)
{
	if (result < 0) {
		perror(what);
		exit(1);
	}
	return result;
}

static void set_option(int sock, int level, int name, int value)
{
	check(setsockopt(sock, level, name, &value, sizeof(value)), "setsockopt");
}

static int socket_in(const char *netns, int type)
{
	struct timeval timeout = { TIMEOUT_S, 0 };
	int ns = check(open(netns, O_RDONLY), netns);
	check(setns(ns, CLONE_NEWNET), netns);
	close(ns);
	int sock = check(socket(AF_INET, type, 0), "socket");
	check(setsockopt(sock, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof(timeout)), "setsockopt");
	return sock;
}

static double now(void)
{
	struct timespec t;
	clock_gettime(CLOCK_MONOTONIC, &t);
	return t.tv_sec * 1e9 + t.tv_nsec;
}

// /proc/stat has the same figure, but only in hundredths of a second.
static double idle(void)
{
	char line[256];
	double ns = -1;
	FILE *file = fopen("/proc/timer_list", "r");
	check(file ? 0 : -1, "/proc/timer_list");
	while (fgets(line, sizeof(line), file) && sscanf(line, " .idle_sleeptime : %lf", &ns) != 1)
		;
	fclose(file);
	check(ns, "idle_sleeptime");
	return ns;
}

static void datagrams(int from, int to, long count)
{
	for (long done = 0; done < count; done += BATCH) {
		for (int i = 0; i < BATCH; i++)
			check(send(from, data, SMALL, 0), "send");
		for (int i = 0; i < BATCH; i++)
			check(recv(to, data, SMALL, 0), "recv");
	}
}

static void round_trips(int from, int to, long count)
{
	for (long done = 0; done < count; done++) {
		check(send(from, data, SMALL, 0), "send");
		check(recv(to, data, SMALL, 0), "recv");
		check(send(to, data, SMALL, 0), "send back");
		check(recv(from, data, SMALL, 0), "recv back");
	}
}

// Waits in poll(), because spinning would count as busy time.
static void stream(int from, int to, long count)
{
	long unsent = count, missing = count, size;
	while (missing > 0) {
		struct pollfd ready[] = { { from, unsent ? POLLOUT : 0, 0 }, { to, POLLIN, 0 } };
		if (check(poll(ready, 2, TIMEOUT_S * 1000), "poll") == 0) {
			fputs("the transfer has stalled\n", stderr);
			exit(1);
		}
		if (ready[0].revents)
			unsent -= check(send(from, data, unsent < CHUNK ? unsent : CHUNK, MSG_DONTWAIT), "send");
		while (ready[1].revents && (size = recv(to, data, CHUNK, MSG_DONTWAIT)) > 0)
			missing -= size;
	}
}

int main(int argc, char **argv)
{
	if (argc != 7)
		return 2;
	int is_tcp = !strcmp(argv[4], "tcp"), type = is_tcp ? SOCK_STREAM : SOCK_DGRAM;
	void (*transfer)(int, int, long) = is_tcp ? stream : strcmp(argv[4], "udp") ? round_trips : datagrams;
	long count = atol(argv[5]);
	struct sockaddr_in at = { .sin_family = AF_INET };
	socklen_t size = sizeof(at);
	inet_pton(AF_INET, argv[3], &at.sin_addr);
	int to = socket_in(argv[2], type), from = socket_in(argv[1], type);
	set_option(to, SOL_SOCKET, SO_RCVBUFFORCE, 4 * WINDOW);
	set_option(from, SOL_SOCKET, SO_SNDBUFFORCE, 2 * WINDOW);
	check(bind(to, (void *)&at, size), "bind");
	check(getsockname(to, (void *)&at, &size), "getsockname");
	if (is_tcp) {
		set_option(to, IPPROTO_TCP, TCP_WINDOW_CLAMP, WINDOW);
		check(setsockopt(from, IPPROTO_TCP, TCP_CONGESTION, "cubic", 5), "cubic");
		check(listen(to, 1), "listen");
	}
	check(connect(from, (void *)&at, size), "connect");
	check(getsockname(from, (void *)&at, &size), "getsockname");
	if (is_tcp)
		to = check(accept(to, 0, 0), "accept");
	else
		check(connect(to, (void *)&at, size), "connect back");
	// Leaves TCP's slow start behind.
	transfer(from, to, count / 2);
	for (int rounds = atoi(argv[6]); rounds > 0; rounds--) {
		double idle_before = idle(), begin = now();
		transfer(from, to, count);
		double elapsed = now() - begin;
		printf("%.2f\n", (elapsed - (idle() - idle_before)) / count);
	}
	return 0;
}
