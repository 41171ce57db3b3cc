"""Compares what users see of the network with Docker's view of its containers."""

import json
from collections.abc import Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from tests.chaos.containers import ATTACHMENTS, NAMED, PORT, ROLES, Container
from tests.chaos.hosts import EXTERNAL_NAME, PROCESSES, SERVICE, SERVICE_PORT, Cluster, Host
from tests.chaos.probes import CLOSED_PORT, DENIED_TIMEOUT_S, RESPONSE_TIMEOUT_S, Namespace, get_json
from tests.docker.versions.docker_pair import EXTERNAL

THREADS = 64
STOPPED = ("created", "exited", "dead")


def differences(cluster: Cluster, names: Collection[str], busy: Collection[str]) -> list[str]:
    """Describe all that is wrong now. `names` are those that containers ever had, and the `busy` ones must run."""
    try:
        containers = cluster.containers()
        attached = [container for container in containers if container.is_attached]
        found = [f"{name} is not running" for name in busy if name not in (each.name for each in attached)]
        found += _interfaces(containers)
        if found:
            return found
        addresses = {each.name: " ".join(each.namespace.overlay_addresses()) for each in attached}
        expected = _Expected(cluster, containers, attached, addresses)
        found += [line for host in cluster.hosts.values() for line in expected.on_host(host)]
        with ThreadPoolExecutor(THREADS) as pool:
            lookups = [pool.submit(expected.lookups, client, names) for client in attached]
            connections = [pool.submit(_connection, *connection) for connection in expected.connections()]
        return found + [line for result in (*lookups, *connections) for line in result.result()]
    except (OSError, AssertionError) as error:
        return [f"cannot compare: {error}"]


def _interfaces(containers: list[Container]) -> Iterator[str]:
    owners: dict[str, str] = {}
    for container in containers:
        if container.status in ("restarting", "removing"):
            yield f"{container.name} is {container.status}"
        if container.status not in ("running", "paused"):
            continue
        addresses, network = container.namespace.overlay_addresses(), ATTACHMENTS[container.attachment].network
        if len(addresses) != container.is_attached:
            yield f"{container.name} has the overlay addresses {addresses}, and Docker reports {container.networks}"
        for address in addresses:
            if network and address != container.networks.get(network):
                yield f"{container.name} has {address}, but Docker reports {container.networks}"
            if owners.setdefault(address, container.name) != container.name:
                yield f"{container.name} and {owners[address]} both have {address}"


