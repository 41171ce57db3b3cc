"""Runs the eBPF policy programs on single crafted packets, without interfaces, to cover rare edge cases."""

import struct
from collections.abc import Iterator

import pytest

from core.kernel.policy_objects import NO_SET
from datapath.bpf import syscall
from datapath.bpf.policy_maps import PortPolicy
from datapath.bpf.programs import Programs
from datapath.netlink import interfaces
from tests.kernel.bpf.single_packets import (
    DENY_ALL,
    DROPPED,
    LOOPBACK,
    MACS,
    MORE_FRAGMENTS,
    OTHER,
    OWN,
    PASSES,
    TCP,
    UDP,
    run,
)
from tests.support.marks import NEEDS_PRIVILEGES

ICMP = 1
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


@pytest.mark.parametrize(
    "rest",
    [
        pytest.param((UDP, 100, bytes(8)), id="fragment that overtakes the first"),
        pytest.param((ICMP, 0, b"\x03\x04" + bytes(6) + b"\x45" + bytes(27)), id="ICMP error of an unknown connection"),
    ],
)
def test_packet_without_a_connection_is_dropped_only_in_a_restricted_direction(
    programs: Programs, rest: tuple[int, int, bytes]
) -> None:
    assert run(programs, "from_container", OWN, OTHER, rest) == PASSES
    assert run(programs, "to_container", OTHER, OWN, rest) == DROPPED


def test_later_fragments_of_a_denied_multicast_datagram_are_dropped(programs: Programs) -> None:
    group, first = "239.255.0.1", (UDP, MORE_FRAGMENTS, struct.pack("!HHHH", 999, 7400, 4000, 0))
    assert run(programs, "to_container", OTHER, group, first) == DROPPED
    assert run(programs, "to_container", OTHER, group, (UDP, 100, bytes(8))) == DROPPED


def test_server_cannot_revive_a_denied_connection_that_predates_the_policy(programs: Programs) -> None:
    def ack(source_port: int, port: int) -> tuple[int, int, bytes]:
        return TCP, 0, struct.pack("!HH8xBB6x", source_port, port, 0x50, 0x10)

    for server_port in (5432, 40_000):
        assert run(programs, "from_container", OWN, OTHER, ack(server_port, 50_000)) == DROPPED
        assert run(programs, "to_container", OTHER, OWN, ack(50_000, server_port)) == DROPPED


@pytest.mark.parametrize(("protocol", "verdict"), [(UDP, PASSES), (TCP, DROPPED)])
def test_datagram_of_the_other_end_opens_a_connection_that_is_no_longer_allowed(
    programs: Programs, protocol: int, verdict: int
) -> None:
    def packet(source_port: int, port: int) -> tuple[int, int, bytes]:
        return protocol, 0, struct.pack("!HH8xBB6x", source_port, port, 0x50, 0x10)

    programs.policy.set_port(LOOPBACK, PortPolicy(NO_SET, DENY_ALL, (OWN,)))
    assert run(programs, "to_container", OTHER, OWN, packet(6000, 5000)) == PASSES
    programs.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, DENY_ALL, (OWN,)))
    assert run(programs, "from_container", OWN, OTHER, packet(5000, 6000)) == DROPPED
    programs.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, NO_SET, (OWN,)))
    assert run(programs, "to_container", OTHER, OWN, packet(6000, 5000)) == DROPPED
    assert run(programs, "from_container", OWN, OTHER, packet(5000, 6000)) == verdict
    assert run(programs, "to_container", OTHER, OWN, packet(6000, 5000)) == verdict


def test_multicast_icmp_error_does_not_reach_an_isolated_container(programs: Programs) -> None:
    error = (ICMP, 0, b"\x03\x04" + bytes(6) + b"\x45" + bytes(27))
    assert run(programs, "to_container", OTHER, "239.255.0.1", error) == DROPPED
    programs.policy.set_port(LOOPBACK, PortPolicy(NO_SET, DENY_ALL, (OWN,)))
    assert run(programs, "to_container", OTHER, "239.255.0.1", error) == PASSES


def test_forwarded_udp_replies_do_not_keep_their_connection_alive(programs: Programs) -> None:
    client, flows = "192.168.9.9", programs._maps["flows"]
    programs.policy.set_port(LOOPBACK, PortPolicy(DENY_ALL, NO_SET, (OWN,), may_forward=True))
    assert run(programs, "from_container", client, OTHER, (UDP, 0, struct.pack("!HHHH", 999, 53, 8, 0))) == PASSES
    key = syscall.map_next_key(flows, None, FLOW_KEY_SIZE)
    verdicts = []
    for _ in range(2):
        # A connection expires after 180 idle seconds.
        initiator, last_used, passed, zero = FLOW.unpack(syscall.map_lookup(flows, key, FLOW.size))
        syscall.map_update(flows, key, FLOW.pack(initiator, (last_used - 100) % 2**32, passed, zero))
        reply = (UDP, 0, struct.pack("!HHHH", 53, 999, 8, 0))
        verdicts.append(run(programs, "to_container", OTHER, client, reply, macs=MACS[6:] + MACS[:6]))
    assert verdicts == [PASSES, DROPPED]
