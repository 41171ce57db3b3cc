"""Makes one real agent believe that it is part of a large network, for the benchmark `bench.many_containers`.

`MadeUpNetwork` generates the replicated records (facts) of many synthetic hosts and containers. `Neighbour` is a fake
peer that connects to the agent and sends it those records over the gossip protocol.
"""

import asyncio
import random
from hashlib import sha256

from adapters.agent.mesh.transport import Transport
from core.containers.description import READY
from core.events import DialFailed, Event, LinkDown, LinkUp, Received
from core.facts import keys
from core.facts.causes import reason_of
from core.facts.types import (
    AddressRecord,
    AttachmentRecord,
    ContainerRecord,
    HomeRecord,
    InventoryRecord,
    LinkRecord,
    NameRecord,
    PeerRecord,
    RingClaim,
    SeedAccepted,
    ShortIdRecord,
    WorkloadRecord,
    put,
)
from core.ipam.address_range import universe_of
from core.ipam.ring.ring_membership import ring_id_of
from core.protocol.messages import (
    PROTOCOL_MAX,
    PROTOCOL_MIN,
    Buckets,
    Deltas,
    Digest,
    Have,
    Heartbeat,
    Hello,
    Message,
    Need,
)
from core.types import Address, LinkId, PeerName, address_text
from crdt.fact import Change, Delta, Origin
from crdt.store import Store

UNIVERSE = universe_of("10.32.0.0/12")
SHARE = 256
"""Number of addresses that each host owns."""
CIRCLES = 6
AT_MS = 1_800_000_000_000
LINK = LinkRecord("127.0.0.1:9", True, True, "fastdp")
STREAMS_PER_MESSAGE = 10
VERSION = "0.4.0"
SERVICES_PER_PROJECT, REPLICAS_PER_SERVICE = 5, 2


class MadeUpNetwork:
    """Hosts with 12 links each. The first one is also linked to the real agent."""

    def __init__(self, agent: PeerName, hosts: int, containers: int, *, docker_hosts: int = 0) -> None:
        """The first `docker_hosts` run Compose projects, and the others pods."""
        self._docker_hosts = docker_hosts
        self.store = Store()
        self.peers = [PeerName(f"fe:00:00:00:{number >> 8:02x}:{number & 255:02x}") for number in range(hosts)]
        self.containers = 0
        links: dict[PeerName, dict[PeerName, None]] = {peer: {} for peer in self.peers}
        links[self.peers[0]][agent] = None
        for circle in range(CIRCLES):
            order = random.Random(circle).sample(self.peers, hosts)
            for index, peer in enumerate(order):
                links[peer][order[index - 1]] = links[order[index - 1]][peer] = None
        ring = ring_id_of(UNIVERSE, (agent,))
        for host, peer in enumerate(self.peers):
            lo = _address(host, 0)
            self.write(
                host,
                put(keys.peer_key(), PeerRecord(f"host{host}", VERSION, 6783, 0)),
                put(keys.short_id_key(), ShortIdRecord(host + 1)),
                put(keys.home_key(), HomeRecord(str(UNIVERSE), ring)),
                put(keys.ring_key(ring, lo), RingClaim(lo, lo + SHARE, 0, 3, peer, 7, "seed", AT_MS)),
                *(put(keys.link_key(other), LINK) for other in links[peer]),
            )
        for host in range(docker_hosts):
            self.write(host, put(keys.inventory_key(), InventoryRecord(VERSION)))
        self.write(0, put(keys.decided_key(UNIVERSE), SeedAccepted(0, self.peers[0], (agent,))))
        for _ in range(containers):
            self.attach()

    def write(self, host: int, *changes: Change) -> Delta:
        """Write facts on behalf of a host."""
        return self.store.write(Origin(self.peers[host], 1), changes)

    def attach(self) -> Delta:
        """Add a container with an address, a DNS name and five labels to the next host."""
        number, why = self.containers, reason_of("attach")
        self.containers += 1
        offset, host = divmod(number, len(self.peers))
        container, address = sha256(str(number).encode()).hexdigest(), _address(host, offset)
        mac, cidrs = f"06:{number.to_bytes(5, 'big').hex(':')}", (f"{address_text(address)}/12",)
        name, app = f"c{number}.weave.local.", number // 10
        labels = (f"app=app{app}", "env=production", f"pod-template-hash={app:010x}", f"team=t{app % 50}", "tier=web")
        attachment = AttachmentRecord(mac, cidrs, f"/run/netns/cni-{container[:36]}", True, "attach", AT_MS)
        workload = WorkloadRecord(f"space{app % 100}", f"c{number}", container[:36], labels, ("http=80/tcp",), AT_MS)
        changes = [
            put(keys.address_key(container, address), AddressRecord(address, 12, why, AT_MS)),
            put(keys.attachment_key(container, "eth0"), attachment),
            put(keys.name_key(container, name, address), NameRecord(container, name, address, -1, why, AT_MS)),
            put(keys.workload_key(container), workload),
        ]
        if host < self._docker_hosts:
            record = _compose_container(offset * self._docker_hosts + host, container, cidrs)
            changes.append(put(keys.container_key(container), record))
        return self.write(host, *changes)


