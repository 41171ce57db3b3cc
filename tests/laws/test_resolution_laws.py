"""Compares the DNS responses that containers get with a model of the rules in the manual.

Random projects, networks and states pass through two replicas, and from their effects into the DNS server's table.
"""

import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from types import SimpleNamespace

import msgpack
import pytest

from adapters.agent.dns.process import encode_effect
from adapters.dns_server.answers import Table
from adapters.dns_server.resolver import Resolver
from core.containers.description import READY, STARTING, STOPPED, UNHEALTHY
from core.dns.answer_types import Member, Membership
from core.dns.queriers import LocalContainers, Querier, RelayClient, Subnets
from core.dns.served_names import ServedNames
from core.types import address_text
from tests.unit.adapters.dns_server.in_process import FakeClient, question, result_of
from tests.unit.core.compose.compose_hosts import RANGE, ComposeHosts, ConnectedHost

NAMED, BRIDGE = ("back", "proxy"), "bridge:private"
NAMES = ("db", "web", "sql", "shop-db-1", "blog-web-1", "sql.example", "db.back", "sql.proxy", "db.weave.local")
QUERIES = {name: question(name) for name in NAMES}


@dataclass
class Container:
    host: str
    name: str
    project: str
    service: str
    networks: list[str]
    aliases: tuple[str, ...]
    needs: tuple[str, ...]
    state: str
    addresses: dict[str, str] = field(default_factory=dict)

    def has(self, name: str, network: str) -> bool:
        return network in self.networks and name in (self.name, self.service, *self.aliases)


def random_containers(entropy: random.Random) -> list[Container]:
    containers = {}
    for _ in range(entropy.randint(4, 12)):
        host, project = entropy.choice(("vps", "home")), entropy.choice(("shop", "shop", "blog", ""))
        service = entropy.choice(("db", "web"))
        name = f"{project}-{service}-{entropy.randint(1, 2)}" if project else service
        containers[host, name] = Container(
            host,
            name,
            project,
            service if project else "",
            networks=entropy.sample(("weave", *NAMED), entropy.randint(1, 2)),
            aliases=entropy.choice(((), ("sql",), ("sql.example",))),
            needs=entropy.choice(((), ("db",))),
            state=entropy.choice((READY, READY, READY, STARTING, UNHEALTHY, STOPPED, STOPPED)),
        )
    if entropy.random() < 0.3:
        next(iter(containers.values())).networks.append(BRIDGE)
        containers["vps", "vault"] = Container("vps", "vault", "", "", [BRIDGE], ("db",), (), READY)
    return list(containers.values())


def expected(containers: list[Container], client: Container, query: str, hosts: tuple[str, ...]) -> set[str]:
    """Return the addresses of a name for a client whose host reaches `hosts`."""
    running = [it for it in containers if it.state != STOPPED and it.host in hosts]
    own = [it for it in containers if it.project and it.project == client.project]
    if BRIDGE in client.networks:
        private = [it for it in running if it.host == client.host and it.has(query, BRIDGE)]
        # A service or alias that the same container also has on a shared network of ours spans hosts.
        if private := [it for it in private if query == it.name or it.networks == [BRIDGE]]:
            return {it.addresses[BRIDGE] for it in private}
    scopes = [(network, query.removesuffix(f".{network}")) for network in NAMED if network in client.networks]
    if "weave" in client.networks or query.endswith(".weave.local"):
        scopes.append(("weave", query.removesuffix(".weave.local")))

    def first_of(candidates: list[Container], scopes: list[tuple[str, str]]) -> set[str]:
        for network, name in scopes:
            found = [it for it in candidates if it in running and it.has(name, network)]
            found = [it for it in found if it in own or network != "weave" or "." not in name]
            local = [it for it in found if (it.host, it.name) == (client.host, name) and "weave.local" not in query]
            ready = [it for it in found if it.state == READY or (client in found and client.state == STARTING)]
            if found:
                return {it.addresses[network] for it in local or ready or found}
        return set()

    if addresses := first_of(own, scopes):
        return addresses
    reserved = [network for network, name in scopes for it in own if it.service == name and network in it.networks]
    network, name = scopes[-1]
    is_needed = network == "weave" and any(name in it.needs and it.state != STOPPED for it in own)
    if is_needed and "weave" not in reserved and any(it.project and it.has(name, "weave") for it in running):
        return first_of([it for it in running if not it.project], scopes[-1:])
    return set() if reserved else first_of(running, scopes) or from_docker(containers, client, query)


