"""Plays one case with glibc as the client, and prints as JSON how many addresses each lookup has found.

setsid --wait unshare --net --mount python -m tests.kernel.dns.lookups CASE PATH DIRECTORY
"""

import asyncio
import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path

from adapters.shared.dns.control import WithSockets, packed
from adapters.shared.dns.relay import TCP_FORWARDERS
from adapters.shared.dns.sockets import enlarge_buffers, open_sockets
from core.dns.queriers import RelayClient
from tests.kernel.dns.cases import CASES, Case
from tests.kernel.dns.scripted_server import serve
from tests.unit.adapters.dns_server.server import Server, host_answers, running

PATHS = ("glibc", "server", "relay")
SERVER, RELAY = "127.0.1.1", "127.0.1.2"
NICENESS = -15
"""A scripted server counts as silent after 1.5 s, so other tests must not take its CPU during a burst."""
AUTOGROUP = Path("/proc/self/autogroup")


def main(case: Case, path: str, directory: Path) -> None:
    _raise_priority()
    subprocess.run(("ip", "link", "set", "lo", "up"), check=True)
    addresses = [f"127.0.2.{number + 1}" for number in range(len(case.servers))]
    loop = asyncio.new_event_loop()
    for address, script in zip(addresses, case.servers, strict=True):
        loop.run_until_complete(serve(address, script))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    with _resolv_conf(path, addresses, directory) as text:
        for name, content in (("resolv.conf", text), ("nsswitch.conf", "hosts: dns\n")):
            (directory / name).write_text(content)
            subprocess.run(("mount", "--bind", directory / name, f"/etc/{name}"), check=True)
        results = _look_up_together(case.rounds[0])
        for names in case.rounds[1:]:
            time.sleep(case.pause_s)
            results += _look_up_together(names)
    print(json.dumps(results))


def _raise_priority() -> None:
    """With autogroup scheduling, a process's nice value counts only within its session, and each agent has its own."""
    os.nice(NICENESS)
    if AUTOGROUP.exists() and os.getsid(0) == os.getpid():
        AUTOGROUP.write_text(str(NICENESS))


@contextmanager
def _resolv_conf(path: str, addresses: Sequence[str], directory: Path) -> Iterator[str]:
    """Run what is between the client and the servers, and yield the client's `resolv.conf`."""
    upstreams = "".join(f"nameserver {address}\n" for address in addresses)
    if path == "glibc":
        yield f"{upstreams}search .\noptions timeout:3\n"
        return
    (directory / "upstreams").write_text(upstreams)
    with running(str(directory / "upstreams"), host=SERVER, port=53) as server:
        _open_relay(server, addresses)
        server.serve(host_answers("web.weave.local.", ["10.32.0.1"]), is_full_sync=True)
        server.wait_for("web.weave.local.")
        yield f"nameserver {RELAY if path == 'relay' else SERVER}\nsearch .\n"


def _open_relay(server: Server, addresses: Sequence[str]) -> None:
    kinds = (socket.SOCK_DGRAM, socket.SOCK_DGRAM, *[socket.SOCK_STREAM] * TCP_FORWARDERS)
    owner, udp, *tcp = (socket.socket(type=kind | socket.SOCK_NONBLOCK) for kind in kinds)
    enlarge_buffers(udp)
    sockets = (owner, *open_sockets((RELAY, 53)), udp, *tcp)
    WithSockets(packed(["relay", "app", len(sockets), addresses, False]), sockets).send(server.control)
    server.control.sendall(packed(["client", "app", asdict(RelayClient())]))


def _look_up_together(names: Sequence[str]) -> list[int]:
    barrier = threading.Barrier(len(names))

    def look_up(name: str) -> int:
        barrier.wait()
        try:
            return len(socket.getaddrinfo(name.encode(), None, type=socket.SOCK_STREAM))
        except socket.gaierror:
            return 0

    with ThreadPoolExecutor(len(names)) as pool:
        return list(pool.map(look_up, names))


if __name__ == "__main__":
    main(CASES[sys.argv[1]], sys.argv[2], Path(sys.argv[3]))
