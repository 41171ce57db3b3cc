"""Tries to pass unencrypted VXLAN to a host that has loaded `esp4_offload`: `offload_in_guest.py DIRECTORY`.

With that module, GRO decrypts and coalesces packets before the overlay firewall and the IPsec policy see them, and it
does not compare their IPsec state. An unencrypted TCP segment that joined a decrypted one would pass both. It cannot,
because the kernel coalesces decrypted packets in a queue of their own (`gro_cells` in net/xfrm/xfrm_input.c).

The script writes its observations to DIRECTORY/seen.json, which `test_esp_offload.py` checks.
"""

import array
import fcntl
import itertools
import json
import os
import socket
import struct
import sys
import time
from pathlib import Path

from tests.kernel.datapath_world import Host, sh
from tests.kernel.ipsec.esp_in_guest import TARGET, FirewallStub, World, log, objects_for_epoch
from tests.kernel.ipsec.wire import ETHERNET, IPV4, Sniffer
from tests.support import guest_modules
from tests.support.feature_probes import nftables_can_match_ipsec

SOURCE = "10.32.0.1"
PAYLOADS = (b"1st." * 25, b"2nd." * 25)
"""Those of two consecutive TCP segments."""
SEGMENT_FRAME_SIZE = 200
"""Only the frames with these segments are larger."""
SIOCETHTOOL, ETHTOOL_STSO, ETHTOOL_SGRO = 0x8946, 0x1F, 0x2C
BATCH_S = 0.5
"""The receiver polls its link at this interval, like a NIC that moderates its interrupts."""
ATTEMPTS = 3
"""A poll may fall between the two segments."""
MTU, MTU_MIN = 1500, 68
PLAIN, ESP = "plain", "esp"
Pair = list[bytes]
"""The frames that carry the two segments between the hosts."""


class Link:
    """Records frames that A sends to B, and sends them later.

    All frames are sent through one packet socket. GRO would tell them from the kernel's own by their flow hash, which
    a NIC may compute from the addresses alone, or not at all.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._raw = world.a.containers[0].run(lambda: socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_RAW))
        self._sock = world.a.run(lambda: socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
        self._sock.bind(("to2", 0))

    def record(self) -> list[Pair]:
        """Return one pair for each attempt. B does not receive them, because they exceed its MTU."""
        self._world.b.sh("ip", "link", "set", "to1", "mtu", str(MTU_MIN))
        sniffer = Sniffer(self._world.a, "to2")
        for _ in range(ATTEMPTS):
            for index in range(len(PAYLOADS)):
                self._raw.sendto(_segment(index), (TARGET[0], 0))
        frames = [frame.data for frame in sniffer.stop().frames if len(frame.data) > SEGMENT_FRAME_SIZE]
        self._world.b.sh("ip", "link", "set", "to1", "mtu", str(MTU))
        assert len(frames) == 2 * ATTEMPTS, f"{len(frames)} frames were recorded"
        return [frames[start : start + 2] for start in range(0, len(frames), 2)]

    def observe(self, firsts: list[Pair], seconds: list[Pair]) -> dict[str, object]:
        """Send the segments. Return whether B coalesces them before its firewall, and which reach its container."""
        link, container = Sniffer(self._world.b, "to1"), Sniffer(self._world.b.containers[0], "ethwe")
        for first, second in zip(firsts, seconds, strict=True):
            # This packet starts the receiver's timer, so that the next ones wait for the same poll.
            self._world.send_sock.sendto(b"", TARGET)
            for ident, frame in enumerate((first[0], second[1]), 1):
                self._sock.send(_with_ip_id(frame, ident))
            time.sleep(2 * BATCH_S)
        self._world.arrives()
        link.stop()
        container.stop()
        return {"coalesced": link.has(b"".join(PAYLOADS)), "arrived": [container.has(payload) for payload in PAYLOADS]}

    def container_esp_arrives(self) -> bool:
        """Return whether a packet of the containers' own IPsec crosses the overlay."""
        container = Sniffer(self._world.b.containers[0], "ethwe")
        self._raw.sendto(_packet(socket.IPPROTO_ESP, 1, PAYLOADS[0]), (TARGET[0], 0))
        time.sleep(2 * BATCH_S)
        self._world.arrives()
        return container.stop().has(PAYLOADS[0])