@dataclass(frozen=True, slots=True)
class _Expected:
    """All containers, the attached ones, and their addresses by name."""

    cluster: Cluster
    containers: list[Container]
    attached: list[Container]
    addresses: dict[str, str]

    def on_host(self, host: Host) -> Iterator[str]:
        """Check a host's lists, and look for leftovers."""
        own = sorted(self.addresses[each.name] for each in self.attached if each.host == host.name)
        rows = json.loads(host.weave("ps", "--json"))
        listed = sorted(cidr.partition("/")[0] for row in rows for cidr in row["Addresses"])
        exposed = host.namespace.overlay_addresses()
        yield from _compare(f"{host.name}: 'weave ps'", listed, sorted(own + exposed))
        # A stopped container's address may still be reserved.
        stopped = sum(each.host == host.name and each.status in STOPPED for each in self.containers)
        allocated = json.loads(host.weave("status", "--json"))["IPAM"]["ActiveIPs"]
        named = sum(each.host == host.name and each.network == NAMED for each in self.attached)
        needed = len(listed) - named
        if not needed <= allocated <= needed + stopped:
            yield f"{host.name} has allocated {allocated} addresses for {listed} and {stopped} stopped containers"
        veths = (host.namespace.process / "net/dev").read_text().count("vethwe")
        yield from _compare(f"{host.name}: the number of veth pairs", veths, len(own))
        if "weave-hold" in host.machine("nft", "list", "tables"):
            yield f"{host.name} still holds new ports"
        shares_labels = "shared-labels" in self.cluster.features
        for process in PROCESSES:
            count = int(process != "discovery" or shares_labels)
            yield from _compare(f"{host.name}: the number of {process} processes", len(host.pids(process)), count)
        if shares_labels:
            entries = get_json(host.namespace.root / "run/weave-discovery/docker.sock", "/containers/json")
            actual = [
                (each["Names"][0][1:], name, network["IPAddress"])
                for each in entries
                for name, network in each["NetworkSettings"]["Networks"].items()
            ]
            expected = [(each.name, each.network, self.addresses[each.name]) for each in self.attached]
            yield from _compare(f"{host.name}: the discovery socket", sorted(actual), sorted(expected))

    def lookups(self, client: Container, names: Collection[str]) -> list[str]:
        """Resolve all names in a container, up to the first query that fails."""
        old_names = self._old_names(client.host)
        expected: dict[str, list[str]] = {name: [] for name in names if name not in old_names}
        expected |= {each.name: [self.addresses[each.name]] for each in self.attached if each.network == client.network}
        expected |= {role: self._replicas(role, client.network) for role in ROLES}
        domain = f"{NAMED}.weave.local" if client.network == NAMED else "weave.local"
        expected |= {f"{client.name}.{domain}": [self.addresses[client.name]], EXTERNAL_NAME: [EXTERNAL]}
        if "service" in self.cluster.features:
            expected[f"{SERVICE}.weave.local"] = self._replicas("web")
        found: list[str] = []
        for name, addresses in expected.items():
            try:
                actual = client.namespace.resolve(name)
            except OSError as error:
                return [*found, f"in {client.name}, the lookup of {name} fails: {error}"]
            if not ("local" in client.networks and actual and actual == self._on_local_network(client.host, name)):
                found += _compare(f"in {client.name}, {name}", actual, addresses)
        return found

    def connections(self) -> Iterator[tuple[str, Namespace, tuple[str, int], bool]]:
        """Yield each client's name and namespace, a destination, and whether the connection is allowed."""
        features, hosts = self.cluster.features, self.cluster.hosts.values()
        for target in self.attached:
            # A paused server accepts no connections, so its backlog would fill up.
            destination = self.addresses[target.name], CLOSED_PORT if target.status == "paused" else PORT
            is_open = "policy" not in features or target.role != "db"
            for client in self.attached:
                is_allowed = client.network == target.network and (is_open or client.role == "web" or client is target)
                yield client.name, client.namespace, destination, is_allowed
            for host in hosts if "expose" in features else ():
                is_allowed = target.network != NAMED and (is_open or host.name == target.host)
                yield host.name, host.namespace, destination, is_allowed
        yield from self._on_bridges()
        for host in hosts if "service" in features else ():
            router = Namespace(Path(f"/proc/{host.router.pid}"))
            yield "the router", router, (host.address, SERVICE_PORT), bool(self._replicas("web"))

    def _on_bridges(self) -> Iterator[tuple[str, Namespace, tuple[str, int], bool]]:
        """Yield the same for each host's connections to its containers on Docker's bridges."""
        for target in (each for each in self.containers if each.status == "running"):
            host = self.cluster.hosts[target.host]
            is_covered = "policy" in self.cluster.features and target.role == "db" and target.is_attached
            for address in target.namespace.bridge_addresses():
                yield host.name, host.namespace, (address, PORT), not is_covered

    def _replicas(self, role: str, network: str = "weave") -> list[str]:
        """Return the addresses of a shared name: the ready containers, or all if none is ready."""
        replicas = [each for each in self.attached if (each.role, each.network) == (role, network)]
        ready = [each for each in replicas if each.status == "running"]
        return sorted(self.addresses[each.name] for each in ready or replicas)

    def _old_names(self, host: str) -> set[str]:
        """Return the names that Docker's own DNS still has for renamed containers."""
        return {name for each in self.containers if each.host == host for name in each.dns_names - {each.name}}

    def _on_local_network(self, host: str, name: str) -> list[str | None]:
        """Return what Docker's own DNS knows about a name on the bridge network `local`."""
        return [each.networks.get("local") for each in self.containers if (each.host, each.name) == (host, name)]


def _connection(client: str, namespace: Namespace, destination: tuple[str, int], is_allowed: bool) -> list[str]:
    if namespace.connects(*destination, RESPONSE_TIMEOUT_S if is_allowed else DENIED_TIMEOUT_S) == is_allowed:
        return []
    return [f"{client} {'cannot' if is_allowed else 'must not'} connect to {destination[0]}:{destination[1]}"]


def _compare(what: str, actual: object, expected: object) -> Iterator[str]:
    if actual != expected:
        yield f"{what} is {actual}, not {expected}"
