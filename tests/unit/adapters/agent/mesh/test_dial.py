"""Tests dialling a hostname with several addresses: which one is used, when, and the error if all fail."""

import asyncio
import contextlib
import socket
import threading
from collections.abc import Iterator

import pytest

from adapters.agent.mesh import dial as module
from adapters.agent.mesh.dial import call
from core.events import DialStage

IPV4, IPV6 = "127.0.0.1", "::1"
TIMEOUT_S = 10


@pytest.fixture(autouse=True)
def dual_stack_resolver(monkeypatch: pytest.MonkeyPatch) -> None:
    """Resolve every name to both loopback addresses, with IPv6 first as resolvers order them."""

    def resolve(_: object, port: int, *__: object, **___: object) -> list[object]:
        addresses = ((socket.AF_INET6, (IPV6, port, 0, 0)), (socket.AF_INET, (IPV4, port)))
        return [(family, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", address) for family, address in addresses]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


@contextlib.contextmanager
def listening(port: int, *hosts: str) -> Iterator[int]:
    """Listen on the given addresses, all on the same port."""
    with contextlib.ExitStack() as stack:
        for host in hosts:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            sock = stack.enter_context(socket.create_server((host, port), family=family))
            port = sock.getsockname()[1]
        yield port


def dialled_address(port: int) -> str:
    """Dial the dual-stack name and return the address that accepted the connection."""

    async def test() -> str:
        with await asyncio.wait_for(call("both", port), TIMEOUT_S) as sock:
            return str(sock.getpeername()[0])

    return asyncio.run(test())


def test_ipv4_is_preferred_if_both_families_accept() -> None:
    with listening(0, IPV4, IPV6) as port:
        assert dialled_address(port) == IPV4


def test_dial_falls_back_to_ipv6_if_ipv4_is_refused() -> None:
    with listening(0, IPV6) as port:
        assert dialled_address(port) == IPV6


@contextlib.contextmanager
def silent_port() -> Iterator[int]:
    """Yield a port of `IPV4` that drops SYNs. One connection fills the backlog, because the socket never accepts."""
    with socket.socket() as full, contextlib.ExitStack() as stack:
        full.bind((IPV4, 0))
        full.listen(0)
        for _ in range(2):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(full.getsockname())
        yield full.getsockname()[1]


def resolve_to(monkeypatch: pytest.MonkeyPatch, *hosts: str, delay_s: float = 0.0) -> None:
    def resolve(_: object, port: int, *__: object, **___: object) -> list[object]:
        threading.Event().wait(delay_s)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (host, port)) for host in hosts]

    monkeypatch.setattr(socket, "getaddrinfo", resolve)


def test_ipv6_is_used_if_ipv4_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HEAD_START_S", 0.05)
    with silent_port() as port, listening(port, IPV6):
        assert dialled_address(port) == IPV6


def test_second_address_is_used_while_the_first_is_silent_and_each_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HEAD_START_S", 0.05)
    monkeypatch.setattr(module, "DIAL_TIMEOUT_S", 2 * TIMEOUT_S)
    resolve_to(monkeypatch, IPV4, "127.0.0.2")
    stages: list[DialStage] = []
    with silent_port() as port, listening(port, "127.0.0.2"):
        sock = asyncio.run(asyncio.wait_for(call("two", port, stages.append), TIMEOUT_S))
        with sock:
            assert sock.getpeername()[0] == "127.0.0.2"
    assert stages == [DialStage.LOOKUP, DialStage.CONNECT, DialStage.CONNECT]


def test_slow_lookup_has_its_own_timeout_and_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "LOOKUP_TIMEOUT_S", 0.01)
    resolve_to(monkeypatch, IPV4, delay_s=0.3)
    with pytest.raises(socket.gaierror, match="no response within"):
        dialled_address(1)


def test_dial_times_out_if_one_family_is_silent_and_the_other_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HEAD_START_S", 0.01)
    monkeypatch.setattr(module, "DIAL_TIMEOUT_S", 0.1)
    with silent_port() as port, pytest.raises(TimeoutError):
        asyncio.run(call("both", port))


def test_dial_error_includes_the_cause_for_both_families() -> None:
    with listening(0, IPV4) as port:
        pass
    with pytest.raises(OSError, match="connection refused over IPv4, connection refused over IPv6"):
        dialled_address(port)


def test_source_address_of_the_route_is_tried_before_the_listen_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HEAD_START_S", TIMEOUT_S)
    resolve_to(monkeypatch, IPV4)
    with listening(0, IPV4) as port, asyncio.run(call("one", port, listen_address="127.0.0.2")) as sock:
        assert sock.getsockname()[0] == IPV4
