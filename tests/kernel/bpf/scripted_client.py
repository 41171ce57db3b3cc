"""Plays scripts of single packets between two containers of one host, and reports what the eBPF programs did to them.

The containers have no IP addresses, so their kernels never answer. A "translated" packet is merely routed by the host,
which the programs cannot tell from DNAT.
"""

import contextlib
import socket
import struct

from core.kernel.nat_objects import BridgeAddress
from datapath.bpf import connection_maps, syscall
from datapath.bpf.connection_maps import DATAGRAMS, ESTABLISHED, FLOW, FLOWS, KEY
from tests.kernel.datapath_world import Host, Namespace, devices, endpoint, ip
from tests.kernel.sleeve_world import checksum, sniff

CLIENT, SERVER = "10.32.0.1", "10.32.0.2"
CLIENT_PORT, SERVER_PORT = 40_000, 7000
MACS = {CLIENT: bytes.fromhex("020000000201"), SERVER: bytes.fromhex("020000000202")}
HOST_MAC = bytes.fromhex("020000000101")
FLAGS = {"F": 1, "S": 2, "R": 4, "A": 16}
IPV4, SOURCE_AT, PORTS_AT = 0x0800, 26, 34
LAST = b"the last"
"""The payload of a later fragment, which changes no map. It takes the longest way, so all earlier frames precede it."""
TIMES = ((FLOWS, FLOW.size, 4), (ESTABLISHED, FLOW.size, 4), (DATAGRAMS, 4, 0))
"""The maps whose values contain a time, with the size of a value and the offset of that time."""

TRANSLATED_TCP, MOVED_TCP = "tS <SA tA", "tS <SA tA dS <SA dA"
CLASHES = {
    # A translated connection holds the tuple.
    "tS dS": "moved",
    "tS dA": "kept",
    "tS tS": "kept",
    "tS <SA dA": "moved",
    "tS tA dA": "moved",
    "tS +40 dS": "kept",
    "tS <RA dS": "kept",
    f"{TRANSLATED_TCP} dS": "moved",
    f"{TRANSLATED_TCP} +100000 dS": "moved",
    f"{TRANSLATED_TCP} <A": "by the stack",
    f"{TRANSLATED_TCP} tFA <FA tA dS": "kept",
    f"{TRANSLATED_TCP} tR tS dS": "moved",
    f"{TRANSLATED_TCP} <R tS dS": "moved",
    # A moved connection holds it.
    f"{TRANSLATED_TCP} dS DS": "moved",
    f"{TRANSLATED_TCP} dS DA": "kept",
    f"{TRANSLATED_TCP} dS TS": "moved",
    f"{MOVED_TCP} DS": "moved",
    f"{MOVED_TCP} DA": "moved",
    f"{MOVED_TCP} TS": "moved",
    # A direct connection holds it.
    "dS <SA dA tS": "kept",
    "tS <A": "by the stack and directly",
    "tS <A tR": "moved",
    "tS <A tR tS": "moved",
    "tS <FA tS": "moved",
    "tS <A dA": "kept",
    "tS <A dR tS": "kept",
    "tS <A dFA <FA dA tS": "kept",
    f"{TRANSLATED_TCP} tR dS <SA tA": "moved",
    f"{TRANSLATED_TCP} tR dS <SA": "directly",
    # A move lasts as long as its connection.
    f"{TRANSLATED_TCP} dS <SA": "directly",
    "tS <A tS <SA": "by the stack",
    f"{MOVED_TCP} tR +100000 dA": "moved",
    f"{MOVED_TCP} tR dS": "moved",
    f"{MOVED_TCP} tR dA <R dS": "kept",
    f"{MOVED_TCP} tR dR dS dA": "kept",
    # UDP.
    "tU dU": "moved",
    "dU tU": "moved",
    "tU +22 dU": "moved",
    "dU +22 tU": "moved",
    "tU +35 dU": "kept",
    "dU +35 tU": "kept",
    "dU +18 dU +18 tU": "moved",
    "tU +18 <U +18 dU": "moved",
    "tU +35 dU <U": "directly",
    "tU +35 dU tU": "moved",
    "tU dU <U": "directly",
    "dU tU <U": "by the stack",
    "tU dU tU": "kept",
    "tU <U ^U": "by the stack",
    "tU ^U dU": "kept",
    "dU <U ^U": "from another port",
    "dU tU +100 tU": "moved",
    "dU tU +100 <U +100 tU": "moved",
    "dU tU +130 tU": "kept",
}
"""What happens to the last packet of each script; see `ScriptedClient.play`."""


