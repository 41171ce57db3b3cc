"""A test network for DNS: two real agents with their DNS servers, and third-party resolvers that query them."""

import subprocess
from pathlib import Path

from adapters.tools.lab.hosts import Lab
from core.defaults import DNS_SERVER
from tests.support.labs import lab_file
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually_contains

SERVERS = {"A": "10.47.255.1", "B": "10.47.255.2"}
"""The bridges' addresses, far from those that are allocated to containers."""
MANY = tuple(f"10.46.0.{number}" for number in range(1, 51))
MUSL_CLIENT = r"""
#include <netdb.h>
#include <stdio.h>
#include <arpa/inet.h>
int main(int count, char **words) {
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    int code = getaddrinfo(words[1], 0, &hints, &found);
    if (code) { puts(gai_strerror(code)); return 1; }
    for (; found; found = found->ai_next) {
        char text[64];
        void *address = found->ai_family == AF_INET ? (void *)&((struct sockaddr_in *)found->ai_addr)->sin_addr
                                                    : (void *)&((struct sockaddr_in6 *)found->ai_addr)->sin6_addr;
        puts(inet_ntop(found->ai_family, address, text, sizeof text));
    }
    return 0;
}
"""

EXTERNAL_ADDRESSES = tuple(f"192.0.2.{number}" for number in range(1, 41))
UNRESPONSIVE, RESPONSIVE = "127.0.0.99", "fe80::53%lo"
UPSTREAM = f"""
import socket
servers = []
for family, place in ((socket.AF_INET, ({UNRESPONSIVE!r}, 53)), (socket.AF_INET6, ("fe80::53", 53, 0, 1))):
    servers.append(socket.socket(family, socket.SOCK_DGRAM))
    servers[-1].bind(place)
print("serves", flush=True)
while True:
    query, source = servers[1].recvfrom(4096)
    end = query.index(0, 12) + 5
    addresses = {EXTERNAL_ADDRESSES!r} if query[end - 4 : end] == b"\\0\\1\\0\\1" else ()
    records = b"".join(b"\\xc0\\x0c\\0\\1\\0\\1\\0\\0\\0\\x3c\\0\\4" + socket.inet_aton(one) for one in addresses)
    head = query[:2] + b"\\x81\\x80\\0\\1" + len(addresses).to_bytes(2) + b"\\0\\0\\0\\0"
    servers[1].sendto(head + query[12:end] + records, source)
"""
"""Two upstream servers: one never responds, and one has no TCP and returns 40 addresses, ignoring the size limit."""


def lab_text(name: str, resolv_conf: str) -> str:
    """Return a lab file: two linked hosts with a container on each."""
    return lab_file(name, "AB", launch=("--resolv-conf", resolv_conf), attached=("A.a1", "B.b1"))


def assign_bridge_addresses(lab: Lab) -> None:
    """Assign addresses to the bridges, and wait until the DNS servers listen on them."""
    for host, address in SERVERS.items():
        assert lab.run(host, "ip", "addr", "add", f"{address}/12", "dev", "weave").returncode == 0
    for host, address in SERVERS.items():
        eventually_contains(lambda host=host: weave(lab, host, "dns-args"), f"--dns={address} ")


def weave(lab: Lab, host: str, *args: str) -> str:
    """Return the stdout and stderr of a `weave` command."""
    result = lab.run(host, "weave", *args, timeout_s=TIMEOUT_S)
    return result.stdout + result.stderr


def dig(lab: Lab, location: str, *args: str) -> list[str]:
    """Return the addresses that `dig` prints, in a host or container, sorted."""
    server = SERVERS.get(location, DNS_SERVER)
    result = lab.run(location, "dig", f"@{server}", "+short", "+tries=1", "+time=2", *args, timeout_s=TIMEOUT_S)
    return sorted(result.stdout.split())


class Resolvers:
    """Runs resolver programs in containers, each with a private `resolv.conf`."""

    def __init__(self, lab: Lab, directory: Path) -> None:
        self._lab = lab
        self._directory = directory
        (directory / "nsswitch.conf").write_text("hosts: files dns\n")
        (directory / "client.c").write_text(MUSL_CLIENT)
        self.musl = str(directory / "client")
        subprocess.run(("musl-gcc", "-static", "-o", self.musl, str(directory / "client.c")), check=True)

    def run(self, location: str, *args: str, options: str = "", server: str = DNS_SERVER) -> str:
        """Run a program with `server` as its first nameserver, and return its output."""
        conf = self._directory / "resolv.conf"
        conf.write_text(f"nameserver {server}\nsearch weave.local\n{options}\n")
        mounts = " && ".join(
            f"mount --bind {self._directory}/{name} /etc/{name}" for name in ("resolv.conf", "nsswitch.conf")
        )
        script = f'{mounts} && exec "$@"'
        result = self._lab.run(location, "unshare", "--mount", "sh", "-c", script, "sh", *args, timeout_s=TIMEOUT_S)
        return result.stdout + result.stderr
