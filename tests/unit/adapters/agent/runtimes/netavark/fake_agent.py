"""Runs the netavark plugin against a fake agent, with requests as Podman writes them."""

import asyncio
import errno
import json
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from adapters.agent.runtimes.cni.configuration import RequestedInterface
from adapters.agent.runtimes.cni.request import REFUSED, CniError
from adapters.agent.runtimes.cni.versions import Interface, Result
from adapters.agent.runtimes.keyed_locks import KeyedLocks
from adapters.agent.runtimes.netavark.plugin import NetavarkPlugin
from adapters.agent.runtimes.netavark.published_ports import PublishedPorts
from core.ipam.address_range import universe_of
from core.kernel.nat_objects import Listener
from core.kernel.plan import AttachmentId
from tests.unit.core.playbook import config

ID = "e3" * 32
NETNS = "/run/netns/netns-1"
NETWORK = {
    "name": "weave",
    "id": "77" * 32,
    "driver": "weave-net",
    "created": "0001-01-01T00:00:00Z",
    "ipv6_enabled": False,
    "internal": False,
    "dns_enabled": True,
}
"""As Podman 5.8 writes it for `podman network create --driver weave-net weave`."""
OPTIONS = {"aliases": ["www", ID[:12]], "interface_name": "eth0", "static_ips": None, "static_mac": None}
GATEWAY = "10.32.0.1"
WWW = "www.weave.local."


class Agent:
    """A fake connector and state that assign every container an address, unless `refusal` is set."""

    def __init__(self) -> None:
        self.config = replace(config(datapath=True), universe=universe_of("10.32.0.0/12"))
        self.turns = KeyedLocks()
        self.calls: list[str] = []
        self.requested: list[RequestedInterface] = []
        self.refusal = ""
        self.kernel: tuple[Listener, ...] = ()
        self.is_broken = False
        self.local_addresses = frozenset({"10.32.0.2"})
        self.runtime = "/run/other"
        ports = PublishedPorts(self, self)  # type: ignore[arg-type]  # a fake
        self.plugin = NetavarkPlugin(self, self, self, ports)  # type: ignore[arg-type]  # a fake

    async def connect(
        self, attachment: AttachmentId, netns: str, network: str, interface: RequestedInterface
    ) -> Result:
        self.calls.append(f"connect {attachment[0][:4]} {attachment[1]} {netns} {network}")
        self.requested.append(interface)
        if self.refusal:
            raise CniError(REFUSED, self.refusal)
        interfaces = Interface("vethwepl1"), Interface("eth0", "02:00:00:00:00:01", 1376, netns)
        return Result(
            interfaces,
            (("10.32.0.2/12", GATEWAY),),
            tuple((destination, GATEWAY) for destination, _ in interface.routes or ()),
        )

    async def remove(self, attachment: AttachmentId, *, is_chosen: bool) -> None:
        self.calls.append(f"remove {attachment[1]}{' chosen' if is_chosen else ''}")

    async def undo(self, attachment: AttachmentId) -> None:
        self.calls.append(f"undo {attachment[1]}")

    async def gateways(self, addresses: tuple[str, ...]) -> dict[bool, str]:
        self.calls.append(f"gateways {' '.join(addresses)}")
        return {}

    async def run_on_kernel_thread(self, work: Callable[[], object]) -> object:
        return work()

    def observe(self) -> tuple[Listener, ...]:
        return self.kernel

    def ensure(self, wanted: tuple[Listener, ...]) -> None:
        if self.is_broken:
            raise OSError(errno.ENOPKG, "nft is not installed")
        self.kernel = wanted

    def addresses(self) -> frozenset[str]:
        return self.local_addresses

    def exposed(self) -> tuple[str, ...]:
        return (f"{GATEWAY}/12", "10.40.0.9/16")

    def answer(self, command: str, payload: object, netns: str = "") -> tuple[bool, Any]:
        """Return the plugin's response."""
        text = payload if isinstance(payload, str) else json.dumps(payload)
        return asyncio.run(self.plugin.answer(f"COMMAND={command}\nNETNS={netns}\n\n{text}".encode()))

    def container(
        self, command: str = "setup", network: object = None, ports: object = None, **options: object
    ) -> tuple[bool, Any]:
        """Return the plugin's response for the container `web`."""
        payload = {
            "container_id": ID,
            "container_name": "web",
            "port_mappings": ports,
            "network": {**NETWORK, **(network if isinstance(network, dict) else {})},
            "network_options": {**OPTIONS, **options},
        }
        return self.answer(command, payload, NETNS)

    def create_network(self, **network: object) -> Any:
        """Return the network that the plugin creates, or its error."""
        is_ok, output = self.answer("create", {**NETWORK, **network})
        return output if is_ok else output["error"]
