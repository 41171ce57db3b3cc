"""Tests the rules of `bpf/port_clash.h` packet by packet, including those that need time to pass or a full table."""

import contextlib
import socket
import struct
from collections.abc import Iterator

import pytest

from datapath.bpf import syscall
from datapath.bpf.connection_maps import DATAGRAMS, FLOW, FLOWS, OPEN
from tests.kernel.bpf.scripted_client import (
    CLASHES,
    CLIENT,
    MACS,
    MOVED_TCP,
    SERVER,
    SERVER_PORT,
    TRANSLATED_TCP,
    ScriptedClient,
)
from tests.kernel.bpf.small_connection_maps import CAPACITY, small_connection_maps
from tests.support.marks import NEEDS_PRIVILEGES

pytestmark = NEEDS_PRIVILEGES


@pytest.fixture(scope="module")
def shared_client() -> Iterator[ScriptedClient]:
    with small_connection_maps(), contextlib.ExitStack() as stack:
        yield ScriptedClient(stack)


@pytest.fixture
def client(shared_client: ScriptedClient) -> ScriptedClient:
    shared_client.forget_connections()
    return shared_client


@pytest.mark.parametrize("script", CLASHES)
def test_clash(client: ScriptedClient, script: str) -> None:
    assert client.play(script) == CLASHES[script]


def test_new_port_is_odd_and_high_and_is_replaced_if_an_unknown_connection_has_it(client: ScriptedClient) -> None:
    ports = []
    for script in (f"{TRANSLATED_TCP} dS", "dS", "<A dS"):
        client.play(script)
        ports.append(client.wire_port)
    assert ports[0] == ports[1] != ports[2]
    assert all(port % 2 and port > 32_768 for port in ports)


def test_destination_that_is_not_known_to_have_our_programs_is_left_to_the_bridge(client: ScriptedClient) -> None:
    syscall.map_delete(client.maps["macs"], MACS[SERVER] + bytes(2))
    assert [client.play(script) for script in ("tU dU", "<U", "tU")] == ["kept", "directly", "kept"]


def test_each_connection_and_each_move_is_counted_once(client: ScriptedClient) -> None:
    programs, moved_before = client.programs, client.programs.moved_ports()
    client.play(f"{MOVED_TCP} dA dA")
    assert (programs.translated_connections(), programs.established_connections()) == (1, 2)
    assert programs.moved_ports() == moved_before + 1


def test_map_of_direct_datagrams_shrinks_with_that_of_flows(client: ScriptedClient) -> None:
    assert syscall.map_shape(client.maps[DATAGRAMS])[3] == CAPACITY // 4


def test_packet_is_dropped_and_counted_if_no_port_is_free(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("datapath.bpf.flow_capacity.of_this_host", lambda full_capacity: full_capacity)
    ends = b"".join(bytes(10) + b"\xff\xff" + socket.inet_aton(address) for address in (CLIENT, SERVER))
    ports = (struct.pack("!HH", port, SERVER_PORT) for port in range(32_769, 65_536, 2))
    taken = [(ends + pair + struct.pack("<I", socket.IPPROTO_TCP), FLOW.pack(0, 0, 0, OPEN, OPEN)) for pair in ports]
    with contextlib.ExitStack() as stack:
        client = ScriptedClient(stack)
        syscall.map_update_all(client.maps[FLOWS], taken)
        assert client.play(f"{TRANSLATED_TCP} dS") == "dropped"
        assert (client.programs.drops()["no_free_port"], client.programs.moved_ports()) == (1, 0)
