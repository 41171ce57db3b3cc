/* The CNI and netavark plugin `weave-net`: forwards each invocation to the agent, and prints the agent's response.
 *
 * A runtime runs it for every operation, with the configuration on standard input. CNI also sets `CNI_…` variables.
 * Netavark, Podman's network backend, passes arguments instead: a subcommand and the path of a network namespace. The
 * plugin sends all of this to the agent's control socket as one HTTP request (see ../request.py), and prints the body
 * of the response. It exits with 0 if the HTTP status is 200. The agent makes all decisions, so upgrading the agent
 * does not require a new binary.
 *
 * The socket is in the configuration's `weaveRuntimeDir`, or else in WEAVE_RUNTIME_DIR, or else in /var/run/weave.
 *
 * The plugin handles VERSION and `info` itself, because runtimes use them before an agent is running. If it cannot
 * connect to the socket, it retries for CONNECT_TIMEOUT_S seconds, which is longer than an agent upgrade takes. It then
 * reports an error, for CNI with code 11 (try again later), or 50 (not available) for STATUS. A missing response is
 * also error 11: the agent exited while it was handling the request.
 *
 * STATUS succeeds without the agent once the agent has created `cni.ready` next to its socket. An error would make a
 * Kubernetes node NotReady and evict its pods, although their traffic does not depend on the agent.
 *
 * The binary is static and uses no libc. Source: CNI specification 1.1.0; netavark's plugin-API.md.
 */
#include <asm/unistd.h>
#include <stddef.h>

#define INPUT_MAX (240 * 1024) /* bytes: the agent accepts 256 KiB */
#define RESPONSE_MAX (64 * 1024)
#define VARIABLES_MAX (12 * 1024)
#define CONNECT_TIMEOUT_S 10
#define PAUSE_NS 50000000 /* between connection attempts */
#define TRY_AGAIN "11"
#define NOT_AVAILABLE "50"
#define BAD_VARIABLE "4"
#define BAD_INPUT "5"
#define SUPPORTED "[\"0.1.0\",\"0.2.0\",\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\"]"
#define NETAVARK_INFO "{\"version\":\"1.0.0\",\"api_version\":\"1.0.0\"}\n"
#define ROOTLESS "_CONTAINERS_USERNS_CONFIGURED=done" /* set by rootless Podman */
#define AF_UNIX 1
#define SOCK_STREAM 1
#define AT_FDCWD (-100)
#define CLOEXEC 02000000

