"""Test hosts that each run the userspace forwarding process (sleeve) on a TAP device.

Two small eBPF programs replace the datapath. They only push and pop the tags, so that an ordinary IP stack, with its
offloads, sends and receives through the TAP device.
"""

import platform
import select
import shutil
import socket
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from adapters.agent.children.handover import ChildProcess, module_command, stop_processes
from core.events import PathDown, PathUp
from core.kernel.objects import Tunnel
from core.types import PeerName, ShortId
from datapath.sleeve.process import Sleeve
from tests.kernel.datapath_world import Namespace, sh

SLEEVE = module_command("datapath.sleeve")
TAP = "weave-sleeve"
UDP_PORT = 6783
SESSION = "0123456789abcdef"
SECRET = bytes(range(32))
MTU_ON_1500 = 1472 - 16 - 32 - 2 - 36
"""The UDP payload minus the header, authentication tag, length field, virtio-net and Ethernet headers, and tags."""
INNER_ID = 5
"""The source and destination short ID in the tags. The sleeve only copies them."""
PROGRAMS = """
#include <linux/bpf.h>
#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>
#define TPID bpf_htons(0x88a8)
SEC("push") int push_tags(struct __sk_buff *skb)
{
    if (bpf_skb_vlan_push(skb, TPID, ID) || bpf_skb_vlan_push(skb, TPID, ID) || bpf_skb_vlan_push(skb, TPID, VIA))
        return 2;
    return bpf_redirect(TAP, 0);
}
SEC("pop") int pop_tags(struct __sk_buff *skb)
{
    if (bpf_skb_vlan_pop(skb) || bpf_skb_vlan_pop(skb) || bpf_skb_vlan_pop(skb))
        return 2;
    return bpf_redirect(OUTER, 0);
}
char _license[] SEC("license") = "GPL";
"""


class SleeveHost(Namespace):
    """A namespace with a TAP device and a sleeve process."""

    def __init__(self, number: int, directory: Path | None = None) -> None:
        super().__init__()
        self.number = number
        self.directory = directory or Path(tempfile.mkdtemp())
        """The directory in which a new sleeve process finds the old one for the handover."""
        self.run(lambda: sh("ip", "tuntap", "add", TAP, "mode", "tap", "vnet_hdr"))
        self.run(lambda: sh("ip", "link", "set", TAP, "mtu", "1388", "up"))
        self.events: list[PathUp | PathDown] = []
        self.sleeve = Sleeve(ChildProcess(SLEEVE), self.directory)
        self.start()

    def start(self) -> None:
        self.run(lambda: self.sleeve.start(TAP, UDP_PORT))

    def stack(self, via: int, mtu: int = 1376) -> None:
        """Create an interface `inner` with the address 10.9.0.NUMBER, whose frames go to the neighbour `via`."""
        self.ip("link", "add", "inner", "type", "veth", "peer", "name", "outer")
        for name in ("inner", "outer"):
            self.ip("link", "set", name, "mtu", str(mtu), "up")
        self.ip("addr", "add", f"10.9.0.{self.number}/24", "dev", "inner")
        index = {name: self.run(lambda name=name: socket.if_nametoindex(name)) for name in (TAP, "outer")}  # type: ignore[misc]  # binds the loop's name
        with tempfile.TemporaryDirectory() as build_dir:
            source, built = f"{build_dir}/tags.c", f"{build_dir}/tags.o"
            Path(source).write_text(PROGRAMS)
            defines = (f"-DVIA={via}", f"-DID={INNER_ID}", f"-DTAP={index[TAP]}", f"-DOUTER={index['outer']}")
            headers = f"-I/usr/include/{platform.machine()}-linux-gnu"
            sh("clang", "-O2", "-target", "bpf", headers, *defines, "-c", source, "-o", built)
            for device, section in (("outer", "push"), (TAP, "pop")):
                for args in (
                    ("qdisc", "add", "dev", device, "clsact"),
                    ("filter", "add", "dev", device, "ingress", "bpf", "da", "obj", built, "sec", section),
                ):
                    result = self.sh("tc", *args)
                    assert result.returncode == 0, result.stderr

    def ip(self, *args: str) -> None:
        sh("ip", "-n", self.name, *args)

    def wait(self, condition: Callable[[], bool], seconds: float = 8.0) -> None:
        """Read events until a condition holds."""
        deadline = time.monotonic() + seconds
        while not condition():
            assert time.monotonic() < deadline, f"{self.number}: {self.events[-8:]} {self.sleeve.counters}"
            if select.select([self.sleeve], [], [], 0.05)[0]:
                # Read inside the namespace, because reading restarts a dead sleeve process there.
                self.events.extend(self.run(self.sleeve.read))

    def wait_for(self, seconds: float) -> None:
        """Read events for a while."""
        deadline = time.monotonic() + seconds
        self.wait(lambda: time.monotonic() > deadline, seconds + 5)

    def last(self, transport: str = "sleeve") -> PathUp | PathDown | None:
        matching = [event for event in self.events if event.transport == transport]
        return matching[-1] if matching else None

    def is_up(self, transport: str = "sleeve") -> bool:
        return isinstance(self.last(transport), PathUp)

    def mtu(self) -> int:
        last = self.last()
        return last.mtu if isinstance(last, PathUp) else 0

    def replace_agent(self) -> None:
        """Stop the agent and start a new one."""
        self.run(self.sleeve.close)
        self.replace_agent_after_close()

    def replace_agent_after_close(self) -> None:
        """Start a new agent."""
        self.sleeve = Sleeve(ChildProcess(SLEEVE), self.directory)
        self.start()

    def remove(self) -> None:
        self.sleeve.is_final = True
        self.run(self.sleeve.close)
        # An earlier agent's sleeve process keeps running if its successor was stopped before it took over.
        stop_processes(self.directory)
        shutil.rmtree(self.directory)
        super().remove()