def from_docker(containers: list[Container], client: Container, name: str) -> set[str]:
    """Return the response of Docker's embedded server, which knows only the containers of its host."""
    local = [it for it in containers if it.host == client.host and it.state != STOPPED]
    networks = sorted(client.networks, key=lambda network: network != BRIDGE)
    found = ([(it, network) for it in local if it.has(name, network)] for network in networks)
    pairs = next(filter(None, found), [])
    return {it.addresses[network] for it, network in [pair for pair in pairs if pair[0].name == name] or pairs}


def responses(host: ConnectedHost) -> Iterator[tuple[str, str, set[str] | None]]:
    """Yield each container of a host, a name, and the addresses from its relay; None if it leaves that to Docker."""
    table, local = Table("weave.local.", 1, 1), LocalContainers()
    local.allocation_range = Subnets((RANGE,))
    for kind, *values in (msgpack.unpackb(message) for effect in host.pushed for message in encode_effect(effect)):
        for *row, members, reserved_by, needed_by, _ in values[0] if kind == "names" else ():
            table.set(*row, membership=Membership([Member(*member) for member in members], reserved_by, needed_by))
    clients = [RelayClient.of(settings) for settings in host.relays.values()]
    queriers = {client.name: Querier(client) for client in clients}
    served = ServedNames(host.replica.config, host.replica.zone.served, clients)
    for key, querier in queriers.items():
        local.add(key, querier)
    resolver = Resolver(table, None, None, SimpleNamespace(local=local))
    upstream = SimpleNamespace(outcomes=Counter())
    for client, querier in queriers.items():
        # Without servers, a query that the relay would forward fails.
        relay = SimpleNamespace(querier=querier, is_removed=False, is_confined=False, servers=(), upstream=upstream)
        for name, query in QUERIES.items():
            result = result_of(resolver.answer_or_relay(relay, query, FakeClient()))
            addresses = None if result == "SERVFAIL" else set(result.split()) - {"NXDOMAIN"}
            predicted = {address_text(int.from_bytes(it.address)) for it in served.resolve(name, querier).members}
            assert addresses in (None, predicted), "'weave why' and the simulator get the same result"
            yield client, name, predicted or addresses


@pytest.mark.parametrize("seed", range(40))
def test_containers_resolve_names_by_the_documented_rules(seed: int) -> None:
    entropy, hosts = random.Random(seed), ComposeHosts()
    containers, is_split = random_containers(entropy), entropy.random() < 0.2
    for it in containers:
        fields = {"aliases": it.aliases, "depends_on": it.needs, "state": READY if it.state == STOPPED else it.state}
        started = hosts.run(getattr(hosts, it.host), it.name, *it.networks, **fields)
        it.addresses = started.addresses
        if it.state == STOPPED:
            started.stop()
    hosts.wait()
    if is_split:
        hosts.disconnect()
    for host in ("vps", "home"):
        clients = {it.name: it for it in containers if it.host == host and it.state != STOPPED and it.name != "vault"}
        results = list(responses(getattr(hosts, host)))
        assert len(results) == len(clients) * len(NAMES)
        for client, name, addresses in results:
            wanted = expected(containers, clients[client], name, (host,) if is_split else ("vps", "home"))
            received = from_docker(containers, clients[client], name) if addresses is None else addresses
            assert received == wanted, "\n".join((f"{name} for {client} on {host}", *map(str, containers)))
