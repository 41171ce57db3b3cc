"""A lab of two hosts whose router delays and drops packets in userspace, because not every kernel has netem."""

import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from adapters.tools.lab.hosts import Lab
from tests.kernel.agents.transport_lab import lab_text, running_lab
from tests.support.labs import HostTable, consensus

FORWARDER = """
import collections, fcntl, os, random, select, struct, sys, time
delay_s, loss = map(float, sys.argv[1:])
tun = os.open("/dev/net/tun", os.O_RDWR)
fcntl.ioctl(tun, 0x400454CA, struct.pack("16sH", b"impaired", 0x1001))  # TUNSETIFF, IFF_TUN | IFF_NO_PI
queue = collections.deque()
while True:
    if select.select([tun], [], [], max(0, queue[0][0] - time.monotonic()) if queue else None)[0]:
        packet = os.read(tun, 65536)
        if random.random() >= loss:
            queue.append((time.monotonic() + delay_s, packet))
    while queue and queue[0][0] <= time.monotonic():
        os.write(tun, queue.popleft()[1])
"""
ROUTER = (
    "ip tuntap add impaired mode tun && ip link set impaired up",
    "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.impaired.rp_filter=0",
    "ip route add default dev impaired table 7 && ip rule add iif to-A table 7 && ip rule add iif to-B table 7",
)


@contextmanager
def impaired_pair(*launch: str, delay_s: float, loss: float) -> Iterator[Lab]:
    """Run the hosts A and B, with the containers A.a and B.b. The delay and the loss apply in each direction."""
    hosts: dict[str, HostTable] = {
        "A": {"peers": [], "launch": ["198.18.0.6"], "setup": ["ip route add default via 198.18.0.2"]},
        "R": {"launch": False, "setup": ROUTER},
        "B": {"peers": [], "setup": ["ip route add default via 198.18.0.5"]},
    }
    with running_lab(lab_text(hosts, *consensus(2), *launch, populated="")) as lab:
        forwarder = lab.start("R", sys.executable, "-c", FORWARDER, str(delay_s), str(loss))
        try:
            for host in "AB":
                lab.add_container(host, host.lower())
                lab.attach(host, host.lower())
            yield lab
        finally:
            forwarder.kill()
            forwarder.wait()


def metric(lab: Lab, host: str, name: str) -> float | None:
    """Return the only series of a metric; None if it has none."""
    text = lab.run(host, "curl", "--silent", "http://127.0.0.1:6782/metrics").stdout
    match = re.search(rf"^{name}{{.*}} (\S+)$", text, re.MULTILINE)
    return float(match[1]) if match else None


def ping_figures(ping: subprocess.CompletedProcess[str]) -> tuple[float, float]:
    """Return the average round-trip time in seconds, and the loss from 0 to 1."""
    match = re.search(r"([\d.]+)% packet loss.*= [\d.]+/([\d.]+)/", ping.stdout, re.DOTALL)
    assert match, ping.stdout + ping.stderr
    return float(match[2]) / 1000, float(match[1]) / 100