def tunnel(
    number: int, address: str, *, outbound: bool, is_sealed: bool, tries_fastdp: bool = False, stream_port: int = 0
) -> Tunnel:
    """Return a tunnel to a host."""
    return Tunnel(
        PeerName(f"02:00:00:00:00:{number:02x}"),
        SESSION,
        outbound,
        ShortId(number),
        address,
        UDP_PORT,
        is_sealed,
        tries_fastdp,
        1376,
        stream_port,
    )


def wire(one: SleeveHost, other: SleeveHost) -> None:
    """Connect two hosts with the veth pair `wire`, at 198.18.0.1 and 198.18.0.2."""
    sh("ip", "link", "add", "wire", "netns", one.name, "type", "veth", "peer", "name", "wire", "netns", other.name)
    for host in (one, other):
        host.ip("addr", "add", f"198.18.0.{host.number}/24", "dev", "wire")
        host.ip("link", "set", "wire", "up")


def pair(*, is_sealed: bool = True, mtu: int = 1376, directory: Path | None = None) -> tuple[SleeveHost, SleeveHost]:
    """Return two hosts with a tunnel that the first has dialled. `directory` is the first host's handover directory."""
    one, two = SleeveHost(1, directory), SleeveHost(2)
    try:
        join(one, two, is_sealed=is_sealed, mtu=mtu)
    except BaseException:
        one.remove()
        two.remove()
        raise
    return one, two


def join(one: SleeveHost, two: SleeveHost, *, is_sealed: bool, mtu: int) -> None:
    """Create the tunnel between two hosts, and wait until it is up."""
    wire(one, two)
    one.stack(2, mtu)
    two.stack(1, mtu)
    one.sleeve.set_tunnel(tunnel(2, "198.18.0.2", outbound=True, is_sealed=is_sealed), SECRET)
    two.sleeve.set_tunnel(tunnel(1, "198.18.0.1", outbound=False, is_sealed=is_sealed), SECRET)
    for host in (one, two):
        host.wait(host.is_up)