def main() -> None:
    has_firewall = nftables_can_match_ipsec()
    if not has_firewall:
        FirewallStub()
    world = World()
    assert world.arrives()
    link = Link(world)
    _receive_in_batches(world)
    plain = link.record()
    results: dict[str, object] = {"unencrypted": link.observe(plain, plain)}
    log(f"kernel {os.uname().release}, firewall {has_firewall}: {results}")
    for host, _ in world.hosts:
        world.reconcile(host, *objects_for_epoch(world, host, 0))
    without_module = link.container_esp_arrives()
    guest_modules.load(guest_modules.paths_in(os.environ["weave_modules"]), "esp4_offload", {})  # noqa: SIM112
    for first, second in itertools.product((ESP, PLAIN), repeat=2):
        frames = {ESP: link.record(), PLAIN: plain}
        results[f"{first} {second}"] = link.observe(frames[first], frames[second])
        log(f"{first} {second}: {results[f'{first} {second}']}")
    results["container ESP"] = {"without": without_module, "with": link.container_esp_arrives()}
    log(f"container ESP: {results['container ESP']}")
    Path(sys.argv[1], "seen.json").write_text(json.dumps(results, indent=1))


def _with_ip_id(frame: bytes, ident: int) -> bytes:
    """GRO requires consecutive IDs. ESP does not authenticate the IP header."""
    header = bytearray(frame[ETHERNET : ETHERNET + IPV4])
    header[4:6], header[10:12] = ident.to_bytes(2, "big"), bytes(2)
    header[10:12] = _checksum(header)
    return frame[:ETHERNET] + header + frame[ETHERNET + IPV4 :]


def _receive_in_batches(world: World) -> None:
    # A veth device coalesces only if its peer has no TSO.
    _set_feature(world.a, "to2", ETHTOOL_STSO, is_on=False)
    _set_feature(world.b, "to1", ETHTOOL_SGRO, is_on=True)
    for name, value in (("gro_flush_timeout", int(BATCH_S * 1e9)), ("napi_defer_hard_irqs", 1)):
        sh("ip", "netns", "exec", world.b.name, "sh", "-c", f"echo {value} >/sys/class/net/to1/{name}")


def _set_feature(host: Host, device: str, command: int, *, is_on: bool) -> None:
    value = array.array("I", (command, is_on))
    with host.run(socket.socket) as sock:
        fcntl.ioctl(sock, SIOCETHTOOL, struct.pack("16sP16x", device.encode(), value.buffer_info()[0]))


def _segment(index: int) -> bytes:
    ack_flag, payload = 0x10, PAYLOADS[index]
    tcp = struct.pack("!HHIIBBHHH", 7001, TARGET[1], index * len(payload), 1, 5 << 4, ack_flag, 1024, 0, 0) + payload
    pseudo_header = _addresses() + struct.pack("!HH", socket.IPPROTO_TCP, len(tcp))
    return _packet(socket.IPPROTO_TCP, index + 1, tcp[:16] + _checksum(pseudo_header + tcp) + tcp[18:])


def _packet(protocol: int, ident: int, body: bytes) -> bytes:
    """Return an IPv4 packet with the DF flag. The kernel fills in its checksum."""
    return struct.pack("!BBHHHBBH", 0x45, 0, IPV4 + len(body), ident, 0x4000, 64, protocol, 0) + _addresses() + body


def _addresses() -> bytes:
    return socket.inet_aton(SOURCE) + socket.inet_aton(TARGET[0])


def _checksum(data: bytes) -> bytes:
    return (-int.from_bytes(data, "big") % 0xFFFF).to_bytes(2, "big")


main()
