"""Measures how long an exposed host's programs take to resolve a container, beside a lookup in a container.

    python -m bench.host_lookup    # as root

The host boots systemd and systemd-resolved in namespaces of its own. Both clients call `getaddrinfo` of glibc.

With version 0.18.0, on the machine of `docs/reference/figures.md`, a lookup through systemd-resolved took 0.33 ms,
against 0.11 ms in a container. For A and AAAA together, it took 0.48 ms against 0.14 ms.
"""

import statistics
import sys
import tempfile
from pathlib import Path

from bench.size import sized
from tests.support.resolved_host import ResolvedHost

ROUNDS, LOOKUPS = sized(9, smallest=1), sized(500, smallest=10)
SETUP = """
weave launch; weave expose
ip netns add web; weave attach web; weave dns-add web -h web.weave.local
echo nameserver 169.254.53.53 >/run/container-resolv.conf
"""
IN_CONTAINER = (
    *("unshare", "--mount", "nsenter", "--net=/run/netns/web", "sh", "-ec"),
    *('mount --bind /run/container-resolv.conf /etc/resolv.conf; exec "$@"', "sh"),
)
CLIENT = f"""
import socket, statistics, sys, time
times_s = []
for _ in range({LOOKUPS}):
    start_s = time.perf_counter()
    socket.getaddrinfo("web.weave.local", 80, int(sys.argv[1]), socket.SOCK_STREAM)
    times_s.append(time.perf_counter() - start_s)
print(1000 * statistics.median(times_s))
"""
FAMILIES = {"A": "2", "A and AAAA": "0"}


def main() -> None:
    """Print the medians. The two clients take turns, so that other load affects both."""
    with tempfile.TemporaryDirectory() as directory:
        host = ResolvedHost(Path(directory, "laptop"))
        try:
            host.boot()
            host("sh", "-ec", SETUP)
            for title, family in FAMILIES.items():
                client = (sys.executable, "-c", CLIENT, family)
                rounds = [(float(host(*client)), float(host(*IN_CONTAINER, *client))) for _ in range(ROUNDS)]
                on_host_ms, inside_ms = map(statistics.median, zip(*rounds, strict=True))
                print(f"{title}: {on_host_ms:.2f} ms on the host, {inside_ms:.2f} ms in a container")
        finally:
            host.crash()


if __name__ == "__main__":
    main()
