/* The plugin `weave-net` of CNI and of netavark: forwards each invocation to the agent, and prints the agent's
 * response.
 *
 * Runtimes start it for every call, with the configuration on standard input. CNI adds variables `CNI_…`. Netavark, the
 * network program of Podman, adds words: a subcommand, and the path of a network namespace. The CNI binary sends all of
 * it to the agent's control socket as one HTTP request (see adapters/agent/runtimes/cni/request.py) and prints the body of the answer.
 * The exit status is 0 if the HTTP status is 200. The agent decides everything, so an upgraded agent needs no new
 * binary.
 *
 * The socket is in `weaveRuntimeDir` of the configuration, else in WEAVE_RUNTIME_DIR, else in /var/run/weave.
 *
 * It answers VERSION and `info` itself, because runtimes ask before an agent runs. If nobody listens at the socket, it
 * tries again for PATIENCE_S seconds: that is longer than the upgrade of an agent. Then it prints an error, for CNI with
 * the number 11 (try again), or 50 (not available) to STATUS. An answer that does not come is error 11, too: an agent
 * has ended while it worked at the call.
 *
 * STATUS succeeds without the agent once that has left the file `cni.ready` beside its socket. An error would make a
 * node of Kubernetes NotReady and evict its pods, whose packets flow without an agent.
 *
 * It needs nothing of the machine: no libc, no loader. Source: CNI specification 1.1.0; plugin-API.md of netavark.
 */
#include <asm/unistd.h>
#include <stddef.h>

#define INPUT_MAX (240 * 1024) /* bytes: the agent takes 256 KiB */
#define ANSWER_MAX (64 * 1024)
#define VARIABLES_MAX (12 * 1024)
#define PATIENCE_S 10
#define PAUSE_NS 50000000 /* between two attempts to connect */
#define TRY_AGAIN "11"
#define NOT_AVAILABLE "50"
#define BAD_VARIABLE "4"
#define BAD_INPUT "5"
#define SUPPORTED "[\"0.1.0\",\"0.2.0\",\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\"]"
#define NETAVARK_INFO "{\"version\":\"1.0.0\",\"api_version\":\"1.0.0\"}\n"
#define ROOTLESS "_CONTAINERS_USERNS_CONFIGURED=done" /* what Podman without root says to itself */
#define AF_UNIX 1
#define SOCK_STREAM 1
#define HERE (-100) /* AT_FDCWD */
#define CLOEXEC 02000000

#if defined(__x86_64__)
static long call(long n, long a, long b, long c, long d) {
    register long r10 __asm__("r10") = d;
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(n), "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
    return result;
}
__asm__(".globl _start\n_start:\n xor %ebp,%ebp\n mov %rsp,%rdi\n and $-16,%rsp\n call begin\n");
#elif defined(__aarch64__)
static long call(long n, long a, long b, long c, long d) {
    register long x8 __asm__("x8") = n, x0 __asm__("x0") = a, x1 __asm__("x1") = b, x2 __asm__("x2") = c,
                  x3 __asm__("x3") = d;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
}
__asm__(".globl _start\n_start:\n mov x29,#0\n mov x30,#0\n mov x0,sp\n bl begin\n");
#else
#error "add the system call convention of this machine"
#endif

/* A freestanding compiler may still call these two. */
void *memset(void *at, int value, size_t size) {
    for (volatile char *p = at; size; size--) *p++ = (char)value;
    return at;
}
void *memcpy(void *to, const void *from, size_t size) {
    volatile char *p = to;
    for (const char *q = from; size; size--) *p++ = *q++;
    return to;
}

/* Text that grows up to a limit. */
struct text {
    char *data;
    size_t size, max;
};
static char variables_data[VARIABLES_MAX], input_data[INPUT_MAX], answer_data[ANSWER_MAX];
static struct text variables = {variables_data, 0, VARIABLES_MAX}, input = {input_data, 0, INPUT_MAX},
                   answer = {answer_data, 0, ANSWER_MAX};

static int is_netavark; /* else CNI */

static size_t length(const char *text) {
    size_t size = 0;
    while (text[size]) size++;
    return size;
}

static int begins(const char *text, const char *with) {
    while (*with && *text == *with) text++, with++;
    return !*with;
}

static int is_same(const char *one, const char *other) {
    return begins(one, other) && length(one) == length(other);
}

/* Say whether there was room. */
static int add(struct text *to, const char *data, size_t size) {
    if (size > to->max - to->size) return 0;
    memcpy(to->data + to->size, data, size);
    to->size += size;
    return 1;
}

static void leave(int status) {
    for (;;) call(__NR_exit_group, status, 0, 0, 0);
}

