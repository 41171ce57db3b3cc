"""A simulated network with random Compose projects and policies, and the connections that its packets can open."""

import json
from dataclasses import dataclass
from itertools import count, permutations, product
from random import Random
from typing import Any, NamedTuple

from core.containers.description import READY, Description
from core.events import AttachRequested, PolicyRemove, PolicySet, SetWorkload
from core.policy.parse_network_policy import API_VERSIONS, CLUSTER_POLICY, NETWORK_POLICY
from core.types import Address, Cidr, address_of, cidr_of
from core.views.snapshot import Snapshot
from sim.actions import Attach, Expose
from sim.world.host import Host
from sim.world.names import TOGETHER, name_of, netns_of
from sim.world.packet_filter import Packet
from sim.world.packets import Plug
from tests.unit.sim.watched import THREE, C, SimulatedNetwork

PROJECTS, SERVICES = ("shop", "blog"), ("web", "app", "db")
STAGING = "10.40.1"
"""A second subnet."""
PORTS = {"80/tcp": (6, 80), "81/tcp": (6, 81), "443/tcp": (6, 443), "5353/udp": (17, 5353), "9/sctp": (132, 9)}
ICMP = "icmp"
PROBES = {**PORTS, ICMP: (1, 0)}
EXTERNAL = ("192.0.2.1", "192.0.2.130", "198.51.100.7", "8.8.8.8")
BLOCKS = (("0.0.0.0/0",), ("192.0.2.0/24", "192.0.2.128/25"), ("198.51.100.7/32",), ("0.0.0.0/0", "192.0.2.0/24"))
"""Each is a CIDR and its exceptions."""
EXPOSED_HOST = "the exposed host"
# Any: these are JSON documents.
Document = dict[str, Any]


class Flow(NamedTuple):
    """A connection. Each end is a container's name, an external address, or `EXPOSED_HOST`."""

    client: str
    server: str
    port: str


@dataclass(frozen=True)
class Container:
    name: str
    project: str
    service: str
    host: Host

    @property
    def plug(self) -> Plug:
        return next(it for it in self.host.kernel.tables().plugs.values() if it.endpoint[0] == self.name)

    @property
    def cidrs(self) -> list[Cidr]:
        return [cidr_of(text) for text in self.host.kernel.addresses_of(self.plug.endpoint)]


