"""Tests the discovery of bridges in the network configurations of Podman and CNI runtimes."""

import asyncio
import socket
from pathlib import Path

import pytest

from adapters.agent.runtimes import bridges
from adapters.agent.runtimes.bridges import configured_bridges
from tests.unit.adapters.agent.loop_harness import run
from tests.unit.adapters.agent.running_parts import running, timers

FILES = {
    "shop.json": '{"driver": "bridge", "network_interface": "shop0"}',
    "lan.json": '{"driver": "macvlan", "network_interface": "eth0"}',
    "10-default.conf": '{"type": "bridge"}',
    "default/nerdctl.conflist": '{"plugins": [{"type": "bridge", "bridge": "nerdctl0"}, {"type": "portmap"}]}',
    "truncated.json": '{"driver": "bri',
    "list.json": "[7]",
}


def test_bridges_are_read_from_valid_files_only(tmp_path: Path) -> None:
    (tmp_path / "default").mkdir()
    for name, text in FILES.items():
        (tmp_path / name).write_text(text)
    assert sorted(configured_bridges(tmp_path, tmp_path / "missing")) == ["cni0", "nerdctl0", "shop0"]


class Links:
    """A datapath whose bridges all belong to a runtime."""

    def __init__(self) -> None:
        self.kernel, self._notifications = socket.socketpair(type=socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.names = ("first",)
        self.reported: asyncio.Queue[tuple[str, ...]] = asyncio.Queue()

    def bridge_names(self) -> tuple[str, ...]:
        return self.names

    def subscribe_to_links(self) -> socket.socket:
        return self._notifications

    def set_runtime_bridges(self, names: tuple[str, ...]) -> None:
        self.reported.put_nowait(names)


def test_bridges_are_listed_again_only_after_a_notification(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test() -> None:
        links, before = Links(), timers()
        monkeypatch.setattr(bridges, "PAUSE_MIN_S", 0)
        monkeypatch.setattr(bridges, "configured_bridges", lambda *_: links.names)
        with links.kernel:
            async with running(bridges.RuntimeBridges(None, links, lambda _: None)):
                assert await links.reported.get() == ("first",)
                await asyncio.sleep(0)
                assert timers() == before
                links.names += ("second",)
                links.kernel.send(b"link")
                assert await links.reported.get() == ("first", "second")

    run(test)