static int write_all(int fd, const char *data, size_t size) {
    while (size) {
        long done = call(__NR_write, fd, (long)data, (long)size, 0);
        if (done == -4 /* EINTR */) continue;
        if (done <= 0) return 0;
        data += done, size -= (size_t)done;
    }
    return 1;
}

static void print(const char *text) { write_all(1, text, length(text)); }

/* Read until the end. Say whether all of it had room and came without an error. */
static int read_all(int fd, struct text *to) {
    for (;;) {
        char more;
        int is_full = to->size == to->max;
        long done = call(__NR_read, fd, (long)(is_full ? &more : to->data + to->size), is_full ? 1 : (long)(to->max - to->size), 0);
        if (done == -4 /* EINTR */) continue;
        if (done == 0) return 1;
        if (done < 0 || is_full) return 0;
        to->size += (size_t)done;
    }
}

/* Return a text of the configuration, by its key in quotation marks; empty if there is none, or if it has escapes. CNI
 * has the key in the outermost object, netavark among the options of the network. */
static struct text value_of(const char *key) {
    struct text value = {"", 0, 0};
    int depth = 0;
    for (size_t at = 0; at < input.size; at++) {
        char c = input.data[at];
        if (c == '{' || c == '[') depth++;
        if (c == '}' || c == ']') depth--;
        if (c != '"') continue;
        int is_key = (depth == 1 || is_netavark) && input.size - at > length(key) && begins(input.data + at, key);
        for (at++; at < input.size && input.data[at] != '"'; at++)
            if (input.data[at] == '\\') at++;
        if (!is_key) continue;
        for (at++; at < input.size && input.data[at] <= ' '; at++) {}
        if (at >= input.size || input.data[at] != ':') continue; /* it was a value */
        for (at++; at < input.size && input.data[at] <= ' '; at++) {}
        if (at >= input.size || input.data[at] != '"') return value;
        size_t from = ++at;
        while (at < input.size && input.data[at] != '"' && input.data[at] != '\\') at++;
        if (at < input.size && input.data[at] == '"') value.data = input.data + from, value.size = at - from;
        return value;
    }
    return value;
}

/* An answer has the version of its question. */
static void print_version(void) {
    struct text version = value_of("\"cniVersion\"");
    if (version.size)
        write_all(1, version.data, version.size);
    else
        print("1.0.0");
}

static void fail(const char *code, const char *why) {
    if (is_netavark) {
        print("{\"error\":\"weave: "), print(why), print("\"}\n");
        leave(1);
    }
    print("{\"cniVersion\":\""), print_version(), print("\",\"code\":"), print(code);
    print(",\"msg\":\"weave: "), print(why), print("\"}\n");
    leave(1);
}

/* Connect to the agent; return -1 if nobody listens for as long as patience lasts. */
static int connect_to(struct text directory) {
    struct {
        unsigned short family;
        char path[108];
    } address;
    struct {
        long s, ns;
    } pause = {0, PAUSE_NS};
    const char name[] = "/control.sock";
    memset(&address, 0, sizeof address);
    address.family = AF_UNIX;
    if (directory.size + sizeof name > sizeof address.path)
        fail(BAD_VARIABLE, "weaveRuntimeDir or WEAVE_RUNTIME_DIR is too long for the path of a socket");
    memcpy(address.path, directory.data, directory.size);
    memcpy(address.path + directory.size, name, sizeof name);
    for (long left = PATIENCE_S * (1000000000L / PAUSE_NS); left >= 0; left--) {
        long fd = call(__NR_socket, AF_UNIX, SOCK_STREAM | CLOEXEC, 0, 0);
        if (fd < 0) return -1;
        if (!call(__NR_connect, fd, (long)&address, sizeof address, 0)) return (int)fd;
        call(__NR_close, fd, 0, 0, 0);
        if (left) call(__NR_nanosleep, (long)&pause, 0, 0, 0);
    }
    return -1;
}

/* Say whether this host has had its network since it booted. */
static int was_ready(struct text directory) {
    static const char name[] = "/cni.ready";
    char data[128];
    struct text path = {data, 0, sizeof data};
    return add(&path, directory.data, directory.size) && add(&path, name, sizeof name) &&
           !call(__NR_faccessat, HERE, (long)data, 0 /* F_OK */, 0);
}

static int send_request(int fd) {
    char digits[20], *first = digits + sizeof digits;
    size_t size = variables.size + 1 + input.size;
    do *--first = (char)('0' + size % 10);
    while (size /= 10);
    static const char head[] = " HTTP/1.0\r\nHost: weave\r\nContent-Length: ", end[] = "\r\n\r\n";
    const char *path = is_netavark ? "POST /netavark" : "POST /cni";
    return write_all(fd, path, length(path)) && write_all(fd, head, sizeof head - 1) &&
           write_all(fd, first, (size_t)(digits + sizeof digits - first)) && write_all(fd, end, sizeof end - 1) &&
           write_all(fd, variables.data, variables.size) && write_all(fd, "\n", 1) &&
           write_all(fd, input.data, input.size);
}

