"""Tests TCP packets that a receiving NIC has coalesced (GRO), with devices that check what a veth pair would ignore."""

import contextlib
import errno
import fcntl
import os
import select
import struct
import threading
from collections.abc import Iterator

import pytest

from core.kernel.objects import Tap
from tests.kernel.bpf.bulk_traffic import SEGMENTATION, send_bulk, set_features
from tests.kernel.datapath_world import MTU, PORT, Host, line_of_three, sh, snmp_counter
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES
TUNSETIFF, TUNSETOFFLOAD, TUNSETVNETHDRSZ = 0x400454CA, 0x400454D0, 0x400454D8
TAP_WITH_VIRTIO_HEADER, TUNNEL_OFFLOAD, TUNNEL_HEADER_SIZE = 0x5002, 0x187, 24
"""Arguments of these requests. Source: linux/if_tun.h, linux/virtio_net.h."""
PACKET_SIZE_MAX = 70_000


@pytest.fixture
def line() -> Iterator[tuple[Host, Host, Host]]:
    """Hosts A–B–C, which bypass the VXLAN device. B receives packets of the MTU from A, and coalesces them."""
    hosts = a, b, _ = line_of_three(is_mixed=False)
    for host in hosts:
        host.create(Tap("weave-sleeve", MTU, PORT - 1))
    set_features(a, "to2", *SEGMENTATION, "tx-checksum-ip-generic", is_on=False)
    set_features(b, "to1", "rx-gro", is_on=True)
    yield hosts
    for host in hosts:
        host.remove()


class VirtioLink:
    """Two TAP devices with virtio's tunnel offload. The kernel checks each packet's offsets as a hypervisor does."""

    def __init__(self, *ends: tuple[Host, str]) -> None:
        self._taps = [host.run(lambda name=name: self._open(name)) for host, name in ends]
        self._wake, self._stop = os.pipe()
        self.rejected = 0
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self) -> None:
        os.close(self._stop)
        self._thread.join()
        for fd in (*self._taps, self._wake):
            os.close(fd)

    @staticmethod
    def _open(name: str) -> int:
        fd = os.open("/dev/net/tun", os.O_RDWR)
        fcntl.ioctl(fd, TUNSETIFF, struct.pack("16sH22x", name.encode(), TAP_WITH_VIRTIO_HEADER))
        fcntl.ioctl(fd, TUNSETVNETHDRSZ, struct.pack("i", TUNNEL_HEADER_SIZE))
        try:
            fcntl.ioctl(fd, TUNSETOFFLOAD, TUNNEL_OFFLOAD)
        except OSError:
            os.close(fd)
            pytest.skip("virtio's tunnel offload needs Linux 6.17")
        return fd

    def _run(self) -> None:
        while self._wake not in (ready := select.select([*self._taps, self._wake], [], [])[0]):
            for fd in ready:
                try:
                    os.write(sum(self._taps) - fd, os.read(fd, PACKET_SIZE_MAX))
                except OSError as error:
                    # The other error is that a device is still down.
                    self.rejected += error.errno == errno.EINVAL


def start(line: tuple[Host, ...], target: str) -> None:
    """Let the drivers find the paths that can bypass the VXLAN device."""
    assert line[0].containers[0].sh("ping", "-c1", "-w30", target).returncode == 0
    for host in line:
        host.observe()


def test_relayed_packets_have_the_offsets_that_a_hypervisor_needs(line: tuple[Host, Host, Host]) -> None:
    a, b, c = line
    sh("ip", "-n", b.name, "link", "del", "to3")
    with contextlib.closing(VirtioLink((b, "to3"), (c, "to2"))) as link:
        for host, device, address in ((b, "to3", "198.18.2.1/30"), (c, "to2", "198.18.2.2/30")):
            sh("ip", "-n", host.name, "addr", "add", address, "dev", device)
            sh("ip", "-n", host.name, "link", "set", device, "up")
        start(line, "10.32.0.3")
        send_bulk(a.containers[0], c.containers[0], "10.32.0.3")
    assert link.rejected == 0


@pytest.mark.parametrize("receiver", [1, 2], ids=["neighbour", "behind a relay"])
def test_packets_that_are_coalesced_into_a_list_keep_their_checksum(line: tuple[Host, ...], receiver: int) -> None:
    """Such a packet has the checksum of its first segment, and is valid only while it is marked as verified."""
    set_features(line[1], "to1", "rx-gro-list", is_on=True)
    sink, target = line[receiver].containers[0], f"10.32.0.{receiver + 1}"
    start(line, target)
    send_bulk(line[0].containers[0], sink, target)
    assert snmp_counter(sink, "Tcp", "InCsumErrors") == 0
