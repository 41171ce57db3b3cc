"""A fake Docker daemon and a fake agent for the proxy's attacher and event watcher."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from typing import Any

from adapters.docker_proxy.attacher import Attacher
from adapters.docker_proxy.event_watcher import Watch
from adapters.docker_proxy.static_addresses import StaticAddresses
from adapters.shared.agent_client import AgentError, SavedAttachment
from adapters.shared.docker.client import DockerError, Missing
from adapters.shared.docker.container import DockerContainer, parse_container
from tests.unit.adapters.docker_proxy.proxy_options import OPTIONS

ID = "ab" * 32


class Host:
    """A fake Docker daemon and a fake agent in one object, with a single container."""

    def __init__(self) -> None:
        self.pid = 0
        self.exists = True
        self.entrypoint = ["/w/w", "sleep"]
        self.on_network: dict[str, str] = {}
        self.calls: list[str] = []
        self.problem = ""
        self.mount = "/shim/wait"
        self.multicast = False
        self.inspect_failures = 0
        self.before_attach: Callable[[], Awaitable[None]] | None = None
        self.exits = 0
        self.environment: list[str] = []
        self.saved_attachment: SavedAttachment | None = None
        self.taken: dict[str, str] = {}

    async def container(self, name: str) -> DockerContainer:
        await asyncio.sleep(0)
        if self.inspect_failures:
            self.inspect_failures -= 1
            raise DockerError(0, "no answer")
        if not self.exists:
            raise Missing(404, f"No such container: {name}")
        config = {"Entrypoint": self.entrypoint, "Env": self.environment, "Hostname": "h"}
        mounts = [{"Destination": "/w", "Source": self.mount}]
        host = {"NetworkMode": "none"}
        state = {"Pid": self.pid}
        return parse_container(
            {"Id": ID, "Config": config, "HostConfig": host, "State": state, "Mounts": mounts, "HostsPath": "/h"}
        )

    async def allocate(self, container: str, subnet: str) -> tuple[str, ...]:
        self.calls.append(f"allocate {subnet or 'default'}")
        return ("10.32.0.1/12",)

    async def free(self, container: str) -> None:
        self.calls.append("free")

    async def attach(
        self,
        container: str,
        netns: str,
        addresses: Sequence[str],
        *,
        multicast: bool,
        mac: str = "",
        names: Sequence[str] = (),
        is_by_hand: bool = False,
        workload: Sequence[tuple[str, str]] = (),
    ) -> str:
        assert ("namespace", "default") in workload, "policies select containers by their labels"
        if is_by_hand:
            return self._restore(netns, *addresses)
        self.calls.append(f"attach {netns}")
        self.multicast = multicast
        exits = self.exits
        if self.before_attach is not None:
            await self.before_attach()
        for _ in range(3):
            await asyncio.sleep(0)
        if self.exits != exits:
            raise AgentError(400, f"{container} has ended")
        if self.problem:
            raise AgentError(400, self.problem)
        self.on_network[container] = netns
        return "10.32.0.1/12"

    async def kept(self, container: str, netns: str) -> SavedAttachment | None:
        await asyncio.sleep(0)
        return self.saved_attachment

    def _restore(self, netns: str, address: str) -> str:
        self.calls.append(f"give back {address} in {netns}")
        if address in self.taken:
            raise AgentError(400, self.taken[address])
        return address

    async def names_back(self, container: str, addresses: Sequence[str]) -> None:
        self.calls.append("names back")

    async def gone(self, container: str, *, is_removed: bool = False) -> None:
        for _ in range(6):
            await asyncio.sleep(0)
        self.calls.append("removed" if is_removed else "gone")
        self.exits += 1
        self.on_network.pop(container, None)


def run(test: Callable[[Host, Attacher], Awaitable[None]]) -> None:
    host = Host()
    notes: list[str] = []
    attacher = Attacher(host, host, OPTIONS, lambda level, text: notes.append(text))  # type: ignore[arg-type]
    asyncio.run(asyncio.wait_for(_await(test(host, attacher)), 10))


async def _await(work: Awaitable[None]) -> None:
    await work


class ListingHost(Host):
    """A fake daemon and agent that can also list containers and address holders."""

    async def running(self) -> tuple[str, ...]:
        return (ID,) if self.pid else ()

    async def name(self, container: str, names: Sequence[str]) -> None:
        assert container in self.on_network

    async def holders(self) -> tuple[str, ...]:
        return (*self.on_network, "weave:expose")

    async def existing(self) -> tuple[str, ...]:
        return (ID,) if self.exists else ()

    async def docker_seen(self, named: list[str], *, is_answering: bool) -> None:
        self.seen = (named, is_answering)


def watch_of(host: Any, path: Path = Path("/nowhere/named.json")) -> Watch:
    attacher, named = Attacher(host, host, OPTIONS, lambda *_: None), StaticAddresses(host, path, lambda *_: None)
    return Watch(host, host, attacher, named, lambda *_: None)