class Neighbour:
    """The first synthetic host. It dials the agent, reconnects as needed, and sends the facts that are requested."""

    def __init__(self, network: MadeUpNetwork, agent_address: str) -> None:
        self._network = network
        self._target = agent_address
        self._transport = Transport(self._handle, port=0)
        self._link = LinkId(0)
        self._has_echo = asyncio.Event()

    async def run(self) -> None:
        """Stay connected until cancelled."""
        self._transport.dial(self._target)
        try:
            while True:
                await asyncio.sleep(2)
                self.send(Heartbeat())
        finally:
            await self._transport.close()

    def send(self, message: Message) -> None:
        """Send a message to the agent."""
        self._transport.send(self._link, message)

    async def ping(self) -> None:
        """Send a heartbeat, and wait for the agent's response."""
        self._has_echo.clear()
        self.send(Heartbeat(asks=1))
        await self._has_echo.wait()

    def _handle(self, event: Event) -> None:
        store = self._network.store
        match event:
            case LinkUp():
                self._link = event.link
                # No sleeve is offered, so the link counts as established without probes.
                self.send(Hello(PROTOCOL_MIN, PROTOCOL_MAX, self._network.peers[0], "host0", 1, 1, 6783, 0, "fastdp"))
            case LinkDown() | DialFailed():
                asyncio.get_running_loop().call_later(1, self._transport.dial, self._target)
            case Received(message=Heartbeat(asks=asks)) if asks:
                self.send(Heartbeat(answers=asks))
            case Received(message=Heartbeat(answers=answers)) if answers:
                self._has_echo.set()
            case Received(message=Digest()):
                self.send(Buckets(store.digest.buckets, False))
                self.send(Have(tuple(store.have().items())))
            case Received(message=Need(known)):
                for first in range(0, len(known), STREAMS_PER_MESSAGE):
                    self.send(Deltas(tuple(store.delta_for(*entry) for entry in known[first:][:STREAMS_PER_MESSAGE])))


def _compose_container(number: int, container: str, cidrs: tuple[str, ...]) -> ContainerRecord:
    services_before, replica = divmod(number, REPLICAS_PER_SERVICE)
    project, service = divmod(services_before, SERVICES_PER_PROJECT)
    return ContainerRecord(
        name=f"p{project}-s{service}-{replica + 1}",
        state=READY,
        holders=(container,),
        addresses=cidrs,
        project=f"p{project}",
        service=f"s{service}",
        group="",
        reserved=(),
        has_volume=False,
        other_networks=(),
        default_route="",
        sharing="",
        at_ms=AT_MS,
    )


def _address(host: int, offset: int) -> Address:
    assert offset < SHARE, "a host has no more addresses"
    return Address(UNIVERSE.parts[0].lo + (host + 1) * SHARE + offset)
