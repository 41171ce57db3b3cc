"""Tests that two sleeve workers with real TAP devices carry frames of all sizes, and drop invalid input."""

import random
import socket
import time
from pathlib import Path

from tests.kernel.datapath_world import sh
from tests.kernel.sleeve.traffic import ping, transfer
from tests.kernel.sleeve.worker_world import MTU_ON_1500, TAP, UDP_PORT, SleeveHost
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


def test_small_full_mtu_and_fragmented_packets_cross_the_tunnel(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    one.wait(lambda: one.mtu() >= MTU_ON_1500)
    for size in ("8", "56", "1348", "10000"):
        assert "3 received" in ping(one, "-s", size), size
        assert "3 received" in ping(two, "-s", size), size


def test_tcp_super_frames_arrive_intact_with_bounded_memory(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    for host in hosts:
        host.wait(lambda host=host: host.mtu() >= MTU_ON_1500)  # type: ignore[misc]  # binds the loop's host
    assert transfer(one, two, 64 << 20)
    assert transfer(two, one, 16 << 20)
    for host in hosts:
        rss = [line for line in Path(f"/proc/{host.sleeve.pid}/status").read_text().splitlines() if "VmRSS" in line]
        assert int(rss[0].split()[1]) < 40_960, rss


def test_large_frames_cross_an_mtu_black_hole(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    one.wait(lambda: one.mtu() >= MTU_ON_1500)
    for host in encrypted:
        host.run(lambda: sh("nft", "add table ip hole; add chain ip hole in { type filter hook input priority 0; };"
                            "add rule ip hole in iifname wire meta length > 700 drop"))  # fmt: skip
        # Send datagrams singly, as on a physical link. Otherwise the rule would drop whole GSO batches.
        host.ip("link", "set", "wire", "gso_max_segs", "1")
    for host in encrypted:
        host.wait(lambda host=host: 500 < host.mtu() <= 672 - 86, 15)  # type: ignore[misc]  # binds the loop's host
    assert "3 received" in ping(one, "-s", "10000", "-Mdont")
    assert transfer(one, two, 1 << 20)


def test_oversized_packet_with_df_gets_icmp_fragmentation_needed(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    one.wait(lambda: one.mtu() >= MTU_ON_1500)
    for name in (TAP, "outer", "inner"):
        one.ip("link", "set", name, "mtu", "1900")
    assert one.run(lambda: _capture_icmp_error(one)) == ("3/4", MTU_ON_1500)


def _capture_icmp_error(host: SleeveHost) -> tuple[str, int]:
    sniffer = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3))
    sniffer.bind((TAP, 0))
    sniffer.settimeout(5)
    assert "mtu = 1386" in host.sh("ping", "-c2", "-W1", "-Mdo", "-s", "1600", "10.9.0.2").stdout
    while True:
        data, address = sniffer.recvfrom(4096)
        # The kernel has stripped the outermost tag. Two more follow, then the IPv4 and ICMP headers.
        if address[2] != socket.PACKET_OUTGOING and data[20:22] == b"\x08\x00" and data[22 + 9] == 1 and data[42] == 3:
            assert int.from_bytes(data[14:16], "big") & 0xFFF == 2
            assert int.from_bytes(data[18:20], "big") & 0xFFF == 5
            sniffer.close()
            return f"{data[42]}/{data[43]}", int.from_bytes(data[48:50], "big")


def test_tunnel_follows_a_neighbours_address_change(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    one.ip("addr", "add", "198.18.0.77/24", "dev", "wire")
    one.ip("addr", "del", "198.18.0.1/24", "dev", "wire")
    one.ip("addr", "replace", "198.18.0.77/24", "dev", "wire")
    two.wait(lambda: two.is_up() and getattr(two.last(), "address", "") == f"198.18.0.77:{UDP_PORT}", 20)
    one.wait(one.is_up, 15)
    assert "3 received" in ping(one)


def test_twenty_thousand_random_datagrams_are_dropped_and_counted(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    rng = random.Random(1)
    sniffer = two.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(3)))
    sniffer.bind((TAP, 0))

    def flood() -> None:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
            for number in range(20_000):
                sock.sendto(rng.randbytes(rng.randint(0, 200)), ("198.18.0.2", UDP_PORT))
                if number % 200 == 0:
                    time.sleep(0.01)

    one.run(flood)
    assert "3 received" in ping(one)
    assert two.is_up()
    sniffer.setblocking(False)
    received = 0
    while True:
        try:
            _, address = sniffer.recvfrom(4096)
        except BlockingIOError:
            break
        received += address[2] != socket.PACKET_OUTGOING
    assert received <= 20, "only the pings and IPv6 autoconfiguration may arrive"
    two.wait(lambda: sum(two.sleeve.counters.values()) >= 15_000)
