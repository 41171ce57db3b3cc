"""Tests dialling a dual-stack hostname: which address is used, when, and the error if both fail."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator

import pytest

from adapters.agent.mesh import dial as module
from adapters.agent.mesh.dial import call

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


def test_ipv6_is_used_if_ipv4_does_not_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "HEAD_START_S", 0.05)
    with socket.socket() as full, contextlib.ExitStack() as stack:
        # One connection fills the backlog, because the socket never accepts.
        full.bind((IPV4, 0))
        full.listen(0)
        for _ in range(2):
            client = stack.enter_context(socket.socket())
            client.setblocking(False)
            client.connect_ex(full.getsockname())
        with listening(full.getsockname()[1], IPV6) as port:
            assert dialled_address(port) == IPV6


def test_dial_error_includes_the_cause_for_both_families() -> None:
    with listening(0, IPV4) as port:
        pass
    with pytest.raises(OSError, match="connection refused over IPv4, connection refused over IPv6"):
        dialled_address(port)