class ScriptedClient:
    """A host that has translated a connection before, with a client that uses one source port, and a server."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.host = Host(1)
        stack.callback(self.host.remove)
        self.host.create(*devices(1), BridgeAddress("weave", "10.32.0.9/12"))
        assert self.host.sh("sysctl", "-qw", "net.ipv4.ip_forward=1").returncode == 0
        self._sockets = {}
        for number, address in enumerate(MACS, 1):
            self.host.containers.append(container := Namespace())
            veth, _, link_up, _ = endpoint(container, number, address)
            self.host.create(veth, link_up)
            ip(self.host, f"neighbour add {address} lladdr {MACS[address].hex(':')} dev weave")
            self._sockets[address] = stack.enter_context(sniff(container, "ethwe", IPV4))
            self._sockets[address].settimeout(20)
        self.programs = self.host.driver._programs
        self.maps = self.programs._maps
        self.wire_port = CLIENT_PORT
        """The source port that the server has seen last."""
        self.play("tU <U")
        self.forget_connections()

    def play(self, script: str) -> str:
        """Return what happens to the last packet of a script, whose words are packets or pauses.

        A packet is `d` for direct or `t` for translated; `D` and `T` are sent from the port that the server saw last.
        The server answers the last packet with `<`, or with `^` through a service. TCP flags follow, or `U` for UDP.
        `+30` lets 30 seconds pass.
        """
        result = ""
        for kind, *rest in script.split():
            if kind == "+":
                self._age(int("".join(rest)))
            elif kind in "<^":
                result = self._answer(rest, MACS[CLIENT] if kind == "<" else HOST_MAC)
            else:
                port = CLIENT_PORT if kind.islower() else self.wire_port
                result = self._send(rest, MACS[SERVER] if kind in "dD" else HOST_MAC, port)
        return result

    def forget_connections(self) -> None:
        for name, _, _ in TIMES:
            while (key := syscall.map_next_key(self.maps[name], None, KEY.size)) is not None:
                syscall.map_delete(self.maps[name], key)

    def _send(self, flags: list[str], mac: bytes, port: int) -> str:
        frames = self._exchange(CLIENT, SERVER, mac, _segment(port, SERVER_PORT, flags))
        if not frames:
            return "dropped"
        (frame,) = frames
        self.wire_port = int.from_bytes(frame[PORTS_AT : PORTS_AT + 2])
        return "kept" if self.wire_port == port else "moved"

    def _answer(self, flags: list[str], mac: bytes) -> str:
        frames = self._exchange(SERVER, CLIENT, mac, _segment(SERVER_PORT, self.wire_port, flags))
        if any(int.from_bytes(frame[PORTS_AT + 2 : PORTS_AT + 4]) != CLIENT_PORT for frame in frames):
            return "for another port"
        if any(int.from_bytes(frame[PORTS_AT : PORTS_AT + 2]) != SERVER_PORT for frame in frames):
            return "from another port"
        return " and ".join(sorted("by the stack" if frame[6:12] == HOST_MAC else "directly" for frame in frames))

    def _exchange(self, source: str, target: str, mac: bytes, content: tuple[int, bytes]) -> list[bytes]:
        """Send a packet, and return the frames that its target receives."""
        self._sockets[source].send(_frame(mac, source, target, content))
        self._sockets[source].send(_frame(HOST_MAC, source, target, (socket.IPPROTO_UDP, LAST), offset=1))
        frames = []
        while LAST not in (frame := self._sockets[target].recv(200)):
            frames.append(frame)
        return [frame for frame in frames if frame[SOURCE_AT : SOURCE_AT + 4] == socket.inet_aton(source)]

    def _age(self, seconds: int) -> None:
        units = seconds * 10**9 >> connection_maps.SECONDS_SHIFT
        for name, size, at in TIMES:
            for key, value in tuple(self.programs._items(name, KEY.size, size)):
                seen = (int.from_bytes(value[at : at + 4], "little") - units) % 2**32
                syscall.map_update(self.maps[name], key, value[:at] + seen.to_bytes(4, "little") + value[at + 4 :])


def _segment(source_port: int, port: int, flags: list[str]) -> tuple[int, bytes]:
    """Return a protocol and its header."""
    header = struct.pack("!HH8xBB6x", source_port, port, 0x50, sum(FLAGS.get(flag, 0) for flag in flags))
    return socket.IPPROTO_UDP if "U" in flags else socket.IPPROTO_TCP, header


def _frame(mac: bytes, source: str, target: str, content: tuple[int, bytes], offset: int = 0) -> bytes:
    protocol, payload = content
    start = struct.pack("!BBHHHBB", 0x45, 0, 20 + len(payload), 0, offset, 64, protocol)
    addresses = socket.inet_aton(source) + socket.inet_aton(target)
    return mac + MACS[source] + IPV4.to_bytes(2) + start + checksum(start + addresses) + addresses + payload
