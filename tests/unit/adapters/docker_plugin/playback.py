"""Test helpers for the Docker plugin: a fake agent, and requests recorded from Docker."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from adapters.docker_plugin.ipam_driver import IpamDriver
from adapters.docker_plugin.network_driver import NetworkDriver
from adapters.docker_plugin.networks import Networks
from adapters.docker_plugin.request_fields import Body, PluginError
from adapters.docker_plugin.server import PluginServer, methods_of
from adapters.shared.agent_client import AgentError, Lease, NotRunning
from adapters.shared.docker.plugin_listener import open_listener
from core.defaults import ENDPOINT
from core.log_level import LogLevel

TRANSCRIPTS = Path(__file__).parent / "transcripts"


class FakeAgent:
    """An in-memory model of the agent's addresses and interfaces."""

    def __init__(self) -> None:
        self.addresses: dict[str, tuple[str, float]] = {}
        self.interfaces: dict[str, tuple[str, tuple[str, ...], bool]] = {}
        self.peers: list[str] = []
        self.next_address = ""
        self.now_s = 1000.0
        self.is_down = False

    async def allocate(self, holder: str, subnet: str) -> tuple[str, ...]:
        self._check()
        await self.claim(holder, self.next_address)
        return (self.next_address,)

    async def claim(self, holder: str, cidr: str) -> None:
        self._check()
        address = cidr.partition("/")[0]
        if address in self.addresses:
            raise AgentError(409, f"address {address} is already owned by {self.addresses[address][0]}")
        self.addresses[address] = (holder, self.now_s)

    async def free(self, holder: str, address: str) -> None:
        self._check()
        assert self.addresses.pop(address)[0] == holder

    async def leases(self) -> tuple[Lease, ...]:
        self._check()
        return tuple(Lease(holder, address, at_s) for address, (holder, at_s) in self.addresses.items())

    async def attach(
        self, container: str, netns: str, addresses: Sequence[str], *, multicast: bool, mac: str = ""
    ) -> None:
        self._check()
        endpoint = endpoint_of(container)
        assert endpoint not in self.interfaces
        assert not netns, "Docker moves the interface into the namespace"
        self.interfaces[endpoint] = (mac, tuple(addresses), multicast)

    async def gone(self, container: str) -> None:
        self._check()
        self.interfaces.pop(endpoint_of(container), None)

    async def attached(self) -> Mapping[str, tuple[str, ...]]:
        self._check()
        return {ENDPOINT + name: (mac, *addresses) for name, (mac, addresses, _) in self.interfaces.items()}

    async def joined(self) -> Mapping[str, float]:
        return dict.fromkeys(self.interfaces, self.now_s)

    async def data_elsewhere(self) -> Mapping[str, str]:
        self._check()
        return {"shop/db": "server"}

    async def connect(self, peer: str) -> None:
        self.peers.append(peer)

    def _check(self) -> None:
        if self.is_down:
            raise NotRunning("the weave agent is not running; start it with 'weave launch'")


def endpoint_of(container: str) -> str:
    """Return the Docker endpoint ID from the container ID under which the agent knows the endpoint."""
    assert container.startswith(ENDPOINT)
    return container.removeprefix(ENDPOINT)


class PluginHarness:
    """One plugin socket with a fake agent behind it."""

    def __init__(self, directory: Path, scope: str = "local", subnet: str = "10.44.0.0/24") -> None:
        self.path = directory / "plugins" / "weave.sock"
        self.agent = FakeAgent()
        self.notes: list[str] = []
        self.to_be_freed: list[str] = []
        self.options: dict[str, Body] = {}
        self.networks = Networks(directory / "state.json", self.write_log)
        agent: Any = self.agent
        network = NetworkDriver(
            scope,
            agent,
            self.networks,
            inspect=self.inspect,
            multicast=False,
            free_later=self.to_be_freed.append,
            on_discovered=self.agent.connect,
            log=self.write_log,
        )
        ipam = IpamDriver(agent, subnet, self.to_be_freed.append, self.networks)
        self.server = PluginServer(self.path, methods_of(network, ipam), self.write_log)
        self.server.on_unanswered = lambda: self.notes.append("sweep")

    async def __aenter__(self) -> PluginHarness:
        await self.start()
        return self

    async def start(self) -> None:
        """Start serving on the plugin socket."""
        await self.server.start(open_listener(self.path))

    async def __aexit__(self, *_: object) -> None:
        await self.server.close()

    def write_log(self, level: LogLevel, text: str) -> None:
        self.notes.append(f"{level} {text}")

    async def inspect(self, network: str) -> Body:
        if network not in self.options:
            raise PluginError("cannot get them from Docker")
        return {"Name": f"name-{network}", "Options": self.options[network]}

    async def call(self, method: str, body: object = None) -> tuple[int, dict[str, Any]]:
        """Call a plugin method the way Docker does."""
        return await self.send(docker_request(f"/{method}", b"" if body is None else json.dumps(body).encode()))

    async def send(self, raw: bytes) -> tuple[int, dict[str, Any]]:
        response = await self.raw(raw)
        head, _, rest = response.partition(b"\r\n\r\n")
        return int(head.split()[1]), json.loads(rest)

    async def raw(self, raw: bytes) -> bytes:
        """Send raw bytes and return everything that is received until EOF."""
        reader, writer = await asyncio.open_unix_connection(str(self.path))
        try:
            writer.write(raw)
            return await asyncio.wait_for(reader.read(), 20)
        except ConnectionError:
            return b""
        finally:
            writer.close()


def docker_request(path: str, body: bytes) -> bytes:
    """Return a request as Go's HTTP client sends it: with an empty Host header and no Content-Type."""
    head = f"POST {path} HTTP/1.1\r\nHost: \r\nUser-Agent: Go-http-client/1.1\r\nContent-Length: {len(body)}\r\n"
    return f"{head}Accept: application/vnd.docker.plugins.v1.2+json\r\nAccept-Encoding: gzip\r\n\r\n".encode() + body


def transcript(name: str) -> list[list[tuple[str, Any, Any]]]:
    """Return each daemon's recorded requests: path, body, and the response if later requests depend on it."""
    hosts = json.loads((TRANSCRIPTS / f"{name}.json").read_text())
    return [[(path, body, response) for path, body, response in host] for host in hosts]
