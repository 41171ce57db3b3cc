"""Tests when the agent opens the sockets of a container's DNS relay, and when it removes the relay."""

import asyncio
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.dns import relays
from adapters.agent.dns.relays import Relays
from adapters.shared.dns.control import WithSockets, unpacker
from adapters.shared.dns.relay import Relay
from core.defaults import DNS_RELAY_SOURCE, DOCKER_DNS_SERVER
from core.dns.queriers import RelayClient
from tests.support.timeouts import UNIT_TIMEOUT_S
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.loop_harness import run

OWN_NETNS = "/proc/self/ns/net"


class Loopback:
    """Opens the sockets in this process's namespace, and diverts nothing."""

    def run_in_container(self, _netns: str, action: Callable[[], object]) -> object:
        return action()

    def divert(self, _address: str, _udp_port: int, _tcp_port: int, *, is_sealed: bool) -> socket.socket:
        return socket.socket()


class DnsServer:
    """Records the messages about relays, and the source address of each relay's forwarder."""

    def __init__(self) -> None:
        self._messages: asyncio.Queue[list[Any]] = asyncio.Queue()
        self.sources: list[str] = []

    def send(self, data: bytes | WithSockets) -> None:
        if isinstance(data, WithSockets):
            self.sources.append(data.sockets[3].getsockname()[0])
            data.close()
        messages = unpacker()
        messages.feed(data.data if isinstance(data, WithSockets) else data)
        for message in messages:
            self._messages.put_nowait(message)

    async def next_has_sockets(self) -> bool:
        """Wait until a relay is opened or removed."""
        async with asyncio.timeout(UNIT_TIMEOUT_S):
            while (message := await self._messages.get())[0] != "relay":
                pass
        return bool(message[2])


async def serving(directory: Path, netns: str) -> tuple[Relays, DnsServer]:
    part, server = Relays(host_settings(directory), Loopback(), lambda *_: None), DnsServer()
    await part.connect(server.send, tuple)
    await part.set("web", Relay(netns, DOCKER_DNS_SERVER, (DOCKER_DNS_SERVER,), RelayClient(name="web")))
    return part, server


def test_restarted_dns_server_gets_new_sockets_that_forward_from_the_exempt_address(tmp_path: Path) -> None:
    async def test() -> None:
        part, first = await serving(tmp_path, OWN_NETNS)
        part.disconnect()
        await part.connect((second := DnsServer()).send, tuple)
        assert first.sources == second.sources == [DNS_RELAY_SOURCE]
        await part.close()

    run(test)


def test_relay_is_opened_when_its_namespace_appears_and_removed_when_that_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    netns, looks, is_namespace = tmp_path / "netns", [], relays.is_namespace

    def appears_at_the_fourth_look(path: str) -> bool:
        looks.append(path)
        if len(looks) == 4:
            netns.symlink_to(OWN_NETNS)
        return is_namespace(path)

    async def test() -> None:
        part, server = await serving(tmp_path, str(netns))
        assert await server.next_has_sockets()
        job = asyncio.create_task(part.run())
        # With nothing left to save, only the periodic sweep can notice the exit.
        while not (tmp_path / relays.FILE).exists():
            await asyncio.sleep(0.01)
        netns.unlink()
        assert not await server.next_has_sockets()
        job.cancel()
        await part.close()

    monkeypatch.setattr(relays, "is_namespace", appears_at_the_fourth_look)
    monkeypatch.setattr(relays, "SWEEP_S", 0.01)
    run(test)


def test_relay_that_changes_after_it_was_saved_is_saved_again(tmp_path: Path) -> None:
    async def test() -> None:
        part, _ = await serving(tmp_path, OWN_NETNS)
        job = asyncio.create_task(part.run())
        while not (tmp_path / relays.FILE).exists():
            await asyncio.sleep(0.01)
        job.cancel()
        await part.set("web", Relay(OWN_NETNS, DOCKER_DNS_SERVER, (DOCKER_DNS_SERVER,), RelayClient(name="renamed")))
        await part.close()
        assert "renamed" in (tmp_path / relays.FILE).read_text()

    run(test)
