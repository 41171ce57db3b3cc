"""Tests that frames have complete checksums once the offload is off, as Weave Net's capture needs."""

import socket
import struct

from datapath.devices import checksum_offload
from datapath.sleeve.frame import IPV4, checksum
from tests.kernel.new_namespace import in_new_namespace, run
from tests.support.marks import NEEDS_PRIVILEGES
from tests.support.timeouts import TIMEOUT_S
from tests.support.waiting import eventually

pytestmark = NEEDS_PRIVILEGES


def sends_complete_checksums() -> bool:
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as capture, socket.socket(type=socket.SOCK_DGRAM) as udp:
        capture.bind(("peer0", IPV4))
        capture.settimeout(TIMEOUT_S)
        udp.bind(("", 9))
        udp.sendto(b"data", ("192.0.2.2", 9))
        packet = capture.recv(100)
    pseudo_header = packet[12:20] + struct.pack("!HH", socket.IPPROTO_UDP, len(packet) - 20)
    return checksum(pseudo_header + packet[20:]) == 0


@in_new_namespace
def test_captured_packet_has_a_valid_checksum_only_without_the_offload() -> None:
    run("ip address add 192.0.2.1/24 dev eth0")
    run("ip neighbour add 192.0.2.2 lladdr 02:00:00:00:00:02 dev eth0")
    run("ip link set peer0 address 02:00:00:00:00:02")
    eventually(lambda: "state UP" in run("ip link show eth0"), "the carrier")
    assert not sends_complete_checksums()
    checksum_offload.disable("eth0")
    assert sends_complete_checksums()