#if defined(__x86_64__)
static long syscall4(long n, long a, long b, long c, long d) {
    register long r10 __asm__("r10") = d;
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(n), "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
    return result;
}
__asm__(".globl _start\n_start:\n xor %ebp,%ebp\n mov %rsp,%rdi\n and $-16,%rsp\n call begin\n");
#elif defined(__aarch64__)
static long syscall4(long n, long a, long b, long c, long d) {
    register long x8 __asm__("x8") = n, x0 __asm__("x0") = a, x1 __asm__("x1") = b, x2 __asm__("x2") = c,
                  x3 __asm__("x3") = d;
    __asm__ volatile("svc 0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
}
__asm__(".globl _start\n_start:\n mov x29,#0\n mov x30,#0\n mov x0,sp\n bl begin\n");
#else
#error "add the system call convention of this architecture"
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

/* A buffer with a fixed capacity. */
struct text {
    char *data;
    size_t size, max;
};
static char variables_data[VARIABLES_MAX], input_data[INPUT_MAX], response_data[RESPONSE_MAX];
static struct text variables = {variables_data, 0, VARIABLES_MAX}, input = {input_data, 0, INPUT_MAX},
                   response = {response_data, 0, RESPONSE_MAX};

static int is_netavark; /* otherwise CNI */

static size_t length(const char *text) {
    size_t size = 0;
    while (text[size]) size++;
    return size;
}

static int starts_with(const char *text, const char *with) {
    while (*with && *text == *with) text++, with++;
    return !*with;
}

static int equals(const char *one, const char *other) {
    return starts_with(one, other) && length(one) == length(other);
}

/* Append to a buffer; return whether the data fitted. */
static int add(struct text *to, const char *data, size_t size) {
    if (size > to->max - to->size) return 0;
    memcpy(to->data + to->size, data, size);
    to->size += size;
    return 1;
}

static void exit_with(int status) {
    for (;;) syscall4(__NR_exit_group, status, 0, 0, 0);
}

static int write_all(int fd, const char *data, size_t size) {
    while (size) {
        long done = syscall4(__NR_write, fd, (long)data, (long)size, 0);
        if (done == -4 /* EINTR */) continue;
        if (done <= 0) return 0;
        data += done, size -= (size_t)done;
    }
    return 1;
}

static void print(const char *text) { write_all(1, text, length(text)); }

/* Read until EOF; return whether everything was read and fitted into the buffer. */
static int read_all(int fd, struct text *to) {
    for (;;) {
        char more;
        int is_full = to->size == to->max;
        char *target = is_full ? &more : to->data + to->size;
        long done = syscall4(__NR_read, fd, (long)target, is_full ? 1 : (long)(to->max - to->size), 0);
        if (done == -4 /* EINTR */) continue;
        if (done == 0) return 1;
        if (done < 0 || is_full) return 0;
        to->size += (size_t)done;
    }
}

/* Return the string value of a quoted key in the configuration; empty if it is missing or contains escapes. For CNI the
 * key is in the outermost object, and for netavark in the network's options. */
static struct text value_of(const char *key) {
    struct text value = {"", 0, 0};
    int depth = 0;
    for (size_t at = 0; at < input.size; at++) {
        char c = input.data[at];
        if (c == '{' || c == '[') depth++;
        if (c == '}' || c == ']') depth--;
        if (c != '"') continue;
        int is_key = (depth == 1 || is_netavark) && input.size - at > length(key) && starts_with(input.data + at, key);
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

/* A response uses the CNI version of its request. */
static void print_version(void) {
    struct text version = value_of("\"cniVersion\"");
    if (version.size)
        write_all(1, version.data, version.size);
    else
        print("1.0.0");
}

static void fail(const char *code, const char *message) {
    if (is_netavark) {
        print("{\"error\":\"weave: "), print(message), print("\"}\n");
        exit_with(1);
    }
    print("{\"cniVersion\":\""), print_version(), print("\",\"code\":"), print(code);
    print(",\"msg\":\"weave: "), print(message), print("\"}\n");
    exit_with(1);
}

/* Connect to the agent; return -1 if that fails for CONNECT_TIMEOUT_S. */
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
        fail(BAD_VARIABLE, "weaveRuntimeDir or WEAVE_RUNTIME_DIR is too long for a Unix socket path");
    memcpy(address.path, directory.data, directory.size);
    memcpy(address.path + directory.size, name, sizeof name);
    for (long left = CONNECT_TIMEOUT_S * (1000000000L / PAUSE_NS); left >= 0; left--) {
        long fd = syscall4(__NR_socket, AF_UNIX, SOCK_STREAM | CLOEXEC, 0, 0);
        if (fd < 0) return -1;
        if (!syscall4(__NR_connect, fd, (long)&address, sizeof address, 0)) return (int)fd;
        syscall4(__NR_close, fd, 0, 0, 0);
        if (left) syscall4(__NR_nanosleep, (long)&pause, 0, 0, 0);
    }
    return -1;
}

/* Return whether this host's network has been ready at any time since boot. */
static int was_ready(struct text directory) {
    static const char name[] = "/cni.ready";
    char data[128];
    struct text path = {data, 0, sizeof data};
    return add(&path, directory.data, directory.size) && add(&path, name, sizeof name) &&
           !syscall4(__NR_faccessat, AT_FDCWD, (long)data, 0 /* F_OK */, 0);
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

/* Return whether the body matches its Content-Length, if any. An agent that dies leaves a truncated response. */
static int is_complete(size_t body) {
    static const char name[] = "\ncontent-length:";
    for (size_t at = 0; at + sizeof name <= body; at++) {
        size_t same = 0, size = 0;
        for (; name[same]; same++) {
            char c = response.data[at + same];
            if ((c >= 'A' && c <= 'Z' ? c + ('a' - 'A') : c) != name[same]) break;
        }
        if (name[same]) continue;
        for (at += same; response.data[at] == ' '; at++) {}
        for (; response.data[at] >= '0' && response.data[at] <= '9'; at++)
            size = size * 10 + (size_t)(response.data[at] - '0');
        return size == response.size - body;
    }
    return 1;
}

/* If the agent exits early, SIGPIPE must not kill this program before it has printed an error. */
static void block_broken_pipe(void) {
    unsigned long mask = 1UL << (13 - 1);
    syscall4(__NR_rt_sigprocmask, 0 /* SIG_BLOCK */, (long)&mask, 0, sizeof mask);
}

/* Add a line to the variables that are sent to the agent with the configuration. */
static void add_variable(const char *name, const char *value) {
    if (!add(&variables, name, length(name)) || !add(&variables, value, length(value)) || !add(&variables, "\n", 1))
        fail(BAD_VARIABLE, "the CNI_* environment variables are too long");
}

void begin(long *stack) {
    char **args = (char **)(stack + 1), **environment = args + stack[0] + 1;
    char *directory = "/var/run/weave";
    const char *command = "";
    int is_rootless = 0;
    is_netavark = stack[0] > 1;
    for (; *environment; environment++) {
        char *item = *environment;
        if (starts_with(item, "WEAVE_RUNTIME_DIR=") && item[18]) directory = item + 18;
        if (equals(item, ROOTLESS)) is_rootless = 1;
        if (is_netavark || !starts_with(item, "CNI_")) continue;
        if (starts_with(item, "CNI_COMMAND=")) command = item + 12;
        add_variable(item, "");
    }
    if (is_netavark) {
        command = args[1];
        if (equals(command, "info")) {
            print(NETAVARK_INFO);
            exit_with(0);
        }
        if (!equals(command, "create") && !equals(command, "setup") && !equals(command, "teardown"))
            fail("", "unknown subcommand; expected create, setup, teardown or info. This plugin is run by Podman");
        if (is_rootless)
            fail("", "rootless Podman cannot use this network; run Podman as root, or see 'weave help attach'");
        add_variable("COMMAND=", command);
        add_variable("NETNS=", stack[0] > 2 ? args[2] : "");
    }
    if (!*command) fail(BAD_VARIABLE, "CNI_COMMAND is missing; this plugin is run by container runtimes");
    if (!read_all(0, &input))
        fail(BAD_INPUT, "cannot read the configuration from standard input, or it exceeds 240 KiB");
    if (!is_netavark && equals(command, "VERSION")) {
        print("{\"cniVersion\":\""), print_version(), print("\",\"supportedVersions\":" SUPPORTED "}\n");
        exit_with(0);
    }
    block_broken_pipe();
    int is_status = !is_netavark && equals(command, "STATUS");
    struct text runtime_directory = value_of("\"weaveRuntimeDir\"");
    if (!runtime_directory.size) runtime_directory.data = directory, runtime_directory.size = length(directory);
    if (is_status && starts_with(value_of("\"cniVersion\"").data, "1.1.") && was_ready(runtime_directory)) exit_with(0);
    int fd = connect_to(runtime_directory);
    if (fd < 0 && is_netavark)
        fail("", "the agent is not running on this host; 'weave doctor' shows how to start it");
    if (fd < 0)
        fail(is_status ? NOT_AVAILABLE : TRY_AGAIN, "the agent is not running on this host; see 'weave status'");
    /* The agent may reject a request before all of it has been sent, so a write error is ignored. */
    send_request(fd);
    size_t body = 0;
    if (read_all(fd, &response))
        for (size_t at = 4; at <= response.size && !body; at++)
            if (starts_with(response.data + at - 4, "\r\n\r\n")) body = at;
    if (body && !is_complete(body)) body = 0;
    int is_success = body && starts_with(response.data + 8, " 200 ");
    if (!is_success && !(body && starts_with(response.data + 8, " 422 ")))
        fail(is_status ? NOT_AVAILABLE : TRY_AGAIN, "the agent did not respond to this request; see its log");
    if (response.size > body && (!write_all(1, response.data + body, response.size - body) || !write_all(1, "\n", 1)))
        exit_with(1);
    exit_with(!is_success);
}