class RandomProjects(SimulatedNetwork):
    """Three hosts, of which the last is exposed. A container is in one of two subnets, or in both."""

    def __init__(self, seed: int) -> None:
        super().__init__(THREE)
        self.rng, self._numbers = Random(seed), count(1)
        self.containers: dict[str, Container] = {}
        self.policies: dict[str, Document] = {}
        """By title."""
        self.exposed = self.world.hosts[C]
        assert self.perform(Expose(C)) == [True]
        for project, service in product(PROJECTS, SERVICES):
            self.start(project, service)
        self.start_replica()

    def start_replica(self) -> None:
        self.start(self.rng.choice(PROJECTS), self.rng.choice(SERVICES))
        self.wait(5_000)

    def start(self, project: str, service: str) -> None:
        rng, number = self.rng, next(self._numbers)
        host, name, staging = rng.choice(self.world.hosts), f"{project}-{service}-{number}", f"{STAGING}.{number}/24"
        subnets = rng.choice((("",), ("",), ("",), (staging,), ("", staging)))
        assert self.perform(Attach(host.index, name, subnets[0])) == [True]
        self.wait(1_000)
        for address in subnets[1:]:
            request = self.simulation.new_request(host, name, "attach-given")
            names = (name_of(name), TOGETHER)
            self.world.apply(host, AttachRequested(request, name, "ethwe", netns_of(name), (address,), True, names))
        exposed = tuple(rng.sample(list(PORTS), rng.randint(0, 1)))
        description = Description(name, name, READY, True, project=project, service=service, exposed=exposed)
        self.simulation.docker.change(host, name, description)
        # The simulator's invariants know no named ports, so these differ from the ports that they probe.
        named_ports = rng.choice(((), ("http=443/tcp",), ("http=5353/udp",)))
        labels = (f"app={service}", f"number={number}")
        assert self.simulation.operate(host, SetWorkload(name, project, name, name, labels, named_ports))
        self.containers[name] = Container(name, project, service, host)

    def snapshot(self, host: Host) -> Snapshot:
        return host.replica.snapshot(host.clock.at(self.world.now_us))

    # Policies.

    def random_file(self) -> dict[str, Document]:
        """Return one or two policies by title. They often replace others."""
        kinds = (self._network_policy, self._network_policy, self._cluster_policy)
        return dict(self.rng.choice(kinds)(self.rng.choice("ab")) for _ in range(self.rng.randint(1, 2)))

    def apply(self, file: dict[str, Document]) -> None:
        assert self.simulation.operate(self.rng.choice(self.world.hosts), PolicySet(texts_of(file), "operator"))
        self.policies |= file
        self.wait(3_000)

    def remove(self, title: str) -> None:
        assert self.simulation.operate(self.rng.choice(self.world.hosts), PolicyRemove((title,), "operator"))
        del self.policies[title]
        self.wait(3_000)

    def selected_by(self, title: str) -> list[str]:
        document = self.policies[title]
        spec, namespace = document["spec"], document["metadata"].get("namespace")
        selector = spec["podSelector"] if namespace else spec["subject"]["pods"]["podSelector"]
        service = selector.get("matchLabels", {}).get("app")
        containers = self.containers.values()
        return [it.name for it in containers if namespace in (None, it.project) and service in (None, it.service)]

    def _selector(self) -> Document:
        return self.rng.choice([{}, *({"matchLabels": {"app": service}} for service in SERVICES)])

    def _block(self) -> tuple[str, ...]:
        own = self.rng.choice([self.host_address, *(cidr for it in self.containers.values() for cidr in it.cidrs)])
        single = f"{str(own).partition('/')[0]}/32"
        return self.rng.choice((*BLOCKS, (single,), ("10.0.0.0/8", single), (f"{STAGING}.0/24",)))

    def _network_policy(self, name: str) -> tuple[str, Document]:
        rng, namespace = self.rng, self.rng.choice(PROJECTS)

        def peer() -> Document:
            cidr, *excepts = self._block()
            pods = {"podSelector": self._selector()}
            return rng.choice((pods, {**pods, "namespaceSelector": {}}, {"ipBlock": {"cidr": cidr, "except": excepts}}))

        ports = ([], [], [{"port": 81}], [{"port": 80, "endPort": 90}], [{"protocol": "UDP"}], [{"port": "http"}])
        spec = {"podSelector": self._selector(), "policyTypes": []}
        for direction, key in rng.sample((("ingress", "from"), ("egress", "to")), rng.randint(1, 2)):
            spec["policyTypes"].append(direction.title())
            spec[direction] = [
                {key: [peer() for _ in range(rng.randint(0, 3))], "ports": rng.choice(ports)}
                for _ in range(rng.randint(0, 3))
            ]
        return f"{namespace}/{name}", _document(NETWORK_POLICY, {"name": name, "namespace": namespace}, spec)

    def _cluster_policy(self, name: str) -> tuple[str, Document]:
        rng = self.rng

        def pods() -> Document:
            return {"pods": {"namespaceSelector": {}, "podSelector": self._selector()}}

        protocols = ([], [{"tcp": {"destinationPort": {"number": 80}}}], [{"destinationNamedPort": "http"}])
        spec = {"tier": rng.choice(("Admin", "Baseline")), "priority": rng.randint(1, 2), "subject": pods()}
        for direction, key in rng.sample((("ingress", "from"), ("egress", "to")), rng.randint(1, 2)):
            peers = [pods(), {"namespaces": {}}, *([{"networks": self._block()[:1]}] if key == "to" else [])]
            actions = rng.choices(("Deny", "Deny", "Accept", "Pass"), k=rng.randint(1, 2))
            rules = ({"action": it, key: [rng.choice(peers)], "protocols": rng.choice(protocols)} for it in actions)
            spec[direction] = [{field: value for field, value in rule.items() if value} for rule in rules]
        return name, _document(CLUSTER_POLICY, {"name": name}, spec)

    # Packets.

    @property
    def host_address(self) -> Cidr:
        (address,) = self.exposed.kernel.exposed()
        return cidr_of(address.cidr)

    def flows(self) -> dict[Flow, bool]:
        """Send the first packet of every connection, and return whether it arrives."""
        flows = {}
        for (client, server), port in product(permutations(self.containers.values(), 2), PROBES):
            flows[Flow(client.name, server.name, port)] = any(
                self.passes(client, server, theirs.address, port) for theirs in server.cidrs
            )
        for container, port in product(self.containers.values(), PROBES):
            others = {text: address_of(text) for text in EXTERNAL}
            if container.cidrs[0].subnet == self.host_address.subnet and container.host is not self.exposed:
                others[EXPOSED_HOST] = self.host_address.address
            for name, address in others.items():
                host = self.exposed if name == EXPOSED_HOST else container.host
                flows[Flow(name, container.name, port)] = self._enters(container, host, address, port)
                flows[Flow(container.name, name, port)] = self._leaves(container, host, address, port)
        return flows

    def passes(self, client: Container, server: Container, address: Address, port: str) -> bool:
        """Return whether a packet reaches one address of a container."""
        own = next((cidr for cidr in client.cidrs if address in cidr.subnet), client.cidrs[0])
        packet = Packet(own.address, address, *PROBES[port])
        trace = self.world.traffic.trace(client.host, client.plug, server.plug.mac, packet)
        return (server.host.index, server.plug.endpoint) in trace.copies

    def _enters(self, container: Container, host: Host, source: Address, port: str) -> bool:
        packet = Packet(source, container.cidrs[0].address, *PROBES[port])
        trace = self.world.traffic.send(host, None, container.plug.mac, packet=packet)
        return (container.host.index, container.plug.endpoint) in trace.copies

    def _leaves(self, container: Container, host: Host, destination: Address, port: str) -> bool:
        """The simulator does not model a host's stack, so a packet counts once it has passed the container's veth."""
        packet = Packet(container.cidrs[0].address, destination, *PROBES[port])
        trace = self.world.traffic.trace(container.host, container.plug, host.config.peer, packet)
        return all(drop.about != "/".join(container.plug.endpoint) for drop in trace.drops)


def texts_of(file: dict[str, Document]) -> tuple[str, ...]:
    return tuple(map(json.dumps, file.values()))


def _document(kind: str, metadata: Document, spec: Document) -> Document:
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, "spec": spec}