/* Say whether the answer has the length that its head names, if that names one: an agent that dies breaks off. */
static int is_whole(size_t body) {
    static const char name[] = "\ncontent-length:";
    for (size_t at = 0; at + sizeof name <= body; at++) {
        size_t same = 0, size = 0;
        for (; name[same]; same++) {
            char c = answer.data[at + same];
            if ((c >= 'A' && c <= 'Z' ? c + ('a' - 'A') : c) != name[same]) break;
        }
        if (name[same]) continue;
        for (at += same; answer.data[at] == ' '; at++) {}
        for (; answer.data[at] >= '0' && answer.data[at] <= '9'; at++) size = size * 10 + (size_t)(answer.data[at] - '0');
        return size == answer.size - body;
    }
    return 1;
}

/* An agent that ends early must not end this program by SIGPIPE: it has an error to print. */
static void block_broken_pipe(void) {
    unsigned long mask = 1UL << (13 - 1);
    call(__NR_rt_sigprocmask, 0 /* SIG_BLOCK */, (long)&mask, 0, sizeof mask);
}

/* Add a line to what the agent is told beside the configuration. */
static void tell(const char *name, const char *value) {
    if (!add(&variables, name, length(name)) || !add(&variables, value, length(value)) || !add(&variables, "\n", 1))
        fail(BAD_VARIABLE, "the variables CNI_... are too long");
}

void begin(long *stack) {
    char **words = (char **)(stack + 1), **environment = words + stack[0] + 1;
    char *directory = "/var/run/weave";
    const char *command = "";
    int is_rootless = 0;
    is_netavark = stack[0] > 1;
    for (; *environment; environment++) {
        char *item = *environment;
        if (begins(item, "WEAVE_RUNTIME_DIR=") && item[18]) directory = item + 18;
        if (is_same(item, ROOTLESS)) is_rootless = 1;
        if (is_netavark || !begins(item, "CNI_")) continue;
        if (begins(item, "CNI_COMMAND=")) command = item + 12;
        tell(item, "");
    }
    if (is_netavark) {
        command = words[1];
        if (is_same(command, "info")) {
            print(NETAVARK_INFO);
            leave(0);
        }
        if (!is_same(command, "create") && !is_same(command, "setup") && !is_same(command, "teardown"))
            fail("", "the subcommands are create, setup, teardown and info; Podman calls this program");
        if (is_rootless) fail("", "Podman without root cannot use this network: run it as root, or see 'weave help attach'");
        tell("COMMAND=", command);
        tell("NETNS=", stack[0] > 2 ? words[2] : "");
    }
    if (!*command) fail(BAD_VARIABLE, "CNI_COMMAND is missing; container runtimes call this program");
    if (!read_all(0, &input)) fail(BAD_INPUT, "standard input cannot be read, or has more than 240 KiB");
    if (!is_netavark && is_same(command, "VERSION")) {
        print("{\"cniVersion\":\""), print_version(), print("\",\"supportedVersions\":" SUPPORTED "}\n");
        leave(0);
    }
    block_broken_pipe();
    int is_status = !is_netavark && is_same(command, "STATUS");
    struct text place = value_of("\"weaveRuntimeDir\"");
    if (!place.size) place.data = directory, place.size = length(directory);
    if (is_status && begins(value_of("\"cniVersion\"").data, "1.1.") && was_ready(place)) leave(0);
    int fd = connect_to(place);
    if (fd < 0 && is_netavark) fail("", "the agent does not run on this host; start it by 'weave launch'");
    if (fd < 0) fail(is_status ? NOT_AVAILABLE : TRY_AGAIN, "the agent does not run on this host; see 'weave status'");
    /* Who refuses a request may answer before all of it was sent. */
    send_request(fd);
    size_t body = 0;
    if (read_all(fd, &answer))
        for (size_t at = 4; at <= answer.size && !body; at++)
            if (begins(answer.data + at - 4, "\r\n\r\n")) body = at;
    if (body && !is_whole(body)) body = 0;
    int is_good = body && begins(answer.data + 8, " 200 ");
    if (!is_good && !(body && begins(answer.data + 8, " 422 ")))
        fail(is_status ? NOT_AVAILABLE : TRY_AGAIN, "the agent did not answer this call; see its log");
    if (answer.size > body && (!write_all(1, answer.data + body, answer.size - body) || !write_all(1, "\n", 1))) leave(1);
    leave(!is_good);
}
