"""Tests how the agent keeps the DNS relays of containers, and passes them to the DNS server."""

import asyncio
import errno
import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from adapters.agent.dns import relays
from adapters.agent.dns.relays import FILE, Relays
from adapters.shared.dns.control import unpacker
from adapters.shared.dns.relay import Relay
from core.containers.description import RelaySettings
from core.defaults import ENDPOINT
from core.dns.queriers import RelayClient
from core.effects import SetRelay
from tests.support.problems import problem_text
from tests.unit.adapters.agent.host_settings import host_settings
from tests.unit.adapters.agent.http.route_requests import call
from tests.unit.adapters.agent.loop_harness import run

OWN_NETNS = "/proc/self/ns/net"
DESCRIPTION = Relay(OWN_NETNS, "", ("192.0.2.53",), RelayClient(name="web"))
"""A relay that diverts nothing, and so needs no sockets."""


class KernelWithoutNftables:
    def run_in_container(self, _netns: str, _action: object) -> None:
        raise OSError(errno.EOPNOTSUPP, "no nftables")


class KernelWithoutSockets:
    def run_in_container(self, _netns: str, _action: object) -> list[object]:
        return []


def relays_in(directory: Path) -> Relays:
    return Relays(host_settings(directory), KernelWithoutNftables(), lambda *_: None)


async def connected(part: Relays, *own_addresses: str) -> Iterator[list[Any]]:
    """Return the messages to a new DNS server, including future ones."""
    messages = unpacker()
    await part.connect(messages.feed, lambda: own_addresses)
    return messages


def test_next_agent_passes_the_saved_relays_to_its_dns_server(tmp_path: Path) -> None:
    async def test() -> None:
        first = relays_in(tmp_path)
        await first.set("web", DESCRIPTION)
        await first.close()
        second = relays_in(tmp_path)
        messages = await connected(second)
        assert list(messages) == [
            ["relays", ["web"], ["10.32.0.0/12"]],
            ["relay", "web", 0, ["192.0.2.53"], False],
            [
                "client",
                "web",
                {
                    "cidrs": [],
                    "name": "web",
                    "project": "",
                    "private_names": {},
                    "networks": [],
                    "is_only_on_named": False,
                },
            ],
        ]
        second.remove("web")
        assert list(messages) == [["relay", "web", 0, [], False], ["client", "web", None]]
        await second.close()
        assert not (tmp_path / FILE).exists()

    run(test)


@pytest.mark.parametrize(
    "saved",
    ["{", "[]", '{"web": 1}', json.dumps({"web": [1, DESCRIPTION.to_text()]})],
    ids=["truncated", "list", "number", "other inode"],
)
def test_damaged_file_or_a_replaced_namespace_leaves_no_relay(tmp_path: Path, saved: str) -> None:
    (tmp_path / FILE).write_text(saved)
    assert list(asyncio.run(connected(relays_in(tmp_path)))) == [["relays", [], ["10.32.0.0/12"]]]


def test_relay_that_cannot_be_installed_raises_an_alarm_until_it_is_not_needed(tmp_path: Path) -> None:
    async def test() -> None:
        part, relay = relays_in(tmp_path), replace(DESCRIPTION, address="127.0.0.11")
        await connected(part, "172.17.0.1")
        assert await call(part, "POST /dns-relays/web", [("settings", relay.to_text())]) == (409, "no nftables\n")
        assert problem_text(part).startswith("1 container(s) on Docker networks cannot resolve")
        assert await part.set("web", replace(relay, unless_ours=("172.17.0.1",))) == ""
        assert problem_text(part) == ""
        await part.close()

    run(test)


@pytest.mark.parametrize(
    ("key", "relay", "confined"),
    [
        ("ep-1", Relay(OWN_NETNS, "", ("127.0.0.11",)), [[], True]),
        ("proxied", Relay(OWN_NETNS, "", ("127.0.0.11",)), [["127.0.0.11"], True]),
        ("ep-1", Relay(OWN_NETNS, "", ("127.0.0.11",), unless_ours=("10.32.0.53",)), None),
        ("proxied", DESCRIPTION, None),
    ],
    ids=["on a plugin network", "with Docker's names", "with --dns on a plugin network", "with --dns"],
)
def test_relay_that_forwards_to_docker_is_replaced_while_it_is_confined(
    tmp_path: Path, key: str, relay: Relay, confined: list[object] | None
) -> None:
    async def test() -> None:
        part, name = relays_in(tmp_path), key.replace("ep-", ENDPOINT)
        messages = await connected(part)
        for keys in ((), (name,), ()):
            part.confine(keys)
            await part.set(name, relay)
        free = [list(relay.servers), False]
        opened = [message[3:] for message in messages if message[0] == "relay"]
        assert opened == ([free] if confined is None else [free, confined, free])
        await part.close()

    run(test)


def test_limit_refuses_new_relays_but_not_changes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        part = relays_in(tmp_path)
        assert [await part.set(key, DESCRIPTION) for key in "aba"] == ["", "reached the limit of 1 DNS relays", ""]

    monkeypatch.setattr(relays, "RELAYS_MAX", 1)
    run(test)


def test_relay_of_an_endpoint_holds_queries_until_it_gets_settings_or_for_a_limited_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test() -> None:
        part, clients, messages = (
            Relays(host_settings(tmp_path), KernelWithoutSockets(), print),
            asyncio.Queue(),
            unpacker(),
        )

        def send(data: bytes) -> None:
            messages.feed(data)
            for kind, *values in messages:
                if kind == "client":
                    clients.put_nowait((values[0], values[1] and values[1]["name"]))

        await part.connect(send, tuple)
        await part.install("a", OWN_NETNS)
        assert clients.get_nowait() == ("a", None)
        assert await clients.get() == ("a", "")
        part.effects()[SetRelay](SetRelay("b", RelaySettings(OWN_NETNS, (), "web", "", (), ())))
        await part.install("b", OWN_NETNS)
        assert clients.get_nowait() == ("b", "web")
        await part.close()

    monkeypatch.setattr(relays, "IDENTIFY_S", 0.01)
    run(test)
