"""Runs the eBPF policy programs on single crafted packets, without interfaces, to cover rare edge cases."""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Iterator

import pytest

from core.kernel.policy_objects import NO_SET, SetId
from datapath.bpf import syscall
from datapath.bpf.policy_maps import PortPolicy
from datapath.bpf.programs import Programs
from datapath.netlink import interfaces
from tests.support.marks import NEEDS_PRIVILEGES

PROG_TEST_RUN = 10
RUN = struct.Struct("<IIIIQQ")
"""The first fields of `attr.test`: program, return value, and the sizes and addresses of the input and output."""
PASSES, DROPPED = 0, 2
LOOPBACK = 1
"""The interface index that a test packet appears to be on."""
OWN, OTHER = "10.32.0.2", "10.32.0.9"
DENY_ALL = SetId(7)
"""A policy set without rules, which denies all traffic."""
TCP, UDP = 6, 17
MORE_FRAGMENTS = 0x2000
FLOW_KEY_SIZE, FLOW = 40, struct.Struct("<IIII")
"""`struct flow_key`, and `struct flow`, whose second field is when the connection was last used."""
pytestmark = NEEDS_PRIVILEGES


@pytest.fixture
def programs(monkeypatch: pytest.MonkeyPatch) -> Iterator[Programs]:
    """The eBPF programs, with a container whose policy denies all ingress."""
    # Force new maps, even if an agent runs on this machine.
    monkeypatch.setattr(interfaces, "interfaces", tuple)
    loaded = Programs(None)
    loaded.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, NO_SET, (OWN,)))
    yield loaded
    loaded.close()


def run(programs: Programs, name: str, source: str, target: str, rest: tuple[int, int, bytes]) -> int:
    """Return a program's verdict on an IPv4 packet. `rest` is its protocol, fragment field and payload."""
    protocol, fragment, payload = rest
    header = struct.pack("!BBHHHBBH", 0x45, 0, 20 + len(payload), 1, fragment, 64, protocol, 0)
    frame = bytes.fromhex("0200000000020200000000090800") + header + socket.inet_aton(source) + socket.inet_aton(target)
    data = ctypes.create_string_buffer(frame + payload, len(frame + payload))
    attr = RUN.pack(programs.fds[name], 0, len(data), 0, ctypes.addressof(data), 0)
    request = ctypes.create_string_buffer(attr.ljust(80, b"\0"), 80)
    syscall._call(PROG_TEST_RUN, request)
    result: int = RUN.unpack_from(request)[1]
    return result


def test_tiny_fragment_without_tcp_flags_is_dropped_by_ingress_policy(programs: Programs) -> None:
    ports_and_number = struct.pack("!HHI", 80, 8000, 1)
    assert run(programs, "to_container", OTHER, OWN, (TCP, MORE_FRAGMENTS, ports_and_number)) == DROPPED


def test_reply_passes_if_another_cpu_stamped_the_flow_a_second_later(programs: Programs) -> None:
    assert run(programs, "from_container", OWN, OTHER, (UDP, 0, struct.pack("!HHHH", 999, 53, 8, 0))) == PASSES
    flows = programs._maps["flows"]
    key = syscall.map_next_key(flows, None, FLOW_KEY_SIZE)
    assert key is not None
    initiator, last_used, passed, zero = FLOW.unpack(syscall.map_lookup(flows, key, FLOW.size) or b"")
    syscall.map_update(flows, key, FLOW.pack(initiator, last_used + 1, passed, zero))
    assert run(programs, "to_container", OTHER, OWN, (UDP, 0, struct.pack("!HHHH", 53, 999, 8, 0))) == PASSES
    assert run(programs, "to_container", OTHER, OWN, (UDP, 0, struct.pack("!HHHH", 53, 998, 8, 0))) == DROPPED
