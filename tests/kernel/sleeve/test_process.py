"""Tests two userspace forwarding processes (sleeve) with real TAP devices: traffic, path reports and invalid input."""

from __future__ import annotations

import os
import random
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from core.events import PathDown, PathUp
from core.mesh.transports.transport_selection import PROBER
from datapath.sleeve.__main__ import AUTOGROUP, NICENESS
from datapath.sleeve.privileges import USER
from datapath.sleeve.spare_sockets import POOL_SIZE
from tests.kernel.datapath_world import sh
from tests.kernel.sleeve.traffic import ping, transfer
from tests.kernel.sleeve.worker_world import SECRET, TAP, UDP_PORT, SleeveHost, pair, tunnel

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="network namespaces need root")
MTU_ON_1500 = 1472 - 16 - 32 - 2 - 36
"""The UDP payload minus the header, authentication tag, length field, virtio-net and Ethernet headers, and tags."""


@pytest.fixture(params=[True, False], ids=["sealed", "plain"])
def hosts(request: pytest.FixtureRequest) -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair(is_sealed=request.param)
    yield created
    for host in created:
        host.remove()


@pytest.fixture
def encrypted() -> Iterator[tuple[SleeveHost, SleeveHost]]:
    created = pair()
    yield created
    for host in created:
        host.remove()


def test_both_ends_report_the_path_up_with_its_mtu(hosts: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = hosts
    for host in hosts:
        host.wait(lambda host=host: host.mtu() >= MTU_ON_1500)  # type: ignore[misc]  # binds the loop's host
    last = one.last()
    assert isinstance(last, PathUp)
    assert last.address == f"198.18.0.2:{UDP_PORT}"
    assert len(two.sleeve.tunnels()) == 1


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


def test_path_failure_and_recovery_are_reported_within_seconds(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    one.run(lambda: sh("nft", "add table ip deaf; add chain ip deaf in { type filter hook input priority 0; };"
                       f"add rule ip deaf in udp dport {UDP_PORT} drop"))  # fmt: skip
    one.wait(lambda: isinstance(one.last(), PathDown), 4)
    two.wait(lambda: isinstance(two.last(), PathDown), 4)
    time.sleep(1)
    one.run(lambda: sh("nft", "delete table ip deaf"))
    for host in encrypted:
        host.wait(host.is_up, 6)


def test_killed_sleeve_process_is_restarted_and_traffic_resumes(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, two = encrypted
    old_pid = one.sleeve.pid
    assert old_pid is not None
    os.kill(old_pid, signal.SIGKILL)
    one.wait(lambda: isinstance(one.last(PROBER), PathDown))
    assert one.sleeve.deaths == 1
    assert one.sleeve.tunnels() == ()
    desired = tunnel(2, "198.18.0.2", outbound=True, is_sealed=True)
    one.wait(lambda: _is_set(one, desired))
    assert one.sleeve.pid != old_pid
    one.wait(one.is_up)
    two.wait(two.is_up)
    one.wait(lambda: "3 received" in ping(one))


def _is_set(host: SleeveHost, desired: object) -> bool:
    try:
        host.run(lambda: host.sleeve.set_tunnel(desired, SECRET))  # type: ignore[arg-type]  # a tunnel
    except OSError:
        return False
    return True


def test_sleeve_process_has_no_secret_in_its_cmdline_and_dumps_no_core(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    pid, directory = encrypted[0].sleeve.pid, str(encrypted[0].directory)
    argv = Path(f"/proc/{pid}/cmdline").read_text().split("\0")
    assert argv[1:] == ["-P", "-m", "datapath.sleeve", TAP, "", "6783", directory, ""]
    assert "Max core file size        0                    0" in Path(f"/proc/{pid}/limits").read_text()


def test_sleeve_process_is_unprivileged_and_gets_sockets_from_the_agent(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    one, _ = encrypted
    lines = Path(f"/proc/{one.sleeve.pid}/status").read_text().splitlines()
    status = {name: values for name, *values in map(str.split, lines)}
    assert status["Uid:"] == status["Gid:"] == [str(USER)] * 4
    assert (status["Groups:"], status["NoNewPrivs:"]) == ([], ["1"])
    assert int(status["CapPrm:"][0], 16) in (0, 1 << 39), "old kernels need CAP_BPF for reading counters"
    for number in range(10, 10 + 3 * POOL_SIZE):
        wanted = tunnel(number, f"198.18.0.{number}", outbound=True, is_sealed=True)
        one.sleeve.set_tunnel(replace(wanted, session=f"{number:02x}" * 8), bytes([number]) * 32)
    one.wait(lambda: len(one.sh("ss", "-Hun").stdout.splitlines()) == 1 + 3 * POOL_SIZE, 60)
    assert "uid:" not in one.sh("ss", "-Huane").stdout, "all are root's, so no other user can share their port"
    assert "3 received" in ping(one)


def test_cpu_priority_is_raised_for_the_sleeve_process_but_not_the_agent(
    encrypted: tuple[SleeveHost, SleeveHost],
) -> None:
    pid = encrypted[0].sleeve.pid
    assert pid is not None
    assert os.getpriority(os.PRIO_PROCESS, pid) == NICENESS
    assert os.getpriority(os.PRIO_PROCESS, 0) > NICENESS
    assert os.getsid(pid) == pid
    if AUTOGROUP.exists():
        assert Path(f"/proc/{pid}/autogroup").read_text().split()[-1] == str(NICENESS)


def test_removed_tunnel_carries_no_traffic(encrypted: tuple[SleeveHost, SleeveHost]) -> None:
    one, _ = encrypted
    assert one.sleeve.remove_tunnel(one.sleeve.tunnels()[0].peer)
    assert not one.sleeve.remove_tunnel(tunnel(2, "", outbound=True, is_sealed=True).peer)
    assert " 0 received" in ping(one)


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
